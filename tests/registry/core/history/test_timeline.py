"""The index of all changes, against a plain list."""

import random

from volstore.registry.core.history import timeline


def test_it_answers_as_a_sorted_list_does(monkeypatch):
    monkeypatch.setattr(timeline, "_LONGEST_RUN", 4)
    draw, line, pairs = random.Random(1), timeline.Timeline(), []
    for step in range(3000):
        if pairs and draw.random() < (0.3 if step // 200 % 2 else 0.75):
            line.remove(*pairs.pop(draw.randrange(len(pairs))))
        else:
            pairs.append((draw.randrange(1, 30), draw.choice("abc")))
            line.add(*pairs[-1])
        index = draw.randrange(32)
        assert sorted(line.at(index)) == sorted(name for at, name in pairs if at == index)
        assert line.nearest(index, reverse=False) == min((at for at, _ in pairs if at >= index), default=None)
        assert line.nearest(index, reverse=True) == max((at for at, _ in pairs if at <= index), default=None)

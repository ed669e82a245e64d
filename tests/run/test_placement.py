"""Whether a service's containers have their data on its volume. tests/hosts has the real engines."""

import pytest

from volstore.linux.engines.containers import Container
from volstore.run.engines import Facts
from volstore.run.placement import Verdict, judge


def container(name, *mounts):
    known = {"container": Container("docker", name), "name": name, "mounts": mounts, "is_removed": True}
    return Facts(**dict.fromkeys(Facts._fields) | known)


def bind(source, target):
    return {"Source": source, "Destination": target, "RW": True}


def local(name, target):
    return bind("/var/lib/docker/volumes/x/_data", target) | {"Driver": "local", "Name": name}


@pytest.mark.parametrize(
    ("mounts", "points", "words", "would_delete"),
    [
        ([bind("/srv/pg", "/data"), local("0" * 64, "/cache")], ["/data"], "", False),
        ([local("bound", "/data"), local("bound-too", "/data/wal")], ["/data", "/data/wal"], "", False),
        ([bind("/srv", "/srv")], [], "", False),
        ([bind("/srv/pg", "/pg"), local("0" * 64, "/pg/data")], ["/pg"], "hides volume pg at /pg/data", True),
        ([bind("/srv/pg", "/pg"), local("named", "/pg/data")], ["/pg"], "docker cp db:/pg/data", False),
        ([bind("/srv/pg2", "/data")], [], "no container mounts volume pg, which is at /srv/pg", True),
        ([bind("/pgdata", "/data")], [], "docker cp db:/data", True),
    ],
)
def test_a_running_container_is_judged_by_its_mounts(mounts, points, words, would_delete):
    db = container("db", *mounts)
    verdict = judge({"pg": "/srv/pg"}, [db], {db.container: dict.fromkeys(points, "pg")})
    assert (words in verdict.misplaced, bool(verdict.misplaced), verdict.would_delete) == (
        True,
        bool(words),
        would_delete,
    )


@pytest.mark.parametrize(
    ("mount", "expected"), [(bind("/srv/pg/data", "/data"), Verdict()), (local("x", "/data"), None)]
)
def test_a_container_that_has_yet_to_start_causes_no_false_alarm(mount, expected):
    web, db = container("web"), container("db", mount)
    assert judge({"pg": "/srv/pg"}, [web, db], {}) is None
    assert judge({"pg": "/srv/pg"}, [web, db], {web.container: {}}) == expected

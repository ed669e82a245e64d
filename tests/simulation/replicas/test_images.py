"""A host goes back to an image, or a source holds its resyncs back, with any other fault before or after."""

import pytest
from msgspec.structs import replace

from tests.simulation.replicas import drbd, images, world
from tests.simulation.replicas.drbd import LOST
from tests.simulation.replicas.images import BACK, ModelWithFreshImages, ModelWithImages
from tests.simulation.replicas.search import STUCK, Counterexample, search
from volstore.hosts.node.replicas import steps
from volstore.hosts.node.replicas.drbd import CONNECTED
from volstore.hosts.node.replicas.steps import Do
from volstore.protocol.replicas import WENT_BACK
from volstore.registry.core.replicas import requests


def test_the_promises_hold():
    events = search(ModelWithImages(), 2).events
    assert {f"does: {step.value}" for step in (Do.BAR, Do.FORGET, Do.REFUSE)} | {images.RESTS, images.UNHEARD} <= events


@pytest.mark.nightly
@pytest.mark.parametrize(("lacks", "image"), [("mark", "the disks of a holder"), ("bar", "its own memory")])
def test_without_the_mark_or_the_bar_an_old_holder_spoils_the_other_copy(monkeypatch, lacks, image):
    real = steps.next_step

    def misled(orders, seen, grant):
        hidden = {"went_back": False} if lacks == "mark" else {"barred": seen.connection == CONNECTED}
        return real(orders, replace(seen, **hidden), grant)

    monkeypatch.setattr(steps, "next_step", misled)
    with pytest.raises(Counterexample, match=LOST):
        search(ModelWithImages(), [f"a {BACK} to {image}"], healing=False)


@pytest.mark.nightly
def test_a_copy_that_keeps_its_old_uuids_never_catches_up(monkeypatch):
    monkeypatch.setattr(drbd, "FORGOTTEN", drbd.NEWER)
    with pytest.raises(Counterexample, match=STUCK):
        search(ModelWithImages(), [f"a {BACK} to the disks of a lone holder"])


@pytest.mark.nightly
def test_a_grant_must_not_serve_a_later_resync(monkeypatch):
    monkeypatch.setattr(ModelWithImages, "_meet", world.Model._meet)
    with pytest.raises(Counterexample, match=STUCK):
        search(ModelWithImages(), [f"b {BACK}"])


def test_if_the_only_current_copy_goes_back_neither_copy_serves(monkeypatch):
    """If the other copy is or becomes unproven, it serves although it may lack writes. The README has that limit."""

    def stays_behind(model, now, me):
        return now.log.pair.copies[1].state == "behind" and not now.agents[0].asking

    faults = ["a loses the link", f"a {BACK} to the disks"]
    monkeypatch.setattr(ModelWithImages, "may_go_back", stays_behind)
    assert f"is answered: {WENT_BACK}" in search(ModelWithImages(), faults, healing=False).events
    monkeypatch.setitem(requests.RULES, WENT_BACK, lambda pair, own, other: pair)
    with pytest.raises(Counterexample, match=LOST):
        search(ModelWithImages(), faults, healing=False)


@pytest.mark.parametrize("host", "ab")
def test_the_disks_of_a_running_host_need_no_mark(host):
    assert BACK in search(ModelWithFreshImages(images.RUNNING), [f"{host} {BACK}", ""]).events


@pytest.mark.parametrize("host", "ab")
@pytest.mark.parametrize("image", [images.SWITCHED_OFF, images.MEMORY])
def test_any_other_image_passes_for_current_if_its_mark_does_not_tell(host, image):
    """The manual has this limit. A host that was off raises its mark before its next attach, so its image passes only
    if the servers have forgotten that mark."""
    with pytest.raises(Counterexample, match=LOST):
        search(ModelWithFreshImages(image), [f"{host} {BACK}"], healing=False)


def test_so_do_the_disks_of_a_running_holder_if_the_other_host_crashes_too():
    class WithCrash(ModelWithFreshImages):
        def faults(self, now):
            yield from super().faults(now)
            yield world.FAULT, 1, "crashes", self._reboot, ()

    with pytest.raises(Counterexample, match=LOST):
        search(WithCrash(images.RUNNING), [f"a {BACK}", "b crashes"], healing=False)

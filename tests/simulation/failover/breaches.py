"""Deliberate faults: each switches one rule of the product off, and the simulator must notice."""

import contextlib
from unittest import mock

from volstore.hosts.node import goodbye
from volstore.hosts.node.plugins.fence_programs import OFF
from volstore.hosts.node.power import PowerCut
from volstore.registry.core.attachments import fences
from volstore.registry.core.failover import demand, devices, fencing, rules
from volstore.registry.core.failover.rows import Fence
from volstore.registry.core.failover.tables import Failover
from volstore.registry.core.standbys import one_writer, queue
from volstore.registry.core.standbys.rows import Standing
from volstore.registry.health.services import brakes
from volstore.registry.server.leader import fencing as planning
from volstore.registry.server.leader import heartbeats
from volstore.registry.server.leader.heartbeats import Heartbeats
from volstore.registry.server.leader.witness import STILL_HEARD, WrongDevices


def _returning(owner, name, value):
    return owner, name, lambda *_, **__: value


async def _without_status(self, group):
    for switch in group:
        await self._ask(switch, OFF)
    return "it was asked to switch off"


async def _only_the_first(self, group, _switch_off=PowerCut._switch_off):
    return await _switch_off(self, group[:1])


async def _nothing(*_):
    pass


def _only_after_a_while(self, suspicion, since):
    return self._heartbeats.was_heard_after(suspicion.node_id, since + STILL_HEARD)


_BY_FORCE = fences, "fence", lambda *given, _fence=fences.fence, **named: _fence(*given, **{**named, "force": True})
_ALL_ARE_HEARD = _returning(Heartbeats, "has_outlived", True)
_NONE_IS_OVERDUE = _returning(Heartbeats, "is_overdue", False)
_NO_BRAKE = _returning(planning, "too_many_silent", "")

BREACHES = {
    "a failed program frees": ("no proof", (fencing, "_fail", lambda state, it, *_, **__: fencing._confirm(state, it))),
    "off needs no status": ("no proof", (PowerCut, "_switch_off", _without_status)),
    "a suspended guest is off": ("no proof", _returning(PowerCut, "_doubts", False)),
    "one power supply is enough": ("no proof", (PowerCut, "_switch_off", _only_the_first)),
    "a queue shares as its access mode does": ("two writers", _returning(one_writer, "is_guarded", False)),
    "an automatic volume shares": ("two writers", _returning(one_writer, "has_automatic_disk", False)),
    "a doubtful device is trusted": ("no proof", (WrongDevices, "_is_borne_out", _only_after_a_while)),
    "a stop is announced only once": ("stopped in order", (goodbye, "keep_telling", _nothing)),
    "a host without a link is called": ("no link", _returning(queue, "standing_of", Standing())),
    "a twin is used": ("off after its fence", _returning(devices, "unusable", "")),
    "the quorum doesn't count": ("quorum", _returning(planning, "quorum_brake", "")),
    "any number in a row": ("in a row", _returning(brakes, "many_switched_off", "")),
    "no time to boot": ("booting", _returning(brakes, "may_be_booting", "")),
    "a stopped agent is a dead host": ("stopped in order", _returning(Failover, "agent_is_stopped", False)),
    "a late answer counts": ("late answer", _returning(fencing, "outdated", ""), _BY_FORCE),
    "a host gets work during its fence": ("work during a fence", _returning(Failover, "under_way", False)),
    "a fence ends while a program may run": ("off after its fence", (Fence, "open_until", property(lambda fence: 0))),
    "a fence is lifted without a new boot": ("lifted early", _returning(fencing, "_is_clean", True)),
    "manual volumes count": ("no automatic volume", _returning(rules, "is_automatic", True)),
    "nobody needs to wait": ("no standby", _returning(demand, "wants_volume", True)),
    "several at a time": ("two at a time", _returning(fencing, "other_fence_in_the_way", "")),
    "no brake": ("many are silent", _returning(planning.FencePlanner, "_is_braked", False), _NO_BRAKE),
    "only hosts that are down count as silent": ("many are silent", _ALL_ARE_HEARD, _NONE_IS_OVERDUE),
    "the pause is ignored": ("paused", _returning(fencing, "paused", "")),
    "down in the state is enough": ("healthy", _returning(Heartbeats, "is_lost", True), _ALL_ARE_HEARD),
    "a paused leader trusts its timers": ("healthy", (Heartbeats, "was_paused", False), _ALL_ARE_HEARD, _NO_BRAKE),
    "a new leader has no patience": ("healthy", (heartbeats, "FINDING_A_LEADER", -11.5), _ALL_ARE_HEARD, _NO_BRAKE),
}
"""By name: the rule that must be found broken, and what to replace. Some need the brakes off, which would hide them."""


@contextlib.contextmanager
def made(name):
    with contextlib.ExitStack() as stack:
        for replacement in BREACHES[name][1:]:
            stack.enter_context(mock.patch.object(*replacement))
        yield

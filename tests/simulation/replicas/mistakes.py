"""Ways to break the protocol, each of which takes one rule out of the real code. The search must find what then goes
wrong. The numbers are those of the rules in volstore/registry/core/replicas/README.md."""

from collections.abc import Callable
from contextlib import ExitStack, contextmanager
from typing import NamedTuple
from unittest.mock import patch

from msgspec.structs import replace

from tests.registry.core.replicas.cluster import DISK
from tests.simulation.replicas import drbd
from tests.simulation.replicas.drbd import LOST, TWO_WRITERS
from tests.simulation.replicas.search import STUCK
from volstore.hosts.node.replicas import steps
from volstore.hosts.node.replicas.drbd import CONNECTING, FENCE_PEER, STANDALONE, UP_TO_DATE
from volstore.protocol import replicas
from volstore.protocol.replicas import BEHIND, CURRENT
from volstore.registry.core.commands import DECLARATIONS
from volstore.registry.core.replicas import access, demand, doubt, requests
from volstore.registry.core.replicas.commands import AskAboutCopy

MISTAKES = {}
CUT, LOG_LOSS = "a loses the link", "b alone has stored the newest pair"


class Mistake(NamedTuple):
    patches: Callable
    breaks: str
    faults: tuple
    """The faults that it takes. Naming them only makes the search quick: it still tries them at every moment."""


def mistake(breaks, *faults):
    def add(function):
        MISTAKES[function.__name__] = Mistake(function, breaks, faults)
        return function

    return add


@contextmanager
def making(name):
    with ExitStack() as stack:
        for one in MISTAKES[name].patches():
            stack.enter_context(one)
        yield


def _wrapped(module, name, wrapper):
    real = getattr(module, name)
    return patch.object(module, name, lambda *arguments: wrapper(real, *arguments))


def _rule(request, wrapper):
    real = requests.RULES[request]
    return patch.dict(requests.RULES, {request: lambda *arguments: wrapper(real, *arguments)})


@mistake(LOST, CUT)
def rule_1_handler_agrees_unasked():
    return [_wrapped(steps, "agrees", lambda real, handler, granted: handler == FENCE_PEER or real(handler, granted))]


@mistake(LOST, CUT)
def rule_2_promotes_what_only_drbd_calls_up_to_date():
    return [
        patch.object(steps, "_may_promote", lambda orders, seen: seen.disk == UP_TO_DATE),
        patch.object(access, "obstacle", lambda state, volume, node_id: ""),  # Or its standby would not count.
        _rule(replicas.TAKE_OVER, lambda real, pair, own, other: real(pair, replace(own, state=CURRENT), other)),
    ]


@mistake(TWO_WRITERS, "a has its disk fail", CUT, "b releases its claim")
def rule_2_takes_over_without_disconnecting():
    def towards_primary(real, orders, seen, granted):
        return real(orders, replace(seen, connection=STANDALONE) if seen.connection == CONNECTING else seen, granted)

    return [_wrapped(steps, "_towards_primary", towards_primary)]


@mistake(LOST, CUT)
def rule_3_thaws_without_killing():
    return [_wrapped(steps, "give_up", lambda real, seen: real(replace(seen, users=False)))]


@mistake(LOST, "a loses power", CUT)
def rule_4_resync_leaves_its_target_current():
    """A current copy is the target only of a holder that doesn't yield, such as a holder with release 0.5.0."""

    def resync(real, pair, own, other):
        answer = real(pair, own, other)
        if isinstance(answer, str) or other.state != CURRENT:
            return answer
        return requests._with_states(answer, {other.id: CURRENT})

    return [_rule(replicas.RESYNC, resync), patch.object(demand, "_yields", lambda state, own, other: False)]


@mistake(LOST, CUT, LOG_LOSS)
def rule_5_trusts_an_old_row():
    return [patch.object(doubt, "doubted_since", lambda state, row: 0)]


@mistake(LOST, CUT, LOG_LOSS)
def rule_5_waits_for_one_host():
    return [_wrapped(doubt, "silent_nodes", lambda real, state, row: [] if row.recalled_by else real(state, row))]


@mistake(LOST, "b has its disk fail", "a has its disk fail")
def rule_7_attached_disk_stays_current():
    def detached(real, pair, own, other):
        return pair

    return [_rule(replicas.DETACHED, detached), patch.object(steps, "_hides_failed_disk", lambda orders: False)]


@mistake(LOST, "a loses power", "b loses power", CUT)
def rule_8_accepts_in_step_of_any_epoch():
    def ask(real, state, command):
        if command.request == replicas.IN_STEP:
            command = replace(command, epoch=state.replicas.get(DISK).pair.epoch)
        return real(state, command)

    return [_wrapped(DECLARATIONS[AskAboutCopy], "apply", ask)]


@mistake(TWO_WRITERS, "a has its disk fail", CUT, "b releases its claim")
def rule_9_connects_to_the_ousted_owner():
    def take_over(real, pair, own, other):
        answer = real(pair, own, other)
        return answer if isinstance(answer, str) else replace(answer, ousted="")

    return [_rule(replicas.TAKE_OVER, take_over)]


@mistake(LOST, CUT, "a loses power")
def rule_10_one_host_says_in_step():
    return [_rule(replicas.IN_STEP, lambda real, pair, own, other: real(replace(pair, witness=other.id), own, other))]


@mistake(STUCK, CUT)
def rule_11_alone_leaves_the_other_behind_at_once():
    def alone(real, pair, own, other):
        answer = real(pair, own, other)
        return answer if isinstance(answer, str) else requests._with_states(answer, {other.id: BEHIND})

    return [_rule(replicas.ALONE, alone)]


@mistake(TWO_WRITERS, CUT, "a has its disk fail")
def rule_12_fails_writes_without_data():
    return [patch.object(drbd, "SUSPENDS_WITHOUT_DATA", False)]

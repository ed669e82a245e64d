"""The command that applies a plan."""

from volstore.protocol.refusals import CHANGED
from volstore.registry.core.acl.callers import Rights
from volstore.registry.core.commands import (
    DECLARATIONS,
    Command,
    Declaration,
    cost_of,
    in_namespace,
    level_of,
    may,
    named_in,
    quota_refusal,
)
from volstore.registry.core.facts.commands import RegisterWithFacts
from volstore.registry.core.history.changes import REQUEST
from volstore.registry.core.plans import volumes
from volstore.registry.core.plans.draft import Draft
from volstore.registry.core.plans.rehearsal import Step, departing, rehearse, rehearse_departures
from volstore.registry.core.plans.traces import Subject, trace
from volstore.registry.core.plans.volumes import SetVolume
from volstore.registry.core.rules import Refusal, Result, operations_begun, short
from volstore.registry.core.state import State
from volstore.registry.core.store import levels
from volstore.registry.core.store.extras import Extras
from volstore.registry.core.volumes.commands import DeregisterVolume


class PlanExtras(Extras, frozen=True):
    """Later levels add their fields here."""


class ApplyPlan(Command, frozen=True, tag="apply-plan"):
    """Carry out all `steps` in their order, or none. `read` has the trace of every subject that the steps change or
    were derived from. The result names the expansions that have begun."""

    steps: tuple[Step, ...]
    read: dict[Subject, bytes]
    extras: PlanExtras = PlanExtras()

    def __repr__(self) -> str:
        """Steps may hold secrets."""
        return f"ApplyPlan({len(self.steps)} steps)"


def _refusal(state: State, command: ApplyPlan) -> Refusal | None:
    for subject, seen in command.read.items():
        if trace(state, subject) != seen:
            name = short("/".join(filter(None, subject[1:])))
            return Refusal(409, f"somebody else has changed {subject[0]} {name} since the plan was made", CHANGED)
    draft = Draft(state)
    for check in (rehearse_departures, rehearse):
        for step in command.steps:
            if refusal := check(draft, step):
                return refusal._replace(text=f"{next(named_in(as_command(step)), '')}: {refusal.text}")
    return None


def _apply(state: State, command: ApplyPlan) -> Refusal | Result:
    if refusal := _refusal(state, command):
        return refusal
    settings = [step for step in command.steps if isinstance(step, SetVolume)]
    sources = {step.key: volumes.source_of(state, step) for step in settings}
    moving = {step.former for step in settings}
    leaving = dict.fromkeys(key for step in command.steps for key in departing(state, step))
    for key in leaving:
        if (volume := state.volume(*key)) is not None:
            volumes.depart(state, volume, leaving, moves=key in moving)
    expansions = []
    for step in command.steps:
        if isinstance(step, SetVolume):
            expansions.append(volumes.store(state, step, sources[step.key]))
        elif not isinstance(step, DeregisterVolume):
            result = DECLARATIONS[type(step)].apply(state, step)
            if isinstance(result, Refusal):  # An exception would stop every server, also at each restart.
                return Refusal(500, f"a step has failed after its rehearsal, and earlier steps are done: {result.text}")
    return operations_begun(expansions)


def as_command(step: Step) -> Command:
    """The single command that has the step's name, level, cost and quota."""
    return RegisterWithFacts(step.register, {step.key: step.facts}) if isinstance(step, SetVolume) else step


def may_take(state: State, rights: Rights, step: Step) -> bool:
    if rights.acl.management or not isinstance(step, SetVolume):
        return may(state, rights, as_command(step))
    displaces = step.key in departing(state, step)
    return volumes.may_set(state, rights, step) and (not displaces or may(state, rights, DeregisterVolume(*step.key)))


def step_quota(state: State, step: Step, most_bytes: int) -> Refusal | None:
    """A kept volume counts towards its namespace's quota already, so it needs no room to come back."""
    comes_back = isinstance(step, SetVolume) and step.kept.startswith(f"{step.volume.namespace}/")
    return None if comes_back else quota_refusal(most_bytes, state, as_command(step))


def _names(command: ApplyPlan) -> list[str]:
    former = [in_namespace(*step.former) for step in command.steps if isinstance(step, SetVolume) and step.former]
    return [*(name for step in command.steps for name in named_in(as_command(step))), *former]


Declaration(
    ApplyPlan,
    apply=_apply,
    level=lambda command: max([levels.PLANS, *(level_of(as_command(step)) for step in command.steps)]),
    may=lambda state, rights, command: (
        bool(command.steps) and all(may_take(state, rights, step) for step in command.steps)
    ),
    cause=REQUEST,
    names=_names,
    cost=lambda state, command, most: sum(cost_of(state, as_command(step), most) for step in command.steps),
    quota=lambda state, command, most: next(filter(None, (step_quota(state, it, most) for it in command.steps)), None),
)

"""The rules for reports of allocations: every refusal and its text.

Pure functions of the state and a command.
"""

from __future__ import annotations

from volstore.core.commands import (
    DeleteAllocation,
    PutAllocations,
    ReportAllocations,
    StoreAllocations,
    StoreAllocationsV2,
)
from volstore.core.holders import claims_of, holders
from volstore.core.model import CLIENT_STATUSES, DESIRED_STATUSES, Allocation
from volstore.core.rules import Refusal, id_refusal, quoted
from volstore.core.state import State

AnyReport = PutAllocations | ReportAllocations | StoreAllocations
MOST_REFUSED = 50
"""The most allocations of one report that can be refused while the others are stored. With more, the whole report is
refused: outcomes are remembered, so they must stay small."""


def check_put_allocations(state: State, command: PutAllocations | ReportAllocations) -> Refusal | None:
    """Check each allocation's form, and whether it contradicts its claims. Returns the first refusal."""
    refusal = _forms_refusal(command)
    if refusal is not None:
        return refusal
    refused = refused_allocations(state, command)
    return next(iter(refused.values()), None)


def check_store(state: State, command: StoreAllocations) -> Refusal | dict[str, Refusal]:
    """As check_put_allocations, but an allocation that is malformed or contradicts its claims doesn't refuse the
    others. Unless the whole is refused, it returns `refused_parts_of`."""
    refusal = _ids_refusal(command)
    if refusal is not None:
        return refusal
    refused = refused_parts_of(state, command)
    if len(refused) < min(len(command.allocations), MOST_REFUSED + 1):
        return refused
    first, more = next(iter(refused.values())), len(refused) - 1
    return first._replace(text=f"{first.text}; {more} more are refused, and none was stored") if more else first


def refused_parts_of(state: State, command: StoreAllocations) -> dict[str, Refusal]:
    """The refusals of malformed or contradicting allocations, by ID, in the command's order."""
    refused, anywhere = {}, isinstance(command, StoreAllocationsV2)
    for allocation in command.allocations:
        form = allocation_refusal(allocation) or (None if anywhere else _namespace_refusal(state, allocation))
        refusal = _change_refusal(state, allocation) if form is None else Refusal(400, form)
        if refusal is not None:
            refused[allocation.id] = refusal
    return refused


def refused_allocations(state: State, command: AnyReport) -> dict[str, Refusal]:
    """The refusals of allocations that contradict their claims, by ID, in the command's order."""
    found = ((allocation.id, _change_refusal(state, allocation)) for allocation in command.allocations)
    return {id: refusal for id, refusal in found if refusal is not None}


def _ids_refusal(command: StoreAllocations) -> Refusal | None:
    """Each allocation needs an ID, and each ID may come once: refusals are reported by ID."""
    if not command.allocations:
        return Refusal(400, "validation: missing allocation definition")
    seen: set[str] = set()
    for allocation in command.allocations:
        if not allocation.id:
            return Refusal(400, allocation_refusal(allocation) or "validation: missing allocation id")
        refusal = id_refusal("allocation", allocation.id)
        if refusal is not None:
            return Refusal(400, refusal)
        if allocation.id in seen:
            return Refusal(400, f"validation: allocation id {quoted(allocation.id)} is given twice")
        seen.add(allocation.id)
    return None


def _forms_refusal(command: AnyReport) -> Refusal | None:
    if not command.allocations:
        return Refusal(400, "validation: missing allocation definition")
    seen: set[str] = set()
    for allocation in command.allocations:
        form = allocation_refusal(allocation)
        if form is not None:
            return Refusal(400, form)
        if allocation.id in seen:
            return Refusal(400, f"validation: allocation id {quoted(allocation.id)} is given twice")
        seen.add(allocation.id)
    return None


def allocation_refusal(allocation: Allocation) -> str | None:
    """The refusal of an allocation that is malformed in any state."""
    given = allocation.id, allocation.node_id, allocation.job_id, allocation.client_status, allocation.desired_status
    if not all(given):
        names = "allocation id", "node id", "job id", "client status", "desired status"
        missing = [f"missing {name}" for name, value in zip(names, given, strict=True) if not value]
        return "validation: " + ", ".join(missing)
    refusal = id_refusal("allocation", allocation.id) or id_refusal("node", allocation.node_id)
    if refusal is not None:
        return refusal
    for name, value, known in (
        ("client", allocation.client_status, CLIENT_STATUSES),
        ("desired", allocation.desired_status, DESIRED_STATUSES),
    ):
        if value not in known:
            return f"validation: unknown {name} status {quoted(value)}, one of: {', '.join(known)}"
    return None


def _change_refusal(state: State, allocation: Allocation) -> Refusal | None:
    """While an allocation has a claim, its node, job and namespace can't change: the claim has them, too."""
    for volume in state.volumes_claimed_by(allocation.id):
        for claim in claims_of(volume, allocation.id):
            for name, held, new in (
                ("node", claim.node_id, allocation.node_id),
                ("job", claim.job_id, allocation.job_id),
                ("namespace", claim.namespace, allocation.namespace),
            ):
                if held != new:
                    return Refusal(
                        409,
                        f"allocation exists: {allocation.id}: its {name} cannot be updated from {quoted(held)} to "
                        f"{quoted(new)} while it claims volume {volume.id}: claimed by "
                        f"{holders(state, volume, (claim,))}",
                    )
    return None


def check_delete_allocation(state: State, command: DeleteAllocation) -> Refusal | None:
    return Refusal(404, "alloc not found") if state.allocation(command.id) is None else None


def _namespace_refusal(state: State, allocation: Allocation) -> str | None:
    """A new allocation needs an existing namespace. A known one may outlive its namespace."""
    known = state.allocation(allocation.id)
    if state.namespace(allocation.namespace) is not None or (known and known.namespace == allocation.namespace):
        return None
    return (
        f"validation: allocation {allocation.id} is in nonexistent namespace {quoted(allocation.namespace)}: make that "
        "first, with volstore namespace apply"
    )

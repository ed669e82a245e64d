"""Says what a server can do about a command that a full namespace has refused (core/quota.py), so that the HTTP
layer needn't know what fills namespaces."""

from volstore.registry.core.commands import Command, named_in
from volstore.registry.core.kept.making_room import MakeRoom, can_make_room
from volstore.registry.core.restores import pause
from volstore.registry.core.state import State
from volstore.registry.health.wording import resume_command

_SHARE = 16
"""When kept volumes fill a namespace, 1/16 of its quota is freed at once, so that not every register has to
make room.
"""


def _namespaces(command: Command) -> list[str]:
    return sorted({name.partition("/")[0] for name in named_in(command)})


def way_to_make_room(state: State, refused: Command, limit: int) -> tuple[Command, str] | None:
    """The command that makes room for the refused command, and a warning for the caller. None if there is no way."""
    for namespace in _namespaces(refused):
        if can_make_room(state, namespace, limit):
            return MakeRoom(namespace, limit - limit // _SHARE), (
                f"namespace {namespace} was full, so its oldest deregistered volumes were forgotten; their disks "
                "weren't made here, and stay at their plugins"
            )
    return None


def further_advice(state: State, refused: Command, limit: int) -> str:
    """The end of the refusal if the bin helps to fill the namespace, because `volume status` doesn't show the bin."""
    for namespace in _namespaces(refused):
        if state.volume_sizes.of(namespace) >= limit and any(state.kept.in_namespace(namespace)):
            advice = (
                f". Deleted and deregistered volumes count too: see volstore volume bin list --namespace={namespace}. "
                "Destroy their disks with volstore volume bin empty --kept ID, or leave the disks at their plugins "
                "with volstore volume bin forget ID"
            )
            if why := pause.reason(state):
                advice += f". None of them is forgotten unasked before {resume_command(state)}, as {why}"
            return advice
    return ""

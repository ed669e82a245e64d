"""Rewords the state machine's texts for people, at the moment when they are shown.

The state machine's refusals and errors are stored, as outcomes and in rows, so they are part of the digest and can
never change. They name nodes and allocations by ID, and their advice may be outdated when they are read. Here they get
the names of nodes, containers and services, commands that are safe to paste, and advice that fits the present. The
texts of this module may change, so a command must never store one.
"""

import re
from collections.abc import Iterable, Sequence
from functools import partial

from volstore.common.text import command_line, shortened
from volstore.protocol import phrases
from volstore.protocol.shown import ending_command, users_in_words
from volstore.protocol.volume_users import SERVICE, UNKNOWN, User, listed, users_of
from volstore.registry.core.attachments.rows import HostClaim
from volstore.registry.core.claims.holders import claims_of, holders, named_words
from volstore.registry.core.claims.rows import Allocation, Claim
from volstore.registry.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.registry.core.nodes.naming import host_name, node_argument, node_name
from volstore.registry.core.nodes.rows import Node
from volstore.registry.core.restores import pause
from volstore.registry.core.rules import id_refusal
from volstore.registry.core.standbys.rows import Standby
from volstore.registry.core.standbys.states import service_command
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Topology, Volume
from volstore.registry.health.alone import is_alone, only_lists

_SEGMENTS_SHOWN = 400
_SHELL_WORD = r"""(?:[\w@%+=:,./-]+|'[^']*'(?:"'"'[^']*')*)"""

_FREEING = re.compile(
    rf"(free it with: volstore volume (?:release|detach)(?: -namespace=[\w-]+)?) ({_SHELL_WORD} {_SHELL_WORD}\))"
)
_HOLDER = re.compile(
    r"allocation (?P<id>[\w-]+) \(job .{0,300}?, node \S+, since (?P<since>[\dT:-]+Z); free it with: "
    r"(?:(?P<unmounting>nothing, its node is unmounting it); if that host is off for good, volstore node fence \S+"
    rf"|volstore volume (?:release|detach)(?: {_SHELL_WORD}){{2,3}})\)"
)
_FOR_ALLOCATIONS = re.compile(r"\bfor allocation ([\w-]+(?:, [0-9a-f-]{36})*)")
_OWN_ALLOCATION = re.compile(r"^allocation ([\w-]+)(?= (?:has this disk|is still unmounting|holds volume) )")
_SET_ASIDE = re.compile("\0(\\d+)\0")
_FENCE = re.compile(r"(; |, or, )if that host is off for good[:,] volstore node fence (?!-- )(\S+)")
_ENDING = re.compile(r"volstore (node (?:fence|drain) -off) (\S+)(?= ends that)")
_CANCEL = re.compile(r"volstore node cancel (op-\d+-\d+)")
_NOT_UPDATED = re.compile(r"^volume exists: (\S+): cannot be updated so: unable to update volume:")
_KEPT_HELP = re.compile(r"see volstore volume kept --help")
_KEPT_DELETE = re.compile(r"(volume not found: (.+): it isn't registered, and its disk is kept: ).+ deletes that")
_SERVICE_MOVE = re.compile(r"(?<=move the service with `volstore )volume(?= move )")
_MOVING = re.compile(r"\bnode (\S+) gets it (attached|detached)")
_HAS = re.compile(r"\bnode (\S+) has it for allocation ([\w-]+(?:, [\w-]+)*)")
_FULL = re.compile(r"has the (\d+) volumes that (\S+) takes there")
_TOPOLOGY = re.compile(r"volume (\S+) can't be reached from node (\S+): its topology")
_NODE = re.compile(r"(?<!volstore )\bnode (\S+)(?!\S| \((?:up|down|agent stopped)\))")
_NO_PLUGIN = re.compile(r"no CSI plugin named: (\S+) could be found")
_NO_CONTROLLERS = re.compile(r"no healthy controllers for CSI plugin: (\S+)$")
_NO_TARGET = re.compile(r"(?<= has no backup target): run volstore volume backup setup .*")
_SAVES_ITSELF = ", and a registry alone can't read disks. To save the registry, see volstore operator backup --help"
_HEARD = "a fence says that the host is off. Drain it, or repeat with force"
_HEARD_LATELY = (
    "a fence says that the host is off. If it has only just gone off, repeat this once volstore node status shows it "
    "as down. Otherwise drain it, or repeat with force"
)
_ABOUT_OLD_RELEASES = {
    ", or upgrade that node from 0.4.0": "",
    ", as a unit of 0.4.0 never does": "",
    ", which 0.4.0 doesn't: upgrade volstore there, and restart the node agent and the service's unit": (
        ": repeat this in a moment"
    ),
}
_RESUME = re.compile(r"volstore operator failover resume(?: --after-restore)?")
_NO_MODES = "validation: missing access mode, missing attachment mode"


def with_cure(text: str) -> str:
    """Add the cure if a volume was refused for its missing modes or its unknown plugin. A command comes last, to be
    easy to copy."""
    if text == _NO_MODES:
        # Nomad's command line doesn't send the modes that the files of Nomad 1.0 and earlier have at their top.
        return (
            f"{text}; in a volume file, put access_mode and attachment_mode into a capability block, not at the top of "
            "the file"
        )
    found = _NO_PLUGIN.fullmatch(text)
    if found is None or id_refusal("plugin", found[1]):
        return text
    return (
        f"{text}; no node has reported it (volstore plugin status lists the known plugins). To register its volumes "
        f"without any node, first run: {command_line('plugin register', found[1])}"
    )


def without_old_releases(text: str) -> str:
    """Take out of a stored text its advice about releases that can't run beside this version."""
    for stored, shown in _ABOUT_OLD_RELEASES.items():
        text = text.replace(stored, shown)
    return text


def with_resume_flag(state: State, text: str) -> str:
    """Let the advice to resume failover name the command that ends the pause after a restore, during that pause."""
    if "failover resume" not in text or not pause.reason(state):
        return text
    return _RESUME.sub(resume_command(state), text)


def resume_command(state: State) -> str:
    """Return the command that ends the pause after a restore."""
    return "volstore operator resume" if is_alone(state) else "volstore operator failover resume --after-restore"


def not_found(state: State, text: str, namespace: str) -> str:
    """Return the refusal of a kept volume's delete with the command that the help teaches, and other texts as they are.
    That command names the disk, because it would otherwise destroy every disk that has had the volume's ID."""
    found = _KEPT_DELETE.fullmatch(text)
    if found is None or not (kept := [row for row in state.kept.named(namespace, found[2]) if not row.in_bin]):
        return text
    elsewhere = {} if namespace == DEFAULT_NAMESPACE else {"namespace": namespace}
    command = command_line("volume bin empty --kept", found[2], **elsewhere, disk=kept[-1].volume.external_id)
    return f"{found[1]}{command} destroys that disk for good"


def absence(state: State, id: str) -> str:
    """Return what a sentence says about a node that has the status down. Its host may be running all the same."""
    return "has a stopped node agent" if state.failover.agent_is_stopped(id) else "is down"


def obstacle_of(state: State, row: Standby) -> str:
    """Return a standby's obstacle, whose stored text doesn't tell a stopped node agent from a dead host."""
    return f"its node {absence(state, row.node_id)}" if row.obstacle == "its node is down" else row.obstacle


def fence_command(state: State, id: str) -> str:
    """Return the command that fences a node that has the status down."""
    verb = "node fence --force" if state.failover.agent_is_stopped(id) else "node fence"
    return command_line(verb, node_argument(state, id))


def unfence_command(state: State, id: str) -> str:
    """Return the command that ends the fence of a node."""
    return command_line("node fence --off", node_argument(state, id))


def fence_advice(state: State, id: str, joint: str = ", or, ") -> str:
    """Return the end of a sentence that suggests a fence by hand, or "" unless the node is down and can be fenced.
    Fencing a node that is up would give its disks a second writer."""
    node, host = state.node(id), state.attachments.host(id)
    if node is None or node.status != "down" or host is None or host.fenced:
        return ""
    return f"{joint}if that host is off for good: {fence_command(state, id)}"


def without_fence_advice(state: State, text: str, node_ids: Iterable[str]) -> str:
    """Take out of a text what `for_people` has advised about these nodes, which are down."""
    for id in node_ids if "node fence" in text else ():
        if advice := fence_advice(state, id, ""):
            text = re.sub(
                rf"(?:: start it again|: start its agent)?(?:, or, |; ){re.escape(advice)}(?![\w.-])", "", text
            )
    return text


def power_off_advice(state: State, id: str) -> str:
    """Say how to end a host that is still heard. Without a fence device, `--power-off` would be refused."""
    if id in state.failover.devices.rows:
        return f"run {command_line('node fence --power-off', node_argument(state, id))}"
    return "switch that host off"


def for_people(state: State, text: str, namespace: str = "") -> str:
    """Return a stored text as people should see it. `namespace` is that of the volume which the text is about."""
    if not text:
        return text

    def fence(found: re.Match[str]) -> str:
        node, rest = _node_in(state, found[2])
        return (fence_advice(state, node.id, found[1]) if node is not None else "") + rest

    def moving(found: re.Match[str]) -> str:
        doing = "it is still being attached to" if found[2] == "attached" else phrases.BEING_DETACHED
        return f"{doing} node {found[1]}"

    def has(found: re.Match[str]) -> str:
        allocations = map(state.allocation, found[2].split(", "))
        stop = all(allocation is not None and allocation.desired_status == "stop" for allocation in allocations)
        return f"node {found[1]} is about to release it for allocation {found[2]}" if stop else found[0]

    # Users' names and paths are set aside and put in last, so that none of the patterns can change them.
    set_aside: list[str] = []

    def aside(words: str) -> str:
        set_aside.append(words)
        return f"\0{len(set_aside) - 1}\0"

    def holder(found: re.Match[str]) -> str:
        allocation = state.allocation(found["id"])
        if allocation is None or not (users := _users(state, allocation.id, namespace)):
            return found[0]
        advice = _how_to_free(state, allocation, users, unmounting=bool(found["unmounting"]))
        place = f"{users_in_words(users)} on {node_name(state, allocation.node_id)}"
        return aside(f"{place} (since {found['since']}; {advice})")

    def users_for(lead: str, found: re.Match[str]) -> str:
        each = [_users(state, allocation_id, namespace) for allocation_id in found[1].split(", ")]
        return lead + aside(listed([users_in_words(users) for users in each])) if all(each) else found[0]

    text = _HAS.sub(has, text.replace("\0", "\\x00"))
    text = _HOLDER.sub(holder, text)
    text = _FOR_ALLOCATIONS.sub(partial(users_for, "for "), text)
    text = _OWN_ALLOCATION.sub(partial(users_for, ""), text)
    text = _FREEING.sub(lambda found: f"{found[1].replace(' -n', ' --n')} -- {found[2]}", text)
    text = with_resume_flag(state, without_old_releases(text)).replace(_HEARD, _HEARD_LATELY)
    text = _FENCE.sub(fence, text)
    text = _ENDING.sub(
        lambda found: command_line(found[1].replace("-off", "--off"), node_argument(state, found[2])), text
    )
    text = _CANCEL.sub(lambda found: command_line("node cancel", found[1]), text)
    # These words keep Terraform's provider 2.6.1 from repeating the request (rules.py).
    text = _NOT_UPDATED.sub(r"volume exists: \1: an already existing volume cannot be updated in this way:", text)
    text = _KEPT_HELP.sub("see volstore volume bin --help", text)
    text = _SERVICE_MOVE.sub("service", text)
    text = _NO_CONTROLLERS.sub(partial(_without_hosts, state), text)
    text = _NO_TARGET.sub(lambda found: _SAVES_ITSELF if is_alone(state) else found[0], text)
    text = _MOVING.sub(moving, text)
    text = _FULL.sub(r"has reached the limit of plugin \2, which allows \1 volumes there: unmount one first", text)
    text = _TOPOLOGY.sub(lambda found: _unreachable(state, namespace, found[1], found[2]), text)
    return _SET_ASIDE.sub(lambda found: set_aside[int(found[1])], _with_names(state, text))


def _without_hosts(state: State, found: re.Match[str]) -> str:
    """Explain why a plugin that is only registered has no controller, so that nobody looks for an outage."""
    if not only_lists(state.plugin(found[1])):
        return found[0]
    return (
        f"{found[0]}; this plugin is only registered, so its disks are listed and never touched. To add "
        "or remove a volume, use volume register or volume deregister, and for an entry of the bin, volume bin forget"
    )


def _users(state: State, allocation_id: str, namespace: str) -> list[User]:
    """Return the containers, mounts or services behind an allocation. The list is empty for a scheduler's allocation,
    and for one of another namespace, which the reader may not be allowed to see."""
    allocation = state.allocation(allocation_id)
    if allocation is None or namespace not in ("", allocation.namespace):
        return []
    return users_of(allocation.id, allocation.job_id, allocation.stub)


def _how_to_free(state: State, allocation: Allocation, users: list[User], *, unmounting: bool) -> str:
    """Advise how to end a claim that a node agent has made. `volume release` is no good advice for that, because it
    would take the volume away from a running user."""
    node = state.node(allocation.node_id)
    if node is not None and node.status == "down":
        start = "start its agent" if state.failover.agent_is_stopped(node.id) else "start it again"
        return f"that host {absence(state, node.id)}: {start}{fence_advice(state, node.id)}"
    if unmounting:
        return phrases.BEING_UNMOUNTED
    if allocation.desired_status == "stop":
        return phrases.ABOUT_TO_BE_RELEASED
    if any(user.kind == SERVICE for user in users):
        # Stopping the unit on that host would only hand the volume to a standby.
        for claim in (claim for row in state.attachments.on_node(allocation.node_id) for claim in row.claims):
            if claim.allocation_id == allocation.id and state.standbys.has_queue(
                key := (claim.namespace, claim.volume_id)
            ):
                return f"free it with: {service_command('stop', state.standbys.queue_of(key))}"
    if all(commands := [ending_command(user) for user in users]):
        return f"free it on that host with: {' && '.join(commands)}"
    return "volstore mounts on that host shows what to stop" if users[0].kind == UNKNOWN else "stop that to free it"


def _with_names(state: State, text: str) -> str:
    """Replace the IDs of nodes by their names. The first mention of a node also gives its ID and whether it is up."""
    mentioned: set[str] = set()

    def named(found: re.Match[str]) -> str:
        node, rest = _node_in(state, found[1])
        if node is None:
            return found[0]
        name = node_name(state, node.id)
        if node.id in mentioned:
            return f"node {name}{rest}"
        mentioned.add(node.id)
        silent = "agent stopped" if state.failover.agent_is_stopped(node.id) else "down"
        facts = ("" if name == node.id else f"{node.id}, ") + (silent if node.status == "down" else "up")
        return f"node {name} ({facts}){rest}"

    return _NODE.sub(named, text)


def _node_in(state: State, word: str) -> tuple[Node | None, str]:
    """Return the node whose ID `word` begins with, and the punctuation that follows the ID. An ID may itself end in
    punctuation."""
    shortest = len(word.removesuffix("'s").rstrip("),;:"))
    for end in range(len(word), max(shortest, len(word) - 3) - 1, -1):
        if (node := state.node(word[:end])) is not None:
            return node, word[end:]
    return None, word[shortest:]


def _unreachable(state: State, namespace: str, volume_id: str, node_id: str) -> str:
    text = f"volume {volume_id} can't be reached from node {node_id}: "
    volume, node = state.volume(namespace, volume_id), state.node(node_id)
    instance = node.node_plugins.get(volume.plugin_id) if volume is not None and node is not None else None
    if volume is None or instance is None or instance.node_info is None:
        return f"{text}its topology doesn't match the node's"
    here = _segments([instance.node_info.accessible_topology])
    return f"{text}the volume's topology is {_segments(volume.topologies)}, and the node's is {here}"


def _segments(topologies: Iterable[Topology | None]) -> str:
    each = (sorted(((topology.segments if topology else None) or {}).items()) for topology in topologies)
    text = " or ".join("{" + ", ".join(f"{key}={value}" for key, value in pairs) + "}" for pairs in each)
    return shortened(text, _SEGMENTS_SHOWN)


def users_behind(state: State, claim: Claim | HostClaim) -> list[User]:
    """Return the containers, mounts or services that use the claim now. The list is empty for a scheduler's
    allocation."""
    allocation = state.allocation(claim.allocation_id)
    return users_of(claim.allocation_id, claim.job_id, allocation.stub if allocation is not None else None)


def named_obstacle(state: State, volumes: Iterable[Volume], place: str) -> str:
    """If the `place` that is in a service's way is a named claim on one of its volumes, say so. Return "" otherwise."""
    for volume in volumes:
        if held := [claim for claim in claims_of(volume, place) if claim.holder]:
            return f"volume {volume.id} is claimed by {holders(state, volume, held)}"
    return ""


def holder_words(state: State, claim: Claim | HostClaim, node_id: str, users: Sequence[User] | None = None) -> str:
    """Say who is behind a claim, as in "container pg on db-a", or "job web on db-a" under a scheduler. Give `users` to
    name others than the claim's present users."""
    if isinstance(claim, Claim) and claim.holder:
        return named_words(claim)
    users = users_behind(state, claim) if users is None else users
    scheduled = f"job {claim.job_id}" if claim.job_id else f"allocation {claim.allocation_id[:8]}"
    return f"{users_in_words(users) or scheduled} on {host_name(state, node_id)}"

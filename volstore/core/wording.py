"""Words the state machine's texts for people, at the moment when they are shown.

The state machine's refusals and errors are stored, as outcomes and in rows, so they are part of the digest and can't
change. They name nodes by ID and know nothing of the present. Here they get the nodes' names and states, commands that
are safe to paste, and advice that fits now. A command must never store a text from this module.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from volstore.common.text import command_line, shortened
from volstore.core.nodes.rows import Node
from volstore.core.state import State
from volstore.core.volumes.rows import Topology

_SEGMENTS_SHOWN = 400
_SHELL_WORD = r"""(?:[\w@%+=:,./-]+|'[^']*'(?:"'"'[^']*')*)"""

_FREEING = re.compile(
    rf"(free it with: volstore volume (?:release|detach)(?: -namespace=[\w-]+)?) ({_SHELL_WORD} {_SHELL_WORD}\))"
)
_FENCE = re.compile(r"(; |, or, )if that host is off for good[:,] volstore node fence (?!-- )(\S+)")
_ENDING = re.compile(r"volstore (node (?:fence|drain) -off) (\S+)(?= ends that)")
_CANCEL = re.compile(r"volstore node cancel (op-\d+-\d+)")
_MOVING = re.compile(r"\bnode (\S+) gets it (attached|detached)")
_HAS = re.compile(r"\bnode (\S+) has it for allocation ([\w-]+(?:, [\w-]+)*)")
_FULL = re.compile(r"has the (\d+) volumes that (\S+) takes there")
_TOPOLOGY = re.compile(r"volume (\S+) can't be reached from node (\S+): its topology")
_NODE = re.compile(r"(?<!volstore )\bnode (\S+)(?!\S| \((?:up|down)\))")


def node_name(state: State, id: str) -> str:
    """The node's name; its ID if it has none, or is unknown."""
    node = state.node(id)
    return node.name if node is not None and node.name else id


def fence_advice(state: State, id: str, joint: str = ", or, ") -> str:
    """The end of a sentence that suggests a fence; "" unless the node is down and can be fenced. A fence of a node that
    is up would give its disks a second writer."""
    node, host = state.node(id), state.attachments.host(id)
    if node is None or node.status != "down" or host is None or host.fenced:
        return ""
    return f"{joint}if that host is off for good: {command_line('node fence', id)}"


def for_people(state: State, text: str, namespace: str = "") -> str:
    """A text of the state machine as it is shown. `namespace`: that of the volume which it is about."""
    if not text:
        return text

    def fence(found: re.Match[str]) -> str:
        node, rest = _node_in(state, found[2])
        return (fence_advice(state, node.id, found[1]) if node is not None else "") + rest

    def moving(found: re.Match[str]) -> str:
        return f"it is still being {'attached to' if found[2] == 'attached' else 'detached from'} node {found[1]}"

    def has(found: re.Match[str]) -> str:
        holders = map(state.allocation, found[2].split(", "))
        stop = all(one is not None and one.desired_status == "stop" for one in holders)
        return f"node {found[1]} is about to release it for allocation {found[2]}" if stop else found[0]

    text = _HAS.sub(has, text)
    text = _FREEING.sub(lambda found: f"{found[1].replace(' -n', ' --n')} -- {found[2]}", text)
    text = _FENCE.sub(fence, text)
    text = _ENDING.sub(lambda found: command_line(found[1].replace("-off", "--off"), found[2]), text)
    text = _CANCEL.sub(lambda found: command_line("node cancel", found[1]), text)
    text = _MOVING.sub(moving, text)
    text = _FULL.sub(r"has reached the limit of plugin \2, which allows \1 volumes there: unmount one first", text)
    text = _TOPOLOGY.sub(lambda found: _unreachable(state, namespace, found[1], found[2]), text)
    return _with_names(state, text)


def _with_names(state: State, text: str) -> str:
    """The first mention of a node gives its name, ID and state; later ones only its name."""
    mentioned: set[str] = set()

    def named(found: re.Match[str]) -> str:
        node, rest = _node_in(state, found[1])
        if node is None:
            return found[0]
        name = node_name(state, node.id)
        if node.id in mentioned:
            return f"node {name}{rest}"
        mentioned.add(node.id)
        facts = ("" if name == node.id else f"{node.id}, ") + ("down" if node.status == "down" else "up")
        return f"node {name} ({facts}){rest}"

    return _NODE.sub(named, text)


def _node_in(state: State, word: str) -> tuple[Node | None, str]:
    """The node whose ID is `word`, and the punctuation that follows it there. An ID may itself end in punctuation."""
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
    each = (sorted(((one.segments if one else None) or {}).items()) for one in topologies)
    text = " or ".join("{" + ", ".join(f"{key}={value}" for key, value in pairs) + "}" for pairs in each)
    return shortened(text, _SEGMENTS_SHOWN)

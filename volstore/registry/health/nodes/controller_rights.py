"""Finds the controllers that get no calls with a namespace's secrets, because their nodes may not mount there."""

import shlex
from collections.abc import Iterator

from volstore.registry.core.acl.callers import MOUNT
from volstore.registry.core.acl.tables import NODE_POLICY
from volstore.registry.core.attachments import operations as attaching
from volstore.registry.core.attachments.rows import Operation
from volstore.registry.core.lifecycle.queue import placement
from volstore.registry.core.lifecycle.rows import QUEUED, VolumeOperation
from volstore.registry.core.nodes.executors import has_mount_right
from volstore.registry.core.nodes.naming import node_name
from volstore.registry.core.state import State
from volstore.registry.core.store import levels
from volstore.registry.core.volumes import stored_secrets
from volstore.registry.health.census import Sorting
from volstore.registry.health.problem import IN_TEXT, NOTICE, Problem, declare

CONTROLLER_MAY_NOT_MOUNT = declare(
    "controller-may-not-mount",
    NOTICE,
    "A plugin's controller gets no call with a namespace's secrets, because its node may not mount there.",
    IN_TEXT,
)
_WITH_SECRETS = Sorting(
    lambda state, volume: (volume.plugin_id, volume.namespace) if stored_secrets.has_any(volume) else None,
    lambda state: state.attachments.used and bool(state.access.tokens.rows),
)


def why_not(state: State, node_id: str, namespace: str) -> str:
    """Say that the node's controller gets no secrets of the namespace, and end with the command that changes this."""
    policy = shlex.quote(NODE_POLICY + node_id)
    rule = shlex.quote(f'namespace "{namespace}" {{ capabilities = ["{MOUNT}"] }}')
    return (
        f"the controller on node {node_name(state, node_id)} gets no secrets of namespace {namespace}, because that "
        f"node may not mount there. To allow that, run: rules=$(volstore acl policy info {policy} -t '{{{{.Rules}}}}') "
        f"&& printf '%s\\n' \"$rules\" {rule} | volstore acl policy apply {policy} -"
    )


def of_operation(state: State, operation: VolumeOperation) -> str:
    """Say why the operation waits, if only a node's rights keep it from a controller. Otherwise return ""."""
    is_waiting = operation.state == QUEUED and not operation.is_job
    node_id = placement.denied_node(state, operation) if is_waiting else ""
    return node_id and why_not(state, node_id, operation.namespace)


def of_call(state: State, call: Operation) -> str:
    """As `of_operation`, for an attach or a detach."""
    row = state.attachments.get(call.attachment_key)
    node_id = attaching.denied_node(state, call)
    return why_not(state, node_id, row.namespace) if row is not None and node_id else ""


def of_controllers(state: State) -> Iterator[Problem]:
    """Before the rule begins, name each controller that it will stop. Afterwards the owner may want it so, and a
    controller is named only if the namespace has no other."""
    if not _WITH_SECRETS.is_needed(state):
        return
    has_begun = state.has(levels.SECRETS_GO_TO_MOUNTERS)
    for plugin_id, namespace in sorted(_users_of_secrets(state)):
        nodes = [id for id, _ in state.controller_instances(plugin_id) if state.attachments.host(id) is not None]
        denied = [id for id in nodes if not has_mount_right(state, id, namespace)]
        if has_begun and denied != nodes:
            continue
        lead = f"plugin {plugin_id} can't serve namespace {namespace}"
        if not has_begun:
            lead = f"plugin {plugin_id} will lose a controller for namespace {namespace} when all servers are upgraded"
        for id in denied:
            text, subject = f"{lead}: {why_not(state, id, namespace)}", f"{id}/{plugin_id}/{namespace}"
            yield Problem(CONTROLLER_MAY_NOT_MOUNT, text, id, plugin_id, namespace, subject=subject)


def _users_of_secrets(state: State) -> set[tuple[str, str]]:
    """The plugins and namespaces of all volumes with secrets, and of those that a class would make."""
    found = set(_WITH_SECRETS.groups(state))
    for row in state.classes:
        if row.secrets or stored_secrets.hide_a_secret(row.mount_options):
            found.update((row.plugin_id, it.name) for it in state.namespaces() if row.serves(it.name))
    return found

"""For each kind of object but volumes: its rows, its definition, and the commands that store and delete it."""

import uuid
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from operator import attrgetter
from typing import Any

import msgspec

from volstore.common.units import format_duration
from volstore.protocol import plans
from volstore.protocol.plans import Definition
from volstore.registry.api import classes, namespaces
from volstore.registry.api.acl import auth_methods, binding_rules, bodies, policies
from volstore.registry.api.acl.policy_parser import READ_DEFINITIONS
from volstore.registry.api.acl.views import namespace_view
from volstore.registry.api.login.binding import DEFAULT_NAME
from volstore.registry.api.plans.volume_definitions import in_order, without_empty
from volstore.registry.core.acl import commands as acl
from volstore.registry.core.acl import methods
from volstore.registry.core.acl import rows as acl_rows
from volstore.registry.core.acl.callers import Rights
from volstore.registry.core.acl.tables import NODE_POLICY
from volstore.registry.core.classes.commands import DeleteClass
from volstore.registry.core.classes.rows import MANUAL, VolumeClass, keep_deleted_of
from volstore.registry.core.namespaces.commands import DeleteNamespace
from volstore.registry.core.namespaces.rows import Namespace
from volstore.registry.core.nodes.plugin_commands import DeregisterPlugin, RegisterPlugin
from volstore.registry.core.plans.rehearsal import Step
from volstore.registry.core.restores.access import machines
from volstore.registry.core.rules import Refusal
from volstore.registry.core.state import State
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError


@dataclass(frozen=True, kw_only=True)
class Kind[Row]:
    body: http.Object[Any]
    """Reads a definition."""
    rows: Callable[[State], Iterable[Row]]
    get: Callable[[State, str], Row | None]
    name: Callable[[Row], str] = attrgetter("name")
    define: Callable[[Row], Definition]
    """The definition with its secrets. Equal objects must have equal definitions, so sets are sorted."""
    put: Callable[[State, Any, Row | None], Step]
    """Makes the step from what `body` has read, and from the stored row. Raises ApiError."""
    delete: Callable[[Row], Step | None]
    """None means that no file stands for the row, so that it is never pruned."""
    sees: Callable[[State, Rights, str], bool] = lambda state, rights, name: False
    """Whether a caller who doesn't see all objects may see the object of this name."""
    needs_acl: bool = False


def sees_all(rights: Rights) -> bool:
    return rights.acl.allows_operator(READ_DEFINITIONS)


def _namespace(row: Namespace) -> Definition:
    """An empty list of allowed node pools means something else than no list, so only absent lists are left out."""
    shown = msgspec.to_builtins(namespace_view(row))
    found = without_empty({name: shown[name] for name in ("Name", "Description", "Meta")})
    for name in ("Capabilities", "NodePoolConfiguration", "VaultConfiguration", "ConsulConfiguration"):
        if shown[name] is not None:
            said = {key: value for key, value in shown[name].items() if value not in (None, "")}
            found[name] = {key: sorted(value) if isinstance(value, list) else value for key, value in said.items()}
    return found


def _duration(nanoseconds: int) -> str:
    return format_duration(nanoseconds / 10**9) if nanoseconds else "0s"


def _class(row: VolumeClass) -> Definition:
    shown = msgspec.to_builtins(classes.class_view(row))
    options, schedule = row.mount_options, row.schedule
    shown |= dict.fromkeys(("CreateIndex", "ModifyIndex", "SecretKeys")) | {
        "Secrets": row.secrets,
        "Namespaces": sorted(row.namespaces),
        "Capabilities": in_order(shown["Capabilities"]),
        "Failover": "" if row.failover == MANUAL else row.failover,
        "KeepDeleted": _duration(keep_deleted_of(row)),
        "MountOptions": options and without_empty({"FSType": options.fs_type, "MountFlags": [*options.mount_flags]}),
        "SnapshotSchedule": schedule and {"Every": _duration(schedule.every), "Keep": _duration(schedule.keep)},
    }
    if places := shown["Topologies"]:
        shown["Topologies"] = without_empty(places | {"Required": in_order(places["Required"])})
    return without_empty(shown)


def _put_class(state: State, members: dict[str, Any], old: VolumeClass | None) -> Step:
    given = {name: value for name, value in members.items() if value is not None}
    defaults: dict[str, Any] = {"keep_deleted": classes.KEEP_DELETED, "secrets": {}}
    return classes.class_command(**defaults | given)


def _policy(row: acl_rows.AclPolicy) -> Definition:
    found: Definition = {"Name": row.name, "Description": row.description, "Rules": row.text}
    if isinstance(row, acl_rows.JobPolicy):
        found["JobACL"] = dict(
            zip(("Namespace", "JobID", "Group", "Task"), msgspec.structs.astuple(row.job_acl), strict=True)
        )
    return without_empty(found)


def _peoples_policies(state: State) -> list[acl_rows.AclPolicy]:
    """The policy of a node comes and goes with that node, as its token does."""
    of_nodes = {NODE_POLICY + id for id in (*machines(state), *state.node_rows.rows)}
    return [row for row in state.access.policies if row.name not in of_nodes]


def _role(row: acl_rows.AclRole) -> Definition:
    named = [{"Name": name} for name in sorted(row.policies)]
    return without_empty({"Name": row.name, "Description": row.description, "Policies": named})


def _put_role(state: State, body: bodies.RoleBody, old: acl_rows.AclRole | None) -> Step:
    return acl.PutAclRole(old.id if old else str(uuid.uuid4()), body.name, body.description, body.policies, not old)


def _method(row: acl_rows.AuthMethod) -> Definition:
    def shown(value: Any) -> Any:
        return (
            sorted(value) if isinstance(value, tuple) else _duration(value) if type(value) is int and value else value
        )

    config = {name: shown(getattr(row.config, field)) for name, (field, _) in auth_methods.FIELDS.items()}
    return without_empty(
        {
            "Name": row.name,
            "Type": row.type,
            "TokenLocality": row.locality,
            "TokenNameFormat": "" if row.name_format == DEFAULT_NAME else row.name_format,
            "MaxTokenTTL": _duration(row.max_ttl),
            "Default": row.default,
            "Config": without_empty(config),
        }
    )


def _put_method(state: State, body: auth_methods.MethodBody, old: acl_rows.AuthMethod | None) -> Step:
    command = auth_methods.with_kept_secret(state, auth_methods.method_command(body))
    if isinstance(command, Refusal):
        raise ApiError(*command)
    return command


def _rule(row: acl_rows.BindingRule) -> Definition:
    does = {"AuthMethod": row.method, "Selector": row.selector, "BindType": row.bind_type, "BindName": row.bind_name}
    return without_empty(does | {"Description": row.description})


def _name_of_rule(row: acl_rows.BindingRule) -> str:
    return plans.name_of(plans.BINDING_RULE, _rule(row))


def _rule_named(state: State, name: str) -> acl_rows.BindingRule | None:
    near = (row for row in state.access.rules if name.startswith(f"{row.method}/{row.bind_type}"))
    return next((row for row in near if _name_of_rule(row) == name), None)


def _put_rule(state: State, body: binding_rules.RuleBody, old: acl_rows.BindingRule | None) -> Step:
    return binding_rules.rule_command(msgspec.structs.replace(body, id=old.id if old else ""))


def _sees_class(state: State, rights: Rights, name: str) -> bool:
    row = state.classes.get(name)
    return row is not None and any(map(row.serves, classes.usable_namespaces(state, rights)))


KINDS: dict[str, Kind[Any]] = {
    plans.NAMESPACE: Kind(
        body=namespaces.BODY,
        rows=State.namespaces,
        get=State.namespace,
        define=_namespace,
        put=lambda state, command, old: command,
        delete=lambda row: DeleteNamespace(row.name),
        sees=lambda state, rights, name: http.sees_namespace(rights.acl, name),
    ),
    plans.PLUGIN: Kind(
        body=http.Object(dict, {"ID": ("id", bodies.LINE)}, passed=("Registered",)),
        rows=State.plugins,
        get=State.plugin,
        name=attrgetter("id"),
        define=lambda row: {"ID": row.id},
        put=lambda state, members, old: RegisterPlugin(members["id"]),
        delete=lambda row: DeregisterPlugin(row.id) if row.is_registered and not row.has_instances else None,
        sees=lambda state, rights, name: rights.acl.allows_area("plugin", "list"),
    ),
    plans.CLASS: Kind(
        body=classes.BODY,
        rows=lambda state: state.classes,
        get=lambda state, name: state.classes.get(name),
        define=_class,
        put=_put_class,
        delete=lambda row: DeleteClass(row.name),
        sees=_sees_class,
    ),
    plans.POLICY: Kind(
        body=bodies.POLICY,
        rows=_peoples_policies,
        get=lambda state, name: state.access.policies.get(name),
        define=_policy,
        put=lambda state, body, old: policies.policy_command(body),
        delete=lambda row: acl.DeleteAclPolicy(row.name),
        sees=lambda state, rights, name: rights.token is not None and name in state.access.policies_of(rights.token),
        needs_acl=True,
    ),
    plans.ROLE: Kind(
        body=bodies.ROLE,
        rows=lambda state: state.access.roles,
        get=lambda state, name: state.access.role_named(name),
        define=_role,
        put=_put_role,
        delete=lambda row: acl.DeleteAclRole(row.id),
        needs_acl=True,
    ),
    plans.AUTH_METHOD: Kind(
        body=auth_methods.BODY,
        rows=lambda state: state.access.methods,
        get=lambda state, name: state.access.methods.get(name),
        define=_method,
        put=_put_method,
        delete=lambda row: methods.DeleteAuthMethod(row.name),
        needs_acl=True,
    ),
    plans.BINDING_RULE: Kind(
        body=binding_rules.BODY,
        rows=lambda state: state.access.rules,
        get=_rule_named,
        name=_name_of_rule,
        define=_rule,
        put=_put_rule,
        delete=lambda row: methods.DeleteBindingRule(row.id),
        needs_acl=True,
    ),
}

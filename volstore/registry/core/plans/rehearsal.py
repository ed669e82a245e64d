"""Tries the steps of a plan on a draft of the state, with the checks of the commands that they stand for."""

from collections.abc import Iterable
from itertools import chain

from volstore.protocol.refusals import CHANGED
from volstore.registry.core.acl import commands as acl
from volstore.registry.core.acl import methods
from volstore.registry.core.acl.rows import AclToken, GrantedToken
from volstore.registry.core.classes import commands as classes
from volstore.registry.core.commands import DECLARATIONS
from volstore.registry.core.namespaces import commands as namespaces
from volstore.registry.core.nodes.plugin_commands import DeregisterPlugin, RegisterPlugin
from volstore.registry.core.plans import volumes
from volstore.registry.core.plans.draft import Draft
from volstore.registry.core.plans.volumes import SetVolume
from volstore.registry.core.rules import Refusal, quoted
from volstore.registry.core.state import State
from volstore.registry.core.volumes.commands import DeregisterVolume, deregister_refusal
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.rows import Key, Volume

Step = (
    SetVolume
    | DeregisterVolume
    | namespaces.PutNamespace
    | namespaces.DeleteNamespace
    | RegisterPlugin
    | DeregisterPlugin
    | classes.AnyPut
    | classes.DeleteClass
    | acl.PutAclPolicy
    | acl.PutJobPolicy
    | acl.DeleteAclPolicy
    | acl.PutAclRole
    | acl.DeleteAclRole
    | methods.PutAuthMethod
    | methods.DeleteAuthMethod
    | methods.PutBindingRule
    | methods.DeleteBindingRule
)


def departing(state: State, step: Step) -> list[Key]:
    """The registered volumes that the step removes. They depart before any step is carried out, so that volumes can
    swap their IDs or disks."""
    if isinstance(step, DeregisterVolume):
        return [(step.namespace, step.id)]
    if not (isinstance(step, SetVolume) and step.arrives):
        return []
    return [key for key in (step.former, step.key) if key and state.volume(*key) is not None]


def rehearse_departures(draft: Draft, step: Step) -> Refusal | None:
    for key in departing(draft.real, step):
        if refusal := deregister_refusal(draft.real, DeregisterVolume(*key)):
            return refusal
        if isinstance(step, SetVolume) and key == step.key and draft.standbys.has_queue(draft.standbys.queue_of(key)):
            return Refusal(409, f"volume in use: {key[1]}: a service waits for it, and would start on the other disk")
        draft.departed.add(key)
    return None


def rehearse(draft: Draft, step: Step) -> Refusal | None:
    """Check a step after all departures, and change the draft as the step would change the state.

    An applier may run on a draft only if it changes nothing but the draft's own tables.
    """
    if refusal := _use_refusal(draft, step):
        return refusal
    match step:
        case DeregisterVolume():
            pass
        case SetVolume():
            source = volumes.source_of(draft.real, step)
            if not (refusal := _misfit(draft, step, source) or volumes.refusal(draft, step, source)):
                draft.stored[step.key] = step.volume, volumes.class_after(draft, step)
        case classes.PutClass() | classes.PutGuardedClass() | classes.PutPausingClass():
            if isinstance(row := classes.planned(draft, step), Refusal):
                return row
            draft.classes.put(row)
        case classes.DeleteClass():
            if not (refusal := classes.delete_refusal(draft, step.name, draft.volumes_of_class(step.name))):
                draft.classes.remove(step.name)
        case namespaces.DeleteNamespace():
            if not (refusal := namespaces.delete_refusal(draft, step)):
                draft.remove_namespace(step.name)
        case _:
            result = DECLARATIONS[type(step)].apply(draft, step)
            refusal = result if isinstance(result, Refusal) else None
    return refusal


def _misfit(draft: Draft, step: SetVolume, source: Volume | None) -> Refusal | None:
    """Refuse a step that contradicts the state or an earlier step. No planner should make such a step."""
    given = step.volume
    if source is None:
        fits = step.arrives and not (step.former or step.kept)
    else:
        fits = (source.plugin_id, source.external_id) == (given.plugin_id, given.external_id)
        fits &= bool(given.external_id) if step.arrives else step.key not in draft.departed
    return None if fits and step.key not in draft.stored else Refusal(409, "the step doesn't fit the registry", CHANGED)


def _use_refusal(draft: Draft, step: Step) -> Refusal | None:
    """Refuse to remove what something else still uses. The single commands allow that, because whoever sends one has
    named the object, whereas a plan removes whatever is in no file."""
    access = draft.access
    users: Iterable[str]
    tokens = (row for row in draft.real.access.tokens if not draft.real.access.expired(row, draft.log_time))
    match step:
        case acl.DeleteAclPolicy(name=name):
            users = chain(
                (f"role {role.name}" for role in access.roles if name in role.policies),
                (_named(token) for token in tokens if name in token.policies),
            )
        case acl.DeleteAclRole(id=id):
            users = (_named(token) for token in tokens if isinstance(token, GrantedToken) and id in token.roles)
        case methods.DeleteAuthMethod(name=name):
            users = (f"binding rule {rule.id}" for rule in access.rules if rule.method == name)
        case DeregisterPlugin(id=id) if (plugin := draft.plugin(id)) is not None and not plugin.has_instances:
            present = filter(
                None, (draft.volume(it.namespace, it.id) for it in draft.volumes(VolumeQuery(plugin_id=id)))
            )
            users = (
                f"volume {volume.namespace}/{volume.id}"
                for volume in chain(present, (volume for volume, _ in draft.stored.values()))
                if volume.plugin_id == id
            )
        case _:
            return None
    user = next(iter(users), "")
    return (
        Refusal(409, f"it can't be removed, because {user} uses it: keep its file, or end that use") if user else None
    )


def _named(token: AclToken) -> str:
    return f"token {token.accessor_id} ({quoted(token.name)})"

"""Restores access control. People's tokens and rights are the backup's, and those of machines stay as they are.

A restore doesn't change which servers and nodes the cluster has. If their tokens went back with the rest, a machine
that has joined since would be locked out, and one that was removed would be let in again.
"""

from msgspec.structs import replace

from volstore.registry.core.acl.rows import MANAGEMENT_TYPE, AclPolicy, AclToken, GrantedToken
from volstore.registry.core.acl.tables import NODE_POLICY, Access
from volstore.registry.core.joining.commands import NODE_TYPES, SERVER_TYPE
from volstore.registry.core.restores.tables import make_equal
from volstore.registry.core.state import State


def _node_of(token: AclToken) -> str:
    return token.node_id if isinstance(token, GrantedToken) else ""


def is_a_servers(token: AclToken) -> bool:
    """`volstore setup` names a server's token "server NAME", and `volstore server remove` finds it by that name."""
    return token.type == MANAGEMENT_TYPE and token.name.startswith("server ")


def _is_a_machines(access: Access, token: AclToken) -> bool:
    """Whether the token is a server's, a node's or a join token, or a session of one of these."""
    token = access.origin(token)
    return is_a_servers(token) or bool(_node_of(token)) or token.type in (SERVER_TYPE, *NODE_TYPES)


def machines(state: State) -> set[str]:
    """The IDs of the nodes that have a node agent or a token of their own."""
    return {*state.attachments.hosts.rows, *filter(None, map(_node_of, state.access.tokens))}


class RestoredAccess:
    """Works out the tokens and policies of a restore. Make it before anything is changed.

    `is_news` says that the backup is another cluster's, and tells of a time that this cluster doesn't know. The cluster
    then takes over the backup's nodes with their tokens, except for those that it has `removed` itself.
    """

    def __init__(self, present: State, backup: State, *, is_news: bool, removed: set[str]) -> None:
        self._present, self._backup = present.access, backup.access
        self._is_news = is_news
        self._has_servers = any(map(is_a_servers, present.access.tokens))
        self._nodes = machines(present) | (machines(backup) - removed if is_news else set())
        self._gone = machines(backup) - self._nodes

    def tokens(self) -> tuple[list[AclToken], list[AclToken]]:
        """Return the present tokens that stay, and the backup's tokens that are taken."""
        staying = [token for token in self._present.tokens if _is_a_machines(self._present, token)]
        ids, secrets = {token.accessor_id for token in staying}, {token.secret_hash for token in staying}
        return staying, [
            token
            for token in self._backup.tokens
            if self._comes_back(origin := self._backup.origin(token))
            and origin.accessor_id not in ids
            and origin.secret_hash not in secrets
        ]

    def _comes_back(self, token: AclToken) -> bool:
        if node_id := _node_of(token):
            return self._is_news and node_id in self._nodes
        if is_a_servers(token):
            # In a cluster whose servers have no tokens, this may be the only management token that anybody has.
            return self._is_news and not self._has_servers
        first = self._backup.bootstrapped
        if first is not None and first.accessor_id == token.accessor_id and self._has_servers and not self._is_news:
            # The first server has this token, and release 0.2.0 didn't name it after that server.
            return token.accessor_id in self._present.tokens.rows
        return self._is_news or not _is_a_machines(self._backup, token)

    def _policies(self, staying: list[AclToken]) -> dict[str, AclPolicy]:
        """The backup's policies without those of removed nodes, and the newer policies that machines rely on."""
        needed = {NODE_POLICY + id for id in self._nodes}
        needed.update(name for token in staying for name in self._present.policies_of(token))
        ended = {NODE_POLICY + id for id in self._gone} - self._present.policies.rows.keys()
        newer = {row.name: row for row in self._present.policies if row.name in needed}
        return newer | {row.name: row for row in self._backup.policies if row.name not in ended}

    def put_into(self, state: State, *, present_shift: int, backup_shift: int) -> None:
        """Give `state`, which is one of the two states, the restored access control. Each shift converts the log time
        of its state into that of `state`."""
        access, index, (staying, taken) = state.access, state.index, self.tokens()
        expiries = {
            token.accessor_id: max(1, expiry + shift) if (expiry := source.expiry(token)) else 0
            for source, tokens, shift in ((self._present, staying, present_shift), (self._backup, taken, backup_shift))
            for token in tokens
        }
        held = {id for token in staying for id in self._present.roles_of(token)}
        names = {role.name for role in self._backup.roles}
        roles = {role.id: role for role in self._present.roles if role.id in held and role.name not in names}
        roles |= self._backup.roles.rows

        def put_token(token: AclToken) -> None:
            access.put_token(token, expiries[token.accessor_id])

        make_equal(access.policies.rows, self._policies(staying), index, access.put_policy, access.remove_policy)
        # A role may have to give up its name before another role can take it.
        for role in list(access.roles):
            if role.id not in roles or roles[role.id].name != role.name:
                access.remove_role(role.id, index)
        make_equal(access.roles.rows, roles, index, access.put_role, access.remove_role)
        make_equal(access.methods.rows, self._backup.methods.rows, index, access.methods.store, access.methods.delete)
        make_equal(access.rules.rows, self._backup.rules.rows, index, access.rules.store, access.rules.delete)
        wanted_tokens = {token.accessor_id: token for token in (*staying, *taken)}
        make_equal(access.tokens.rows, wanted_tokens, index, put_token, access.remove_token)
        self._put_the_rest(state)

    def _put_the_rest(self, state: State) -> None:
        """Take the backup's note of the bootstrap, and keep the keys that open the secrets of both states' tokens."""
        access, first = state.access, self._backup.bootstrapped
        for at in list(access.bootstraps.rows):
            access.bootstraps.remove(at)
        if first is not None:
            access.bootstraps.put(first)
        keys = self._present.cluster_keys
        former = [row for row in self._backup.cluster_keys.holders if self._is_news and row not in keys.holders]
        if keys.holders or former:
            merged = replace(
                keys, holders=(*former, *keys.holders), current=keys.current or access.cluster_keys.current
            )
            if merged != access.cluster_keys:
                access.keys.put(replace(merged, modify_index=state.index))

"""A restore brings back people's tokens, and leaves those of servers and nodes alone."""

from hashlib import sha256

import pytest

from tests.registry.core.lifecycle.fleet import Fleet
from tests.registry.core.machine import Machine
from volstore.registry.core.acl.commands import DeleteAclToken
from volstore.registry.core.acl.rights import Rules
from volstore.registry.core.acl.rows import MANAGEMENT_TYPE, Bootstrapped, GrantedToken
from volstore.registry.core.joining.commands import JoinNode, JoinServer, ParsedPolicy, PutJoinToken
from volstore.registry.core.nodes.removal import RemoveNode
from volstore.registry.core.restores.commands import BeginRestore, RestoreBackup, RestorePiece
from volstore.registry.core.state import State

NO_RULES = ParsedPolicy("", Rules())


@pytest.fixture(params=[Machine, Fleet], ids=["without node agents", "with node agents"])
def cluster(request):
    return request.param().measured()


def join(cluster, server, node):
    cluster.done(JoinServer(server, server, f"secret of {server}".encode()))
    cluster.done(JoinNode(node, node, b"", node, f"secret of {node}".encode(), NO_RULES, NO_RULES))


def give(cluster, name, **fields):
    token = GrantedToken(accessor_id=name, secret_hash=name.encode(), name=name, type=MANAGEMENT_TYPE, **fields)
    cluster.state.access.put_token(token)


def backup_of(cluster):
    return b"".join(cluster.fsm.capture().chunks())


def restore(cluster, backup, **how):
    cluster.done(BeginRestore("r", len(backup), sha256(backup).digest()))
    cluster.done(RestorePiece("r", 1, backup))
    cluster.done(RestoreBackup("r", **how))
    access = State.restored([backup_of(cluster)]).access
    return sorted(access.tokens.rows), sorted(access.policies.rows)


def test_machines_that_have_joined_stay_in_and_removed_ones_stay_out(cluster):
    join(cluster, "s1", "h1")
    give(cluster, "ana")
    give(cluster, "console of s1", parent="s1")
    cluster.done(PutJoinToken("join", b"join", "server", 10**12))
    backup = backup_of(cluster)
    join(cluster, "s2", "h2")
    give(cluster, "ben")
    give(cluster, "console of s2", parent="s2")
    for id in ("s1", "ana", "join"):
        cluster.done(DeleteAclToken(id))
    cluster.done(RemoveNode("h1"))
    assert restore(cluster, backup) == (["ana", "console of s2", "h2", "s2"], ["joined-nodes", "node-h2"])


def test_a_first_server_that_had_the_bootstrap_token_stays_out(cluster):
    give(cluster, "Bootstrap Token")
    cluster.state.access.bootstrap(Bootstrapped(index=2, accessor_id="Bootstrap Token"))
    backup = backup_of(cluster)
    join(cluster, "s2", "h2")
    cluster.done(DeleteAclToken("Bootstrap Token"))
    assert restore(cluster, backup)[0] == ["h2", "s2"]


def test_a_new_cluster_keeps_its_servers_and_takes_the_lost_clusters_nodes(cluster):
    lost = Fleet()
    join(lost, "s1", "h1")
    give(lost, "ana")
    join(cluster, "s2", "h2")
    tokens, policies = restore(cluster, backup_of(lost), foreign=True)
    assert (tokens, policies) == (["ana", "h1", "h2", "s2"], ["joined-nodes", "node-h1", "node-h2"])
    cluster.done(RemoveNode("h1"))
    assert restore(cluster, backup_of(lost), foreign=True)[0] == ["ana", "h2", "s2"]


def test_a_lost_servers_token_comes_back_where_servers_have_none(cluster):
    lost = Machine()
    join(lost, "s1", "h1")
    assert restore(cluster, backup_of(lost), foreign=True)[0] == ["h1", "s1"]

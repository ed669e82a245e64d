"""Helpers that the tests of join tokens share."""

from tests.registry.core.acl.access import hashed
from tests.registry.core.machine import node
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.rows import Caller
from volstore.registry.core.joining.commands import JoinNode, ParsedPolicy
from volstore.registry.core.nodes.commands import ReportNode
from volstore.registry.core.nodes.rows import reported

AS_NODE, AS_SERVER = Caller("as node"), Caller("as server")
OWN, READER = (
    ParsedPolicy(text, parse_policy(text)) for text in ('plugin { policy = "write" }', 'node { policy = "read" }')
)
OK = (200, "")


def join(name="h1", id="new-id", own="own secret", secret="token"):
    return JoinNode(name, id, hashed(own), f"accessor of {name}", hashed(secret), OWN, READER)


def report(id="new-id"):
    return ReportNode(reported(node(id, secret_hash=hashed("own secret"))))

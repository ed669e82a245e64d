"""Lists all resources for the event stream and the search, which serve each resource from its declaration. CSI volumes
aren't listed, because both have faster code of their own for them."""

from __future__ import annotations

from typing import Any

from volstore.api.acl.auth_methods import METHODS
from volstore.api.acl.binding_rules import RULES
from volstore.api.acl.policies import POLICIES
from volstore.api.acl.roles import ROLES
from volstore.api.acl.tokens import TOKENS
from volstore.api.claims.allocations import ALLOCATIONS
from volstore.api.classes import CLASSES
from volstore.api.common.resource import Resource
from volstore.api.failover.endpoints import FENCE_DEVICES, FENCES, SETTINGS
from volstore.api.host_volumes.endpoints import HOST_VOLUMES
from volstore.api.host_volumes.group_claims import GROUP_CLAIMS
from volstore.api.lifecycle.operations import OPERATIONS
from volstore.api.lifecycle.snapshots import SNAPSHOTS
from volstore.api.namespaces import NAMESPACES
from volstore.api.nodes.endpoints import NODES
from volstore.api.nodes.plugins import PLUGINS
from volstore.api.nodes.pools import POOLS
from volstore.api.schedules import SCHEDULES
from volstore.api.standbys import STANDBYS
from volstore.api.volume_backups.views import PLANS, REPOSITORIES, TARGETS
from volstore.api.volumes.facts import STORED_FACTS
from volstore.api.volumes.kept import KEPT

RESOURCES: tuple[Resource[Any], ...] = (
    ALLOCATIONS,
    CLASSES,
    FENCE_DEVICES,
    FENCES,
    GROUP_CLAIMS,
    HOST_VOLUMES,
    KEPT,
    METHODS,
    NAMESPACES,
    NODES,
    OPERATIONS,
    PLANS,
    PLUGINS,
    POLICIES,
    POOLS,
    REPOSITORIES,
    ROLES,
    RULES,
    SCHEDULES,
    SNAPSHOTS,
    SETTINGS,
    STANDBYS,
    STORED_FACTS,
    TARGETS,
    TOKENS,
)

"""Draws the rules of policies for property tests."""

from hypothesis import strategies as st

from volstore.registry.core.acl.rights import AREAS, CAPABILITIES, NamedRule, Rules

NAMES = ("default", "prod", "prod-web", "prod-db", "test")
GLOBS = ("*", "prod*", "prod-*", "*-web", "p*-w*", "default", "prod", "prod-web", "d*t", "**")
rules = st.builds(
    Rules,
    namespaces=st.lists(
        st.builds(
            NamedRule,
            name=st.sampled_from(GLOBS),
            capabilities=st.lists(st.sampled_from(sorted(CAPABILITIES)), max_size=3).map(tuple),
        ),
        max_size=4,
    ).map(tuple),
    **{area: st.sampled_from(("", *levels)) for area, levels in AREAS.items()},
)

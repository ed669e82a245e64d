"""The secrets in a definition of any kind: `Secrets`, the mount flags that may hold a password, and an auth method's
client secret. Files may leave them out, and no plan or export shows them."""

from collections.abc import Mapping
from typing import Any

from volstore.protocol.plans import Definition
from volstore.registry.core.classes.rules import hides_a_secret
from volstore.registry.core.volumes.rows import REDACTED

SECRETS, FLAGS, CLIENT_SECRET = "Secrets", "MountFlags", "OIDCClientSecret"
KEPT_CLIENT_SECRET = "redacted"
"""This placeholder is the one that reads of auth methods show."""


def _inside(definition: Mapping[str, Any], block: str, name: str) -> Any:
    """Go's decoder takes names in any case, and so does the API."""
    inner = definition.get(block)
    members = inner.items() if isinstance(inner, dict) else ()
    return next((value for key, value in members if key.lower() == name.lower()), None)


def _with(definition: Definition, block: str, name: str, value: object) -> Definition:
    others = {key: it for key, it in definition[block].items() if key.lower() != name.lower()}
    return definition | {block: others | {name: value}}


def flags_of(definition: Definition) -> list[str]:
    return list(_inside(definition, "MountOptions", FLAGS) or ())


def given_in(definition: Definition) -> dict[str, Any]:
    """The secrets that a valid definition states. Empty `Secrets` count, because they remove the stored ones."""
    found = {SECRETS: definition[SECRETS]} if definition.get(SECRETS) is not None else {}
    if flags := list(filter(hides_a_secret, flags_of(definition))):
        found[FLAGS] = flags
    if (secret := _inside(definition, "Config", CLIENT_SECRET)) and secret != KEPT_CLIENT_SECRET:
        found[CLIENT_SECRET] = secret
    return found


def lacks_flags(definition: Definition, stored: Definition) -> bool:
    """Whether secret mount flags are stored of which the definition says nothing. Empty `MountOptions` remove them."""
    is_silent = definition.get("MountOptions") != {} and _inside(definition, "MountOptions", FLAGS) is None
    return is_silent and FLAGS in given_in(stored)


def hidden(definition: Definition) -> Definition:
    """The definition as everybody may see it. A placeholder stands for each secret mount flag."""
    if not (given := given_in(definition)):
        return definition
    if FLAGS in given:
        flags = [REDACTED if hides_a_secret(flag) else flag for flag in flags_of(definition)]
        definition = _with(definition, "MountOptions", FLAGS, flags)
    if CLIENT_SECRET in given:
        definition = _with(definition, "Config", CLIENT_SECRET, KEPT_CLIENT_SECRET)
    return {name: value for name, value in definition.items() if name != SECRETS}


def filled(definition: Definition, stored: Definition) -> tuple[Definition, list[str]]:
    """Put the stored secrets where the definition leaves them out. Also returns the names of the secrets for which it
    has a placeholder although none is stored. Those placeholders are dropped."""
    known, missing = given_in(stored), []
    if definition.get(SECRETS) is None and SECRETS in known:
        definition = definition | {SECRETS: known[SECRETS]}
    if (given := flags_of(definition)) == [REDACTED] and flags_of(stored):
        definition = _with(definition, "MountOptions", FLAGS, flags_of(stored))  # That is how a read shows all flags.
    elif REDACTED in given:
        secret = iter(known.get(FLAGS, ()))
        flags = [next(secret, "") if flag == REDACTED else flag for flag in given]
        missing += [FLAGS] * ("" in flags)
        definition = _with(definition, "MountOptions", FLAGS, list(filter(None, flags)))
    if "Config" in definition and CLIENT_SECRET not in given_in(definition):
        missing += [CLIENT_SECRET] * bool(_inside(definition, "Config", CLIENT_SECRET) and CLIENT_SECRET not in known)
        definition = _with(definition, "Config", CLIENT_SECRET, KEPT_CLIENT_SECRET if CLIENT_SECRET in known else "")
    return definition, missing

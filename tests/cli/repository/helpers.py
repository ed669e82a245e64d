"""Files for the tests of `volstore apply`."""

from tests.cli.volumes.helpers import block

BASE = {"nfs.hcl": 'plugin "nfs" {}', "shop.hcl": 'name = "shop"', "billing.hcl": 'name = "billing"'}
SECRET = 'secrets { key = "hidden" }'
METHOD = {
    "Name": "sso",
    "Type": "OIDC",
    "TokenLocality": "local",
    "MaxTokenTTL": "1h",
    "Config": {
        "OIDCDiscoveryURL": "https://sso.example",
        "OIDCClientID": "volstore",
        "AllowedRedirectURIs": ["http://localhost:4649/oidc/callback"],
    },
}


def volume(name, disk, *lines):
    namespace, _, id = name.partition("/")
    return block(id, f'namespace = "{namespace}"', f'external_id = "{disk}"', *lines, plugin="nfs")


def with_volumes(*volumes):
    return BASE | {f"v{number}.hcl": text for number, text in enumerate(volumes)}


def rules(namespace, policy="write"):
    return f'namespace "{namespace}" {{\n  policy = "{policy}"\n}}\nplugin {{\n  policy = "read"\n}}\n'

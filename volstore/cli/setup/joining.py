"""How a machine reaches the cluster of a join token, and the context that it keeps for the command line."""

from __future__ import annotations

import os
import shlex
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from cryptography import x509

from volstore.cli.common import contexts
from volstore.cli.common.output import Failed, complain, echo
from volstore.cli.setup.machine import Machine
from volstore.client import ClientError, Connection, HttpError, SyncClient
from volstore.common.join_token import JoinToken
from volstore.tls.certificates import fingerprint, pem_of, read_certificates

_AUTHORITY = "/v1/join/authority"
_SECONDS = 15.0


def urls(servers: Iterable[str]) -> list[str]:
    return [f"https://{server}" for server in servers]


def check_cluster(machine: Machine, token: JoinToken | None) -> None:
    """A machine belongs to one cluster. Raises Failed and CertificateError."""
    if token is not None and machine.ca.exists() and token.pin not in map(fingerprint, read_certificates(machine.ca)):
        raise Failed(f"Error: this machine belongs to another cluster: the token's authority is not in {machine.ca}")


def join(token: JoinToken, body: Mapping[str, str]) -> tuple[bytes, Any]:
    """The cluster's authorities as PEM, and its answer. Secrets go only to a server that has a certificate from the
    pinned authority. Raises Failed."""
    with tempfile.NamedTemporaryFile(suffix=".pem") as pinned:
        pinned.write(pem_of(_pinned_authority(token)))
        pinned.flush()
        connection = Connection(",".join(urls(token.servers)), token.secret, cacert=pinned.name)
        client = SyncClient(connection, _SECONDS)
        try:
            authorities = client.get(_AUTHORITY)["Certificates"].encode()
            return authorities, client.put(f"/v1/join/{token.role}", body)
        except HttpError as error:
            if error.status == 403:
                raise Failed(
                    f"Error: the join token has expired, was revoked, or is not for a {token.role} ({error.text}); "
                    f"make one on a server: volstore setup token create --role {token.role}"
                ) from None
            raise Failed(f"Error joining: {error}") from None
        except ClientError as error:
            raise Failed(f"Error joining: {error}") from None


def _pinned_authority(token: JoinToken) -> x509.Certificate:
    """The certificate with the token's fingerprint. It is public, so it doesn't matter who sends it."""
    reasons = []
    for url in urls(token.servers):
        try:
            answer = SyncClient(Connection(url, skip_verify="true"), _SECONDS).get(_AUTHORITY)
            for certificate in x509.load_pem_x509_certificates(str(answer["Certificates"]).encode()):
                if fingerprint(certificate) == token.pin:
                    return certificate
            reasons.append(f"{url} has another authority than the token pins, so it is not the token's cluster")
        except ClientError as error:
            reasons.append(str(error))
        except (ValueError, KeyError, TypeError):
            reasons.append(f"{url} is no server of volstore")
    raise Failed(f"Error: {'; '.join(reasons)}. No secret was sent")


def context_file(machine: Machine) -> Path:
    """With --dir, contexts are kept there, too."""
    if machine.directory is not None:
        os.environ["XDG_CONFIG_HOME"] = str(machine.directory)
    return contexts.path()


def keep_context(machine: Machine, role: str, addresses: Iterable[str], secret: str) -> None:
    """Add a context, and use it unless the user has chosen another. A server's comes before a node's."""
    file, known = context_file(machine), contexts.load()
    cluster = fingerprint(read_certificates(machine.ca)[0]).hex()[:6]
    name = next((name for name, one in known.named.items() if one.get("token") == secret), None)
    if name is not None:
        context = known.named[name]
        if (merged := ",".join(dict.fromkeys((*addresses, *context["address"].split(","))))) != context["address"]:
            context["address"] = merged
            contexts.save(known)
    else:
        name = f"{role}-{cluster}"
        while name in known.named:
            name += "-new"
        known.named[name] = {"address": ",".join(dict.fromkeys(addresses)), "token": secret, "cacert": str(machine.ca)}
        if known.current in ("", f"node-{cluster}"):
            known.current = name
        contexts.save(known)
        echo(f"Wrote the context {name} into {file}")
    if machine.directory is not None:
        echo(f"To use it: export XDG_CONFIG_HOME={shlex.quote(str(machine.directory))}")
    elif known.current not in (name, f"server-{cluster}"):
        echo(f"To use it: volstore context use {name}")
    for variable in ("VOLSTORE_ADDR", "NOMAD_ADDR"):
        if os.environ.get(variable):
            complain(f"Warning: {variable} is set, and takes precedence over the context")

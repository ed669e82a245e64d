"""The TLS contexts from a node's files, and the errors for files that other members would refuse."""

import datetime
import re
import ssl
from functools import partial
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from structlog.testing import capture_logs

from volstore.agent import config
from volstore.registry.server.config.tls import Tls, TlsError, TlsFiles, load_tls, tls_of
from volstore.tls.certificates import CertificateError, Role, create_authority, create_certificate
from volstore.tls.revocation import Revocations, revoke

NOW = datetime.datetime.now(datetime.UTC)
YEAR = datetime.timedelta(days=365)


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    create_authority(tmp_path, now=NOW)
    issue(tmp_path, Role.SERVER, "s1")
    return tmp_path


def issue(folder: Path, role: Role, name: str, *, now: datetime.datetime = NOW, region: str = "global") -> None:
    ca, ca_key = folder / "ca.pem", folder / "ca-key.pem"
    create_certificate(folder, role, name, ca=ca, ca_key=ca_key, region=region, days=365, now=now)


def load(
    folder: Path, stem: str = "server-s1", *, key: str = "", verify: bool = False, ca: str = "ca.pem", crl: str = ""
) -> Tls:
    revoked = folder / crl if crl else None
    files = TlsFiles(folder / ca, folder / f"{stem}.pem", folder / (key or f"{stem}-key.pem"), revoked)
    return load_tls(files, Revocations(), name="s1", region="global", verify_https_client=verify, now=NOW)


def test_contexts_are_modern_and_those_of_members_verify_both_sides(folder: Path) -> None:
    tls = load(folder)
    contexts = [tls.raft.server, tls.raft.client, tls.https, tls.client]
    assert {context.minimum_version for context in contexts} == {ssl.TLSVersion.TLSv1_2}
    ciphers = {cipher["name"] for context in contexts for cipher in context.get_ciphers()}
    assert all(re.match(r"TLS_|ECDHE-.*(GCM|POLY1305)", name) for name in ciphers), ciphers
    assert [context.verify_mode for context in contexts] == [ssl.CERT_REQUIRED] * 2 + [ssl.CERT_NONE, ssl.CERT_REQUIRED]
    assert load(folder, verify=True).https.verify_mode is ssl.CERT_REQUIRED
    assert tls.raft.every_member == tls.members_host == "server.global.volstore"
    assert tls.client.check_hostname
    assert NOW + YEAR - tls.expires < datetime.timedelta(seconds=1)


def test_a_bundle_may_hold_two_authorities(folder: Path) -> None:
    (folder / "new").mkdir()
    create_authority(folder / "new", now=NOW)
    both = (folder / "ca.pem").read_bytes() + (folder / "new/ca.pem").read_bytes()
    (folder / "both.pem").write_bytes(both)
    assert len(load(folder, ca="both.pem").raft.client.get_ca_certs()) == 2
    with pytest.raises(TlsError, match=r"is not signed by an authority in .*new/ca\.pem: make one with `volstore tls"):
        load(folder, ca="new/ca.pem")


def test_a_certificate_that_other_members_would_refuse_is_told_at_once(folder: Path) -> None:
    for role, name, region, expected in (
        (Role.SERVER, "s2", "global", "server-s2.pem proves localhost, s2, server.global.volstore, but not 's1', this"),
        (Role.CLIENT, "s1", "global", "but not 'server.global.volstore', the role of a server"),
        (Role.SERVER, "s1", "eu", "but not 'server.global.volstore'"),
    ):
        (folder / "server-s1.pem").unlink(missing_ok=True)
        (folder / "server-s1-key.pem").unlink(missing_ok=True)
        issue(folder, role, name, region=region)
        with pytest.raises(TlsError, match=re.escape(expected)):
            load(folder, f"{role.value}-{name}")


def test_an_expired_certificate_is_told(folder: Path) -> None:
    (folder / "server-s1.pem").unlink()
    (folder / "server-s1-key.pem").unlink()
    issue(folder, Role.SERVER, "s1", now=NOW - 2 * YEAR)
    with pytest.raises(TlsError, match=r"server-s1\.pem expired on \d{4}-\d\d-\d\d: make one with"):
        load(folder)


def test_a_node_says_that_its_own_certificate_was_revoked(folder: Path) -> None:
    take_back = partial(revoke, folder / "crl.pem", ca=folder / "ca.pem", ca_key=folder / "ca-key.pem", now=NOW)
    take_back(["1234"])
    assert {one.serial for one in load(folder, crl="crl.pem").revoked} == {0x1234}
    take_back([str(folder / "server-s1.pem")])
    with pytest.raises(TlsError, match=r"server-s1\.pem was revoked: make one with"):
        load(folder, crl="crl.pem")


def test_files_that_cannot_be_used_are_named(folder: Path) -> None:
    key = serialization.load_pem_private_key((folder / "server-s1-key.pem").read_bytes(), None)
    locked = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"password"),
    )
    (folder / "locked.pem").write_bytes(locked)
    (folder / "broken.pem").write_text("-----BEGIN CERTIFICATE-----\nnonsense\n-----END CERTIFICATE-----\n")
    issue(folder, Role.CLIENT, "other")
    for given, expected in (
        ({"ca": "none.pem"}, "can't read .*none.pem: No such file"),
        ({"ca": "broken.pem"}, "broken.pem holds no certificate in PEM"),
        ({"stem": "broken"}, "broken.pem holds no certificate in PEM"),
        ({"crl": "none.pem"}, "can't read .*none.pem: No such file"),
        ({"crl": "ca.pem"}, "ca.pem holds no list of revoked certificates in PEM: `volstore tls revoke`"),
        ({"key": "none.pem"}, "can't read .*none.pem: No such file"),
        ({"key": "ca.pem"}, "ca.pem isn't the key of .*server-s1.pem, or can't be read as a key"),
        ({"key": "client-other-key.pem"}, "client-other-key.pem isn't the key of .*server-s1.pem"),
        ({"key": "locked.pem"}, "the key is encrypted with a password"),
    ):
        with pytest.raises(TlsError, match=expected):
            load(folder, **given)  # type: ignore[arg-type]  # settings by name


@pytest.mark.parametrize("name", ["localhost", "LocalHost", "server.global.volstore"])
def test_a_name_that_every_server_proves_is_no_members(folder: Path, name: str) -> None:
    with pytest.raises(CertificateError, match="can't be"):
        issue(folder, Role.SERVER, name)
    files = TlsFiles(folder / "ca.pem", folder / "server-s1.pem", folder / "server-s1-key.pem")
    with pytest.raises(TlsError, match="a server with TLS can't be called"):
        load_tls(files, Revocations(), name=name, region="global", verify_https_client=False, now=NOW)


SERVER_AUTH = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])


class OwnPki:
    """A root, an intermediate authority and a server, as a company's own tools make them."""

    def __init__(self, folder):
        self.folder = folder
        self.keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in ("root", "middle", "s1")}

    def pem(self, name, *, begins=-10, ends=365, more=(), authority=True):
        issuer = "middle" if name == "s1" else "root"
        builder = x509.CertificateBuilder(
            issuer_name=x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, issuer)]),
            subject_name=x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]),
            public_key=self.keys[name].public_key(),
            serial_number=1000 + ends,
            not_valid_before=NOW + datetime.timedelta(days=begins),
            not_valid_after=NOW + datetime.timedelta(days=ends),
        )
        names = x509.SubjectAlternativeName([x509.DNSName("s1"), x509.DNSName("server.global.volstore")])
        for extension in (names if name == "s1" else x509.BasicConstraints(authority, None), *more):
            builder = builder.add_extension(extension, critical=False)
        return builder.sign(self.keys[issuer], hashes.SHA256()).public_bytes(serialization.Encoding.PEM)

    def load(self, trusted, shown, before=None, **flags):
        key = self.keys["s1"].private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        for name, content in (("ca", trusted), ("server-s1", shown), ("server-s1-key", key)):
            (self.folder / f"{name}.pem").write_bytes(content)
        for setting, name in (("tls_ca_file", "ca"), ("tls_cert_file", "server-s1"), ("tls_key_file", "server-s1-key")):
            flags[setting] = str(self.folder / f"{name}.pem")
        return tls_of(config.load({"data_dir": str(self.folder), **flags}, {}, hostname="s1")[0], before)


def days_left(tls):
    return round((tls.expires - NOW) / datetime.timedelta(days=1))


@pytest.mark.parametrize("middle_is_trusted", [False, True])
@pytest.mark.parametrize(("first", "named"), [("root", "CN=root"), ("middle", "CN=middle"), ("s1", "")])
def test_the_end_is_the_earliest_of_the_whole_path(tmp_path, first, named, middle_is_trusted) -> None:
    pki = OwnPki(tmp_path)
    root, middle, own = (pki.pem(name, ends=5 if name == first else 365) for name in pki.keys)
    tls = pki.load(middle + root, own) if middle_is_trusted else pki.load(root, own + middle)
    assert (days_left(tls), tls.expiring_authority) == (5, named)


@pytest.mark.parametrize("old_ends", [-1, 5])
def test_a_renewed_root_counts_instead_of_the_old_one(tmp_path, old_ends) -> None:
    pki = OwnPki(tmp_path)
    roots = pki.pem("root", ends=old_ends) + pki.pem("root", ends=100)
    assert days_left(pki.load(roots, pki.pem("s1") + pki.pem("middle"))) == 100


@pytest.mark.parametrize(
    ("name", "fault", "expected"),
    [
        ("root", {"ends": -1}, r"the authority CN=root in .*ca\.pem expired on"),
        ("root", {"begins": 1}, r"the authority CN=root in .*ca\.pem is not valid before"),
        ("middle", {"ends": -1}, r"the authority CN=middle in .*server-s1\.pem expired on"),
        ("s1", {"begins": 1}, r"server-s1\.pem is not valid before"),
        ("s1", {"more": [SERVER_AUTH]}, "lacks the extended key usage clientAuth"),
        ("s1", {"more": [x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])]}, "usage serverAuth;"),
        ("middle", {"more": [SERVER_AUTH]}, "would refuse .*purpose"),
        ("middle", {"authority": False}, "would refuse .*invalid CA"),
        ("root", {"more": [x509.NameConstraints([x509.DNSName("example.com")], None)]}, "would refuse .*subtree"),
    ],
)
def test_a_path_that_members_would_refuse_only_starts_a_single_server(tmp_path, name, fault, expected) -> None:
    pki = OwnPki(tmp_path)
    root, middle, own = (pki.pem(one, **(fault if one == name else {})) for one in pki.keys)
    for others in ({"servers": ["s1=127.0.0.1:4647", "s2=127.0.0.1:4747"]}, {"join": ["127.0.0.1:4746"]}):
        with pytest.raises(TlsError, match=expected):
            pki.load(root, own + middle, **others)
    with capture_logs() as logged:
        pki.load(root, own + middle)
    [warning] = logged
    assert warning["event"] == "certificate_unfit_for_cluster"
    assert re.search(expected, warning["reason"])


def test_a_single_server_renews_an_unfit_certificate_but_reloads_no_new_fault(tmp_path) -> None:
    pki = OwnPki(tmp_path)
    root, middle = pki.pem("root"), pki.pem("middle")
    fit, unfit = pki.load(root, pki.pem("s1") + middle), pki.load(root, pki.pem("s1", more=[SERVER_AUTH]) + middle)
    renewed = pki.pem("s1", ends=200, more=[SERVER_AUTH]) + middle
    assert days_left(pki.load(root, renewed, unfit)) == 200
    with pytest.raises(TlsError, match="lacks the extended key usage clientAuth"):
        pki.load(root, renewed, fit)
    with pytest.raises(TlsError, match="is not valid before"):
        pki.load(root, pki.pem("s1", begins=1, more=[SERVER_AUTH]) + middle, unfit)


def test_an_intermediate_authority_alone_is_not_enough_for_a_cluster(tmp_path) -> None:
    pki = OwnPki(tmp_path)
    with pytest.raises(TlsError, match=r"ca\.pem lacks the root authority"):
        pki.load(pki.pem("middle"), pki.pem("s1"), join=["127.0.0.1:4746"])
    assert days_left(pki.load(pki.pem("middle"), pki.pem("s1"))) == 365

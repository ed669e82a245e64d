"""When a server signs itself a new certificate, and when it must not."""

import shutil
from datetime import UTC, datetime, timedelta

import pytest

from volstore.agent.config import load
from volstore.registry.server.config.tls import tls_of
from volstore.registry.server.renewal import renew
from volstore.tls.certificates import (
    CertificateError,
    Role,
    create_authority,
    create_certificate,
    hosts_of,
    issued_by,
    read_certificates,
)
from volstore.tls.revocation import revoke

NOW = datetime.now(UTC)


def server(folder, age=0, authority_days=3650, **flags):
    """The configuration of a server whose certificate is `age` days old."""
    then = NOW - timedelta(days=age)
    ca = create_authority(folder, days=authority_days, now=then)
    own = create_certificate(folder, Role.SERVER, "s1", ca=ca.certificate, ca_key=ca.key, hosts=["s1.lan"], now=then)
    files = {"ca": ca.certificate, "ca_key": ca.key, "cert": own.certificate, "key": own.key}
    given = {"name": "s1", "data_dir": "data", **{f"tls_{name}_file": str(path) for name, path in files.items()}}
    return load(given | flags, {}, hostname="h")[0]


@pytest.mark.parametrize(("age", "is_renewed"), [(0, False), (180, False), (185, True), (400, True)])
def test_it_renews_after_half_of_the_lifetime_and_keeps_names_and_key(tmp_path, age, is_renewed):
    config = server(tmp_path, age)
    (old,) = read_certificates(config.tls_cert_file)
    assert (renew(config), renew(config)) == (is_renewed, False)
    (new,) = read_certificates(config.tls_cert_file)
    assert (hosts_of(new), new.public_key()) == (hosts_of(old), old.public_key())
    assert tls_of(config).expires > NOW + timedelta(days=180)


def test_nothing_is_renewed_that_ends_with_its_authority(tmp_path):
    assert not renew(server(tmp_path, 300, authority_days=320))


def test_a_server_that_has_moved_gets_its_new_address(tmp_path):
    config = server(tmp_path, http_advertise="127.0.0.7:4646")
    assert (renew(config), renew(config)) == (True, False)
    assert {"127.0.0.7", "s1.lan"} <= set(hosts_of(read_certificates(config.tls_cert_file)[0]))


def test_a_revoked_certificate_stays_so(tmp_path):
    config = server(tmp_path, 200, tls_crl_file=str(tmp_path / "crl.pem"))
    revoke(
        config.tls_crl_file, [str(config.tls_cert_file)], ca=config.tls_ca_file, ca_key=config.tls_ca_key_file, now=NOW
    )
    with pytest.raises(CertificateError, match="was revoked"):
        renew(config)


def test_the_key_of_a_new_authority_signs_once_the_server_trusts_it(tmp_path):
    config = server(tmp_path)
    before = tls_of(config)
    (tmp_path / "new").mkdir()
    new = create_authority(tmp_path / "new", now=NOW)
    config.tls_ca_file.write_bytes(config.tls_ca_file.read_bytes() + new.certificate.read_bytes())
    shutil.copy(new.key, config.tls_ca_key_file)
    with pytest.raises(CertificateError, match="reload all servers"):
        renew(config, before)
    assert renew(config, tls_of(config, before))
    assert issued_by(read_certificates(config.tls_cert_file), read_certificates(new.certificate))


def test_http_names_reach_the_certificate_unless_no_certificate_can_have_them(tmp_path):
    config = server(tmp_path, http_names=["registry.example", "10.0.0.9", "dot.", "server.global.volstore"])
    assert (renew(config), renew(config)) == (True, False)
    assert {"registry.example", "10.0.0.9", "s1.lan"} <= set(hosts_of(read_certificates(config.tls_cert_file)[0]))

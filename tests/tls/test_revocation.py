"""Lists of revoked certificates: what gets onto them, and which are believed."""

import datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from volstore.tls.certificates import (
    CertificateError,
    Made,
    Role,
    create_authority,
    create_certificate,
    read_authority,
    read_certificates,
)
from volstore.tls.revocation import id_of, read_revoked, revoke

NOW = datetime.datetime.now(datetime.UTC)


def authority(folder: Path) -> Made:
    folder.mkdir()
    return create_authority(folder, now=NOW)


def issue(ca: Made, name: str) -> Path:
    folder = ca.certificate.parent
    return create_certificate(folder, Role.CLIENT, name, ca=ca.certificate, ca_key=ca.key, now=NOW).certificate


def take_back(path: Path, ca: Made, *given: object) -> list[int]:
    return revoke(path, map(str, given), ca=ca.certificate, ca_key=ca.key, now=NOW)


def test_lists_of_two_authorities_grow_side_by_side(tmp_path: Path) -> None:
    old, new, path = authority(tmp_path / "old"), authority(tmp_path / "new"), tmp_path / "crl.pem"
    certificates = [issue(old, "a"), issue(new, "b")]
    assert take_back(path, old, certificates[0]) == [read_certificates(certificates[0])[0].serial_number]
    assert len(take_back(path, new, certificates[1])) == 1
    assert take_back(path, old, "0A:0b", certificates[0])[1:] == [0x0A0B]
    trusted = [read_certificates(one.certificate)[0] for one in (old, new)]
    found = read_revoked(path, trusted)
    assert len(found) == 3
    assert {id_of(read_certificates(one)[0]) for one in certificates} < found
    # The guide's last step of replacing an authority: the list of the old one must not keep servers from starting.
    assert read_revoked(path, trusted[1:]) == {id_of(read_certificates(certificates[1])[0])}


def test_a_list_in_the_name_of_an_authority_counts_only_with_its_signature(tmp_path: Path) -> None:
    ca, path = authority(tmp_path / "ca"), tmp_path / "crl.pem"
    take_back(path, ca, "1")
    trusted = read_certificates(ca.certificate)
    name, key = trusted[0].subject, ec.generate_private_key(ec.SECP256R1())
    forged = x509.CertificateRevocationListBuilder().issuer_name(name).last_update(NOW).next_update(NOW)
    path.write_bytes(forged.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))
    with pytest.raises(CertificateError, match="its authority didn't sign"):
        read_revoked(path, trusted)


def test_a_certificate_that_cannot_be_revoked_is_told_and_changes_nothing(tmp_path: Path) -> None:
    ca, other, path = authority(tmp_path / "ca"), authority(tmp_path / "other"), tmp_path / "crl.pem"
    take_back(path, ca, "1")
    before = path.read_bytes()
    for given, expected in (
        (issue(other, "a"), "isn't signed by this authority"),
        (ca.certificate, "isn't signed by this authority"),
        (tmp_path / "none.pem", "can't read .*none.pem: No such file"),
        (ca.key, "holds no certificate in PEM"),
    ):
        with pytest.raises(CertificateError, match=expected):
            take_back(path, ca, "2", given)
    assert path.read_bytes() == before


def test_a_forged_list_is_not_signed_with_the_next_revocation(tmp_path: Path) -> None:
    ca, path = authority(tmp_path / "ca"), tmp_path / "crl.pem"
    empty = x509.CertificateRevocationListBuilder(read_certificates(ca.certificate)[0].subject, NOW, NOW)
    forged = empty.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    path.write_bytes(forged.public_bytes(serialization.Encoding.PEM))
    with pytest.raises(CertificateError, match="didn't sign"):
        take_back(path, ca, "1")


def test_an_intermediate_authority_is_not_listed_as_nobody_would_refuse_its_certificates(tmp_path: Path) -> None:
    ca, path, file = authority(tmp_path / "ca"), tmp_path / "crl.pem", tmp_path / "intermediate.pem"
    root, key = read_authority(ca.certificate, ca.key, NOW)
    own = ec.generate_private_key(ec.SECP256R1()).public_key()
    builder = x509.CertificateBuilder(
        root.subject, x509.Name([]), own, 7, NOW.replace(tzinfo=None), NOW.replace(tzinfo=None)
    )
    signed = builder.add_extension(x509.BasicConstraints(True, None), critical=True).sign(key, hashes.SHA256())
    file.write_bytes(signed.public_bytes(serialization.Encoding.PEM))
    with pytest.raises(CertificateError, match=r"is an authority.* serial number: 0?7$"):
        take_back(path, ca, file)

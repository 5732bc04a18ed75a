"""The certificate authority of a cluster, and the certificates that it issues to etcd's members and to hacore.

    authority = CertificateAuthority.create(now)
    member = authority.issue(["alpha", "10.0.0.1"], now)     # for the etcd member on alpha
    client = authority.issue([], now)                        # for hacore there

An authority can be replaced without an interruption. The new one is also signed by the old one, and that certificate is
sent along with each that it issues. So nodes that trust only the old authority accept new certificates, and nodes that
already trust both accept old ones.

Certificates have no common name: etcd would take it for a user's name, and its JSON gateway then refuses all requests.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

AUTHORITY_LIFETIME = timedelta(days=3650)
LIFETIME = timedelta(days=730)
CLOCK_TOLERANCE = timedelta(days=1)
"""How far a node's clock may be behind when it gets a new certificate."""


class KeyPair(NamedTuple):
    """A certificate, followed by those that connect it to older authorities, and its private key, in PEM."""

    certificate: bytes
    key: bytes


@dataclass(frozen=True)
class CertificateAuthority:
    """An authority: its private key and its own certificate. While it replaces another one, also that one's
    certificate, and its own as signed by that one."""

    key: ec.EllipticCurvePrivateKey
    certificate: x509.Certificate
    old: x509.Certificate | None = None
    signed_by_old: x509.Certificate | None = None

    @classmethod
    def create(cls, now: datetime) -> CertificateAuthority:
        """Create an authority with a new key."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = _name(f"hacore authority {now:%Y-%m-%d %H:%M:%S}")
        certificate = _authority_certificate(key, name, now, now + AUTHORITY_LIFETIME).issuer_name(name)
        return cls(key, _sign(certificate, key))

    @classmethod
    def from_pem(cls, text: bytes) -> CertificateAuthority:
        """Load an authority that :meth:`to_pem` has stored. Raises ValueError."""
        key = load_pem_private_key(text, None)
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise ValueError("its key is not for an elliptic curve")
        return cls(key, *x509.load_pem_x509_certificates(text))

    def to_pem(self) -> bytes:
        """Return the authority with its private key."""
        return _key_to_pem(self.key) + _to_pem([self.certificate, self.old, self.signed_by_old])

    def replace(self, now: datetime) -> CertificateAuthority:
        """Return a new authority that nodes accept even if they trust only this one."""
        new = self.create(now)
        until = min(new.certificate.not_valid_after_utc, self.certificate.not_valid_after_utc)
        bridge = _authority_certificate(new.key, new.certificate.subject, now, until)
        signed = _sign(bridge.issuer_name(self.certificate.subject), self.key)
        return replace(new, old=self.certificate, signed_by_old=signed)

    def without_old(self) -> CertificateAuthority:
        """Return this authority without the one that it replaces."""
        return replace(self, old=None, signed_by_old=None)

    def trusted(self) -> bytes:
        """Return the certificates that nodes must trust, in PEM."""
        return _to_pem([self.certificate, self.old])

    def expiry(self, now: datetime) -> datetime:
        """Return until when a certificate is valid that is issued now."""
        return min(now + LIFETIME, self.certificate.not_valid_after_utc)

    def issue(self, names: Sequence[str], now: datetime) -> KeyPair:
        """Issue a certificate for a server with these names and IP addresses, or without any for a client.

        A server's is also valid for a client: etcd's members are clients of each other and of themselves.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        usages = [ExtendedKeyUsageOID.CLIENT_AUTH, *([ExtendedKeyUsageOID.SERVER_AUTH] if names else [])]
        builder = _builder(key, _name(), now, self.expiry(now)).issuer_name(self.certificate.subject)
        builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        if names:
            builder = builder.add_extension(
                x509.SubjectAlternativeName([_alternative_name(name) for name in names]), critical=False
            )
        signed = _sign(builder, self.key)
        return KeyPair(_to_pem([signed, self.signed_by_old]), _key_to_pem(key))


def read_names(certificate: bytes) -> list[str]:
    """Return the names and IP addresses for which a certificate was issued."""
    extension = x509.load_pem_x509_certificate(certificate).extensions.get_extension_for_class(
        x509.SubjectAlternativeName
    )
    return [str(name.value) for name in extension.value]


def _name(common_name: str = "") -> x509.Name:
    parts = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, "hacore")]
    return x509.Name([*parts, *([x509.NameAttribute(NameOID.COMMON_NAME, common_name)] if common_name else [])])


def _alternative_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def _builder(
    key: ec.EllipticCurvePrivateKey, subject: x509.Name, now: datetime, until: datetime
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_TOLERANCE)
        .not_valid_after(until)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _authority_certificate(
    key: ec.EllipticCurvePrivateKey, subject: x509.Name, now: datetime, until: datetime
) -> x509.CertificateBuilder:
    usage = dict.fromkeys(
        ("digital_signature", "content_commitment", "key_encipherment", "data_encipherment", "key_agreement"), False
    ) | {"key_cert_sign": True, "crl_sign": True, "encipher_only": False, "decipher_only": False}
    return (
        _builder(key, subject, now, until)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.KeyUsage(**usage), critical=True)
    )


def _sign(builder: x509.CertificateBuilder, key: ec.EllipticCurvePrivateKey) -> x509.Certificate:
    identifier = x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key())
    return builder.add_extension(identifier, critical=False).sign(key, hashes.SHA256())


def _to_pem(certificates: Iterable[x509.Certificate | None]) -> bytes:
    return b"".join(certificate.public_bytes(Encoding.PEM) for certificate in certificates if certificate)


def _key_to_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())

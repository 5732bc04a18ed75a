"""A cluster's certificate authority, and the certificates and passwords for etcd and hacore, as one archive per node.

    authority = CertificateAuthority.create(now)
    server = authority.issue(["alpha", "10.0.0.1"], now)     # for the etcd member on alpha
    client = authority.issue([], now)                        # for hacore there

An authority can be replaced without an interruption. The new one is also signed by the old one, and that certificate is
sent along with each that it issues. So nodes that trust only the old authority accept new certificates, and nodes that
already trust both accept old ones.

Certificates have no common name: etcd would take it for a user's name, and its JSON gateway then refuses all requests.
"""

from __future__ import annotations

import fcntl
import io
import ipaddress
import os
import pwd
import secrets
import tarfile
from collections.abc import Collection, Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Literal, TypeAlias

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from msgspec import Struct
from msgspec.structs import replace

from hacore.core.errors import InvalidInputError, NotFoundError, RefusedError
from hacore.core.membership.etcd_member import ETCD_DIRECTORY, ETCD_MEMBER_NAME
from hacore.linux.clock import time_of_day_s
from hacore.linux.file_access import make_private_directory, open_lock_file, replace_file, replace_private
from hacore.node.config.machine import has_authority

AUTHORITY_LIFETIME = timedelta(days=3650)
LIFETIME = timedelta(days=730)
CLOCK_TOLERANCE = timedelta(days=1)
"""How far a node's clock may be behind when it gets a new certificate."""

_ORGANIZATION = x509.NameAttribute(NameOID.ORGANIZATION_NAME, "hacore")
_OTHER_USAGES = (
    "digital_signature",
    "content_commitment",
    "key_encipherment",
    "data_encipherment",
    "key_agreement",
    "encipher_only",
    "decipher_only",
)
_AUTHORITY_EXTENSIONS = (
    x509.BasicConstraints(ca=True, path_length=None),
    x509.KeyUsage(key_cert_sign=True, crl_sign=True, **dict.fromkeys(_OTHER_USAGES, False)),
)


class KeyPair(Struct, frozen=True):
    """A certificate, followed by those that connect it to older authorities, and its private key, in PEM."""

    certificate: bytes
    key: bytes


class CertificateAuthority(Struct, frozen=True):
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
        common_name = x509.NameAttribute(NameOID.COMMON_NAME, f"hacore authority {now:%Y-%m-%d %H:%M:%S}")
        name = x509.Name([_ORGANIZATION, common_name])
        return cls(key, _certify(key, name, (key, name), now, now + AUTHORITY_LIFETIME, *_AUTHORITY_EXTENSIONS))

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
        """Return a new authority that nodes accept even if they trust only this one, unless this one has expired."""
        new = self.create(now)
        if self.has_expired(now):
            return replace(new, old=self.certificate)
        until = min(new.certificate.not_valid_after_utc, self.certificate.not_valid_after_utc)
        bridge = _certify(
            new.key, new.certificate.subject, (self.key, self.certificate.subject), now, until, *_AUTHORITY_EXTENSIONS
        )
        return replace(new, old=self.certificate, signed_by_old=bridge)

    def has_expired(self, now: datetime) -> bool:
        return self.certificate.not_valid_after_utc <= now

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
        usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
        extensions: list[x509.ExtensionType] = [x509.BasicConstraints(ca=False, path_length=None)]
        if names:
            usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
            extensions.append(x509.SubjectAlternativeName(map(_alternative_name, names)))
        extensions.append(x509.ExtendedKeyUsage(usages))
        # The subject has no common name, because the JSON gateway of etcd 3.4.23, with users enabled, refuses a client
        # certificate that has one.
        subject, issuer = x509.Name([_ORGANIZATION]), (self.key, self.certificate.subject)
        signed = _certify(key, subject, issuer, now, self.expiry(now), *extensions)
        return KeyPair(_to_pem([signed, self.signed_by_old]), _key_to_pem(key))


def _alternative_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def _certify(
    key: ec.EllipticCurvePrivateKey,
    subject: x509.Name,
    issuer: tuple[ec.EllipticCurvePrivateKey, x509.Name],
    now: datetime,
    until: datetime,
    *extensions: x509.ExtensionType,
) -> x509.Certificate:
    """Return the certificate of a key, signed with the key and the name of ``issuer``."""
    issuer_key, issuer_name = issuer
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer_name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_TOLERANCE)
        .not_valid_after(until)
    )
    for extension in (
        x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
        x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()),
        *extensions,
    ):
        builder = builder.add_extension(
            extension, critical=isinstance(extension, x509.BasicConstraints | x509.KeyUsage)
        )
    return builder.sign(issuer_key, hashes.SHA256())


def _to_pem(certificates: Iterable[x509.Certificate | None]) -> bytes:
    return b"".join(certificate.public_bytes(Encoding.PEM) for certificate in certificates if certificate)


def _key_to_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


Rotation: TypeAlias = Literal["certificates", "new-authority", "drop-old-authority"]

ETCD_HOME = Path(ETCD_DIRECTORY)
"""The files in this directory belong to the user etcd, and all others to root."""
PASSWORDS = ("password", "metrics-password")
"""The files with the passwords of etcd's users hacore and hacore-metrics; each node has them."""
AUTHORITY_FILES = ("root-password", "authority.pem")
"""In this order, so that a machine which has the authority has both."""
ALL_PASSWORDS = (*PASSWORDS, "authority/root-password")
NODE_FILES = (*ALL_PASSWORDS, "ca.pem", "client.pem", "client.key", "authority/authority.pem")
ETCD_MEMBER_FILES = ("ca.pem", "member.pem", "member.key")
"""The files of an etcd member. A witness gets no others."""


class Credentials(Struct, frozen=True):
    """The archives that were written: NODE.tar in the directory ``home``, which also holds the authority's key."""

    home: Path
    names: Mapping[str, Sequence[str]]
    """By node: the names and addresses for which its certificate is valid."""
    authority_expiry: datetime
    certificate_expiry: datetime

    def read_archive(self, node: str) -> bytes:
        return (self.home / f"{node}.tar").read_bytes()


def create_credentials(
    directory: Path,
    addresses: Mapping[str, Sequence[str]],
    *,
    with_authority: bool = False,
    witnesses: Collection[str] = (),
) -> Credentials:
    """Write the archives of the nodes whose addresses are given. An existing authority and passwords are kept.

    ``with_authority`` adds the authority and root's password. Raises InvalidInputError if the authority is damaged.
    """
    names = {node: [node, *addresses[node]] for node in addresses}
    return _write_archives(directory.absolute() / "authority", names, None, witnesses, with_authority=with_authority)


def rotate_credentials(
    directory: Path, rotation: Rotation, machines: Mapping[str, Sequence[str]] = {}, witnesses: Collection[str] = ()
) -> Credentials:
    """Renew the certificates of ``machines``, for these and their earlier addresses; by default those in all archives.

    Raises NotFoundError, RefusedError and InvalidInputError.
    """
    home = directory.absolute() / "authority"
    if not machines:
        archives = {path.stem: path.read_bytes() for path in sorted(home.glob("*.tar"))}
        machines = {name: [] for name in archives}
        witnesses = [name for name in archives if is_complete_archive(archives[name], for_witness=True)]
    if not machines or not has_authority(directory):
        raise NotFoundError(
            f"no certificates were made in {home}; run this on a machine that has the certificate authority, "
            "or only for a new cluster, run `hacore cluster certificates --node NAME=ADDRESS`"
        )
    names = {name: [*dict.fromkeys([name, *read_addresses(directory, name), *machines[name]])] for name in machines}
    return _write_archives(home, names, rotation, witnesses, with_authority=is_authority_shared(directory))


def is_authority_shared(directory: Path) -> bool:
    """Whether machines get the authority with their archives, as in a cluster whose etcd hacore has set up."""
    archives = (path.read_bytes() for path in directory.glob("authority/*.tar"))
    return any(("root", "authority.pem") in _unpack(archive) for archive in archives)


def extract_root_password(archive: bytes) -> str:
    """Return the password of etcd's user root from an archive that has the authority."""
    return _unpack(archive)["root", "root-password"].decode().rstrip("\n")


def read_addresses(directory: Path, node: str) -> list[str]:
    """Return the addresses for which the authority has last issued the certificate of a node."""
    path = directory / "authority" / f"{node}.tar"
    if not path.exists():
        return []
    certificate = x509.load_pem_x509_certificate(_unpack(path.read_bytes())["etcd", "member.pem"])
    _, *names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return [str(name.value) for name in names if name.value != ETCD_MEMBER_NAME]


def install_archive(directory: Path, archive: bytes, *, with_etcd: bool) -> None:
    """Install a node's archive on this machine, ``with_etcd`` also the files of its etcd member. Raises OSError."""
    for (owner, name), content in _unpack(archive).items():
        if name not in AUTHORITY_FILES and (with_etcd or owner != "etcd"):
            place, user = ETCD_HOME if owner == "etcd" else directory, pwd.getpwnam(owner)
            if not place.exists():
                place.mkdir()
                place.chmod(0o755)  # whatever the umask is
            replace_file(place / name, content, 0o600, (user.pw_uid, user.pw_gid))


def install_authority(directory: Path, node: str, archive: bytes) -> None:
    """Install the authority in a node's archive, and keep the archive, from which renewals take the addresses."""
    home = directory / "authority"
    make_private_directory(home)
    replace_private(home / f"{node}.tar", archive)
    for name in AUTHORITY_FILES:
        replace_private(home / name, _unpack(archive)["root", name])


def pack_installed(directory: Path) -> bytes:
    """Return an archive of the files that this machine and its etcd member use. Raises OSError."""
    paths = [*(directory.absolute() / name for name in NODE_FILES), *(ETCD_HOME / name for name in ETCD_MEMBER_FILES)]
    return _pack({path: path.read_bytes() for path in paths})


def pack_passwords(directory: Path, *, are_new: bool) -> bytes:
    """Return an archive with the passwords of all three users of etcd: new ones, or those of this machine."""
    paths = (directory.absolute() / name for name in ALL_PASSWORDS)
    return _pack({path: _make_password() if are_new else path.read_bytes() for path in paths})


def is_complete_archive(archive: bytes, *, for_witness: bool) -> bool:
    """Whether the archive has the files of a node with the authority, or those of a witness, and no others."""
    wanted = {("etcd", name) for name in ETCD_MEMBER_FILES}
    if not for_witness:
        wanted |= {("root", Path(name).name) for name in NODE_FILES}
    try:
        files = _unpack(archive)
    except (tarfile.TarError, ValueError, KeyError):
        return False
    return files.keys() == wanted and all(map(bytes.isascii, files.values()))


def is_same_cluster(directory: Path, archive: bytes) -> bool:
    """Whether a node's archive has this machine's password or authority. A witness has only the latter."""
    files, installed = _unpack(archive), (directory / "password", ETCD_HOME / "ca.pem")
    return any(path.exists() and path.read_bytes() == files["root", path.name] for path in installed)


def _write_archives(
    home: Path,
    names: Mapping[str, Sequence[str]],
    rotation: Rotation | None,
    witnesses: Collection[str],
    *,
    with_authority: bool,
) -> Credentials:
    make_private_directory(home)
    now, directory = datetime.now(UTC), home.parent
    with os.fdopen(open_lock_file(home / "lock")) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # several machines may join at once
        authority = _prepare_authority(home / "authority.pem", rotation, now)
        common: list[Path] = []
        if not rotation:
            common += (directory / name for name in PASSWORDS)
            for path in (*common, home / "root-password"):
                if not path.exists():
                    replace_private(path, _make_password())
        if with_authority:
            common += (home / name for name in AUTHORITY_FILES)
        for node in names:
            files = _issue_files(authority, ETCD_HOME / "member", [*names[node], ETCD_MEMBER_NAME], now)
            if node not in witnesses:
                files |= _issue_files(authority, directory / "client", [], now)
                files |= {path: path.read_bytes() for path in common}
            replace_private(home / f"{node}.tar", _pack(files))
    return Credentials(home, names, authority.certificate.not_valid_after_utc, authority.expiry(now))


def _prepare_authority(path: Path, rotation: Rotation | None, now: datetime) -> CertificateAuthority:
    """Load or create the authority in this file, rotate it, and store it if it has changed."""
    try:
        authority = (
            CertificateAuthority.from_pem(path.read_bytes()) if path.exists() else CertificateAuthority.create(now)
        )
    except (ValueError, TypeError) as problem:
        advice = "copy it from another node, or restore it from a backup"
        raise InvalidInputError(f"{path} has no certificate authority ({problem}); {advice}") from None
    if rotation == "drop-old-authority":
        authority = replace(authority, old=None, signed_by_old=None)
    elif rotation == "new-authority":
        if authority.old:
            raise RefusedError(
                "the authority is already being replaced; "
                "first run `hacore cluster certificates --rotate drop-old-authority`"
            )
        authority = authority.replace(now)
    if authority.has_expired(now):
        raise RefusedError(
            f"the certificate authority has expired on {authority.certificate.not_valid_after_utc:%Y-%m-%d}; "
            "if this machine's clock is right, run `hacore cluster certificates --rotate new-authority`"
        )
    if rotation or not path.exists():
        replace_private(path, authority.to_pem())
    return authority


def _make_password() -> bytes:
    return f"{secrets.token_urlsafe(24)}\n".encode()


def _issue_files(authority: CertificateAuthority, stem: Path, names: Sequence[str], now: datetime) -> dict[Path, bytes]:
    """Return a new certificate as STEM.pem, its key as STEM.key, and the trusted authorities beside them."""
    pair = authority.issue(names, now)
    return {
        stem.with_name("ca.pem"): authority.trusted(),
        stem.with_suffix(".pem"): pair.certificate,
        stem.with_suffix(".key"): pair.key,
    }


def _pack(files: Mapping[Path, bytes]) -> bytes:
    """Return a tar archive to be unpacked in the root directory."""
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        for path, content in files.items():
            entry = tarfile.TarInfo(str(path.relative_to("/")))
            entry.size, entry.mode, entry.mtime = len(content), 0o600, int(time_of_day_s())
            entry.uname = entry.gname = "etcd" if path.parent == ETCD_HOME else "root"
            archive.addfile(entry, io.BytesIO(content))
    return output.getvalue()


def _unpack(archive: bytes) -> dict[tuple[str, str], bytes]:
    """Return the content of each file, by its owner and its name. Paths are dropped, because they may be forged."""
    with tarfile.open(fileobj=io.BytesIO(archive), mode="r:") as files:
        return {(it.uname, Path(it.name).name): file.read() for it in files if (file := files.extractfile(it))}

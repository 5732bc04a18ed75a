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
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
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
from hacore.linux.file_access import make_private_directory, open_lock_file, replace_file, replace_private
from hacore.node.config.machine import has_authority

AUTHORITY_LIFETIME = timedelta(days=3650)
LIFETIME = timedelta(days=730)
CLOCK_TOLERANCE = timedelta(days=1)
"""How far a node's clock may be behind when it gets a new certificate."""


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
        # The subject has no common name, because the JSON gateway of etcd 3.4.23, with users enabled, refuses a client
        # certificate that has one.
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


Rotation: TypeAlias = Literal["certificates", "new-authority", "drop-old-authority"]

PASSWORDS = ("password", "metrics-password")
"""The files with the passwords of etcd's users hacore and hacore-metrics; each node has them."""
AUTHORITY_FILES = ("root-password", "authority.pem")
"""In this order, so that a machine which has the authority has both."""
ALL_PASSWORDS = (*PASSWORDS, "authority/root-password")
NODE_FILES = (*ALL_PASSWORDS, "ca.pem", "client.pem", "client.key", "authority/authority.pem")
MEMBER_FILES = ("ca.pem", "member.pem", "member.key")
"""The files of an etcd member. A witness gets no others."""


class ArchivedFile(Struct, frozen=True):
    """A file of an archive, with the user that owns it on the node."""

    path: Path
    content: bytes
    owner: str = "root"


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
            f"no certificates were made in {home}; run `hacore cluster certificates --node NAME=ADDRESS`"
        )
    names = {name: [*dict.fromkeys([name, *read_addresses(directory, name), *machines[name]])] for name in machines}
    return _write_archives(home, names, rotation, witnesses, with_authority=is_authority_shared(directory))


def is_authority_shared(directory: Path) -> bool:
    """Whether machines get the authority with their archives, as in a cluster whose etcd hacore has set up."""
    archives = (path.read_bytes() for path in directory.glob("authority/*.tar"))
    return any(entry.name.endswith("/authority.pem") for archive in archives for entry, _ in _unpack(archive))


def extract_root_password(archive: bytes) -> str:
    """Return the password of etcd's user root from an archive that has the authority."""
    (password,) = (content for entry, content in _unpack(archive) if entry.name.endswith("/root-password"))
    return password.decode().rstrip("\n")


def read_addresses(directory: Path, node: str) -> list[str]:
    """Return the addresses for which the authority has last issued the certificate of a node."""
    path = directory / "authority" / f"{node}.tar"
    return _names_in_archive(path)[1:] if path.exists() else []


def install_archive(directory: Path, archive: bytes, *, with_etcd: bool) -> None:
    """Install a node's archive on this machine, ``with_etcd`` also the files of its etcd member. Raises OSError."""
    for entry, content in _unpack(archive):
        is_for_etcd = entry.uname == "etcd"
        if Path(entry.name).name not in AUTHORITY_FILES and (with_etcd or not is_for_etcd):
            place, user = Path(ETCD_DIRECTORY) if is_for_etcd else directory, pwd.getpwnam(entry.uname)
            if not place.exists():
                place.mkdir()
                place.chmod(0o755)  # whatever the umask is
            replace_file(place / Path(entry.name).name, content, 0o600, (user.pw_uid, user.pw_gid))


def install_authority(directory: Path, node: str, archive: bytes) -> None:
    """Install the authority in a node's archive, and keep the archive, from which renewals take the addresses."""
    home = directory / "authority"
    make_private_directory(home)
    replace_private(home / f"{node}.tar", archive)
    for entry, content in _unpack(archive):
        if (name := Path(entry.name).name) in AUTHORITY_FILES:
            replace_private(home / name, content)


def pack_installed(directory: Path) -> bytes:
    """Return an archive of the files that this machine and its etcd member use. Raises OSError."""
    owners = {directory.absolute() / name: "root" for name in NODE_FILES}
    owners |= {Path(ETCD_DIRECTORY, name): "etcd" for name in MEMBER_FILES}
    return _pack([ArchivedFile(path, path.read_bytes(), owner) for path, owner in owners.items()], datetime.now(UTC))


def pack_passwords(directory: Path, *, are_new: bool) -> bytes:
    """Return an archive with the passwords of all three users of etcd: new ones, or those of this machine."""
    paths = (directory.absolute() / name for name in ALL_PASSWORDS)
    files = [ArchivedFile(path, _make_password() if are_new else path.read_bytes()) for path in paths]
    return _pack(files, datetime.now(UTC))


def is_complete_archive(archive: bytes, *, for_witness: bool) -> bool:
    """Whether the archive has the files of a node with the authority, or those of a witness, and no others."""
    wanted = [("etcd", name) for name in MEMBER_FILES]
    if not for_witness:
        wanted += [("root", Path(name).name) for name in NODE_FILES]
    try:
        found = [(entry.uname, Path(entry.name).name) for entry, content in _unpack(archive) if content.isascii()]
    except (tarfile.TarError, ValueError, KeyError):
        return False
    return sorted(found) == sorted(wanted)


def is_same_cluster(directory: Path, archive: bytes) -> bool:
    """Whether the archive has this machine's password or authority. A witness has only the latter."""
    contents = {Path(entry.name).name: content for entry, content in _unpack(archive)}
    installed = directory / "password", Path(ETCD_DIRECTORY, "ca.pem")
    return any(path.exists() and path.read_bytes() == contents[path.name] for path in installed)


def _write_archives(
    home: Path,
    names: Mapping[str, Sequence[str]],
    rotation: Rotation | None,
    witnesses: Collection[str],
    *,
    with_authority: bool,
) -> Credentials:
    make_private_directory(home)
    now, path = datetime.now(UTC), home / "authority.pem"
    with os.fdopen(open_lock_file(home / "lock")) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # several machines may join at once
        authority = _rotate(_load_authority(path, now), rotation, now)
        if rotation or not path.exists():
            replace_private(path, authority.to_pem())
        common = [] if rotation else list(_make_passwords(home.parent, home))
        if with_authority:
            common += [ArchivedFile(home / name, (home / name).read_bytes()) for name in AUTHORITY_FILES]
        for node in names:
            files = [*_certificate_files(home.parent, authority, names[node], now), *common]
            if node in witnesses:
                files = [file for file in files if file.owner == "etcd"]
            replace_private(home / f"{node}.tar", _pack(files, now))
    return Credentials(home, names, authority.certificate.not_valid_after_utc, authority.expiry(now))


def _load_authority(path: Path, now: datetime) -> CertificateAuthority:
    if not path.exists():
        return CertificateAuthority.create(now)
    try:
        return CertificateAuthority.from_pem(path.read_bytes())
    except (ValueError, TypeError) as problem:
        advice = "copy it from another node, or restore it from a backup"
        raise InvalidInputError(f"{path} has no certificate authority ({problem}); {advice}") from None


def _rotate(authority: CertificateAuthority, rotation: Rotation | None, now: datetime) -> CertificateAuthority:
    if rotation == "drop-old-authority":
        return authority.without_old()
    if rotation != "new-authority":
        return authority
    if authority.old:
        raise RefusedError(
            "the authority is already being replaced; "
            "first run `hacore cluster certificates --rotate drop-old-authority`"
        )
    return authority.replace(now)


def _make_password() -> bytes:
    return f"{secrets.token_urlsafe(24)}\n".encode()


def _make_passwords(directory: Path, home: Path) -> Iterator[ArchivedFile]:
    """Create the passwords that do not exist yet, and yield those that each node needs."""
    for path in (home / "root-password", *(directory / name for name in PASSWORDS)):
        if not path.exists():
            replace_private(path, _make_password())
        if path.parent == directory:
            yield ArchivedFile(path, path.read_bytes())


def _certificate_files(
    directory: Path, authority: CertificateAuthority, names: Sequence[str], now: datetime
) -> Iterator[ArchivedFile]:
    """Yield a node's certificates: that of its etcd member, and that of hacore there."""
    for place, name, pair, owner in (
        (Path(ETCD_DIRECTORY), "member", authority.issue([*names, ETCD_MEMBER_NAME], now), "etcd"),
        (directory, "client", authority.issue([], now), "root"),
    ):
        yield ArchivedFile(place / "ca.pem", authority.trusted(), owner)
        yield ArchivedFile(place / f"{name}.pem", pair.certificate, owner)
        yield ArchivedFile(place / f"{name}.key", pair.key, owner)


def _pack(files: Sequence[ArchivedFile], now: datetime) -> bytes:
    """Return a tar archive to be unpacked in the root directory."""
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        for file in files:
            entry = tarfile.TarInfo(str(file.path.relative_to("/")))
            entry.size, entry.mode, entry.mtime = len(file.content), 0o600, int(now.timestamp())
            entry.uname = entry.gname = file.owner
            archive.addfile(entry, io.BytesIO(file.content))
    return output.getvalue()


def _unpack(archive: bytes) -> Iterator[tuple[tarfile.TarInfo, bytes]]:
    with tarfile.open(fileobj=io.BytesIO(archive), mode="r:") as files:
        for entry in files:
            if file := files.extractfile(entry):
                yield entry, file.read()


def _names_in_archive(path: Path) -> list[str]:
    """Return the name and the addresses of the node for which the certificate in its archive was issued."""
    (certificate,) = (content for entry, content in _unpack(path.read_bytes()) if entry.name.endswith("/member.pem"))
    return [name for name in read_names(certificate) if name != ETCD_MEMBER_NAME]

"""``hacore init --tls``: certificates and passwords for etcd and hacore, as one archive per node."""

from __future__ import annotations

import io
import secrets
import tarfile
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import click

from hacore.cli.output import format_columns
from hacore.linux.file_access import make_private_directory, replace_private

if TYPE_CHECKING:
    from hacore.config.certificates import CertificateAuthority

ETCD_DIRECTORY = Path("/etc/etcd")
ROTATIONS = ("certificates", "new-authority", "drop-old-authority")
PASSWORDS = ("password", "metrics-password")
"""The files with the passwords of etcd's users hacore and hacore-metrics; each node has them."""


class ArchivedFile(NamedTuple):
    """A file of an archive, with the user that owns it on the node."""

    path: Path
    content: bytes
    owner: str = "root"


def create_credentials(directory: Path, nodes: Mapping[str, Sequence[str]], rotation: str | None) -> None:
    """Write the archives of ``nodes`` (their addresses by name), or those of all known nodes for a rotation."""
    home = directory.absolute() / "authority"
    archives = {path.stem: _names_in_archive(path) for path in sorted(home.glob("*.tar"))}
    if rotation and not archives:
        raise click.ClickException(f"no certificates were made in {home}; run `hacore init --tls --node NAME=ADDRESS`")
    make_private_directory(home)
    now = datetime.now(UTC)
    authority = _rotate(_load_authority(home / "authority.pem", now), rotation, now)
    replace_private(home / "authority.pem", authority.to_pem())
    passwords = [] if rotation else list(_make_passwords(directory.absolute(), home))
    targets = archives if rotation else {node: [node, *addresses] for node, addresses in nodes.items()}
    for node, names in targets.items():
        files = [*_certificate_files(directory.absolute(), authority, names, now), *passwords]
        replace_private(home / f"{node}.tar", _pack(files, now))
    _print_validity(home, authority, now)
    _print_installation(home, targets, rotation)


def _load_authority(path: Path, now: datetime) -> CertificateAuthority:
    from hacore.config.certificates import CertificateAuthority

    if not path.exists():
        return CertificateAuthority.create(now)
    try:
        return CertificateAuthority.from_pem(path.read_bytes())
    except (ValueError, TypeError) as problem:
        raise click.ClickException(
            f"{path} has no certificate authority ({problem}); restore it from a backup"
        ) from None


def _rotate(authority: CertificateAuthority, rotation: str | None, now: datetime) -> CertificateAuthority:
    if rotation == "drop-old-authority":
        return authority.without_old()
    if rotation != "new-authority":
        return authority
    if authority.old:
        raise click.ClickException(
            "the authority is already being replaced; first run `hacore init --tls --rotate drop-old-authority`"
        )
    return authority.replace(now)


def _make_passwords(directory: Path, home: Path) -> Iterator[ArchivedFile]:
    """Create the passwords that do not exist yet, and yield those that each node needs."""
    for path in (home / "root-password", *(directory / name for name in PASSWORDS)):
        if not path.exists():
            replace_private(path, f"{secrets.token_urlsafe(24)}\n".encode())
        if path.parent == directory:
            yield ArchivedFile(path, path.read_bytes())


def _certificate_files(
    directory: Path, authority: CertificateAuthority, names: Sequence[str], now: datetime
) -> Iterator[ArchivedFile]:
    """Yield a node's certificates: that of its etcd member, and that of hacore there."""
    for place, name, pair, owner in (
        (ETCD_DIRECTORY, "member", authority.issue(names, now), "etcd"),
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


def _names_in_archive(path: Path) -> list[str]:
    """Return the names and addresses for which the certificate in a node's archive was issued."""
    from hacore.config.certificates import read_names

    with tarfile.open(path) as archive:
        file = archive.extractfile(str((ETCD_DIRECTORY / "member.pem").relative_to("/")))
        assert file
        return read_names(file.read())


def _print_validity(home: Path, authority: CertificateAuthority, now: datetime) -> None:
    click.echo(f"authority: {home}, valid until {authority.certificate.not_valid_after_utc:%Y-%m-%d}")
    click.echo("  Keep this directory secret, and back it up.")
    click.echo(f"certificates: valid until {authority.expiry(now):%Y-%m-%d}")


def _print_installation(home: Path, nodes: Mapping[str, Sequence[str]], rotation: str | None) -> None:
    for line in format_columns([(f"{node}.tar", ", ".join(names)) for node, names in nodes.items()]):
        click.echo(f"  {line}")
    click.echo("install each archive on its node, as root:")
    for node in nodes:
        click.echo(f"  ssh root@{node} tar -xC / < {home / node}.tar")
    if rotation in {"new-authority", "drop-old-authority"}:
        click.echo("then restart etcd, on one node after the other, because it reads ca.pem only when it starts:")
        for node in nodes:
            click.echo(f"  ssh root@{node} 'systemctl restart etcd && hacore -C {home.parent} doctor'")
    elif not rotation:
        click.echo("then set up etcd: docs/deploy.md")

"""Definitions of libvirt's guests with disks on the network."""

from pathlib import Path

RBD = "<source protocol='rbd' name='pool/web'><host name='one'/><host name='two'/></source>"
NBD = "<source protocol='nbd' name='web'><host name='{}' {}/></source>"


def write_guest(directory: Path, name: str, disk: str) -> str:
    path = directory / f"{name}.xml"
    path.write_text(f"<domain><name>{name}</name><devices><disk>{disk}</disk></devices></domain>")
    return str(path)

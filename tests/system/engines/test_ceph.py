"""The rights of a guest's Ceph user, with the real libvirt and a real monitor."""

from collections.abc import Iterator

import pytest

from tests.support.needs import require
from tests.system.engines.guests import FILE, GUEST_MARKS
from tests.system.engines.lab import ENGINE_ROOT, EngineMachine

pytestmark = [
    pytest.mark.once,
    *GUEST_MARKS,
    require("Ceph in the root file system with the engines", is_met=(ENGINE_ROOT / "usr/bin/ceph-mon").exists()),
]

UUID = "0a81f5b2-8403-4b23-88d6-21ccc2f80d6f"
ADMIN = "ceph -c /root/ceph.conf -n mon. -k /root/keyring"
SET_UP = f"""
set -e
cd /root
printf '[global]\\nfsid = {UUID}\\nmon host = 127.0.0.1\\nmon data = /root/mon\\n' > ceph.conf
ceph-authtool --create-keyring keyring --gen-key -n mon. --cap mon 'allow *'
monmaptool --create --add a 127.0.0.1 --fsid {UUID} monmap
ceph-mon -c ceph.conf --mkfs -i a --monmap monmap --keyring keyring
systemd-run --unit monitor ceph-mon -c /root/ceph.conf -f -i a
{ADMIN} auth get-or-create-key client.libvirt | tr -d '\\n' > key
echo "<secret><uuid>{UUID}</uuid><usage type='ceph'><name>guests</name></usage></secret>" > secret.xml
virsh secret-define secret.xml
virsh secret-set-value {UUID} --file key
"""
HOST, CONFIG_FILE = "<host name='127.0.0.1' port='6789'/>", "<config file='/root/ceph.conf'/>"


@pytest.fixture(scope="module")
def ceph(machine: EngineMachine) -> Iterator[EngineMachine]:
    machine.run_ok(SET_UP)
    yield machine
    machine.run_ok(f"systemctl stop monitor; virsh secret-undefine {UUID}")


def check_recovery(machine: EngineMachine, monitors: str, user: str = "libvirt") -> str:
    auth = f"<auth username='{user}'><secret type='ceph' usage='guests'/></auth>"
    disk = f"<disk type='network'><source protocol='rbd' name='rbd/web'>{monitors}{auth}</source></disk>"
    machine.write(FILE, f"<domain><name>web</name><devices>{disk}</devices></domain>")
    return str(machine.open("libvirt:web", {"file": FILE})("check_recovery"))


@pytest.mark.parametrize("monitors", [HOST, CONFIG_FILE], ids=["host", "file"])
def test_user_needs_the_right_to_blocklist(ceph: EngineMachine, monitors: str) -> None:
    ceph.run_ok(f"{ADMIN} auth caps client.libvirt mon 'allow r' osd 'allow rwx'")
    assert "cannot write after a failover" in check_recovery(ceph, monitors)
    ceph.run_ok(f"{ADMIN} auth caps client.libvirt mon 'profile rbd' osd 'profile rbd'")
    assert check_recovery(ceph, monitors) == ""
    assert "listed 0 entries" in ceph.run_ok(f"{ADMIN} osd blocklist ls 2>&1")


@pytest.mark.parametrize(("monitors", "user"), [(HOST, "other"), (HOST.replace("6789", "1"), "libvirt")])
def test_check_without_an_answer_is_no_verdict(ceph: EngineMachine, monitors: str, user: str) -> None:
    warning = check_recovery(ceph, monitors, user)
    assert f"check with `ceph auth get client.{user}`" in warning
    assert "error connecting" in warning
    assert ceph.run_ok("cat /root/key") not in warning

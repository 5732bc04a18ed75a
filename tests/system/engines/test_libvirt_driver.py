"""The type ``libvirt`` on one machine with the real libvirt and QEMU."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from hacore.services.execution import wait_until
from hacore_lab.testing.driver_contract import DriverCall, DriverContract, ExampleService
from tests.support.clusters.systemd_cluster import MAX_WAIT_S
from tests.support.service_handle import ServiceHandle, fails
from tests.system.engines.guests import FILE, GUEST_MARKS, PORT, QEMU, Disk, write_guest
from tests.system.engines.lab import EngineMachine

pytestmark = GUEST_MARKS

SID, CONFIG = "libvirt:shop", {"file": FILE, "domain": "web"}
WAIT_FOR_BOOT = f"exec 3<> /dev/tcp/127.0.0.1/{PORT}; until echo >&3 && read -t 1 -N 1 <&3; do :; done"


@pytest.fixture(scope="module")
def disk(machine: EngineMachine) -> Iterator[Disk]:
    with ExitStack() as cleanup:
        yield Disk([machine], cleanup)


@pytest.fixture
def guest(machine: EngineMachine, disk: Disk) -> Iterator[ServiceHandle]:  # noqa: ARG001 - it needs its disk
    write_guest(machine)
    yield (service := machine.open(SID, CONFIG))
    service("kill")


def wait_for_status(machine: EngineMachine, text: str) -> None:
    assert wait_until(lambda: machine.has(f'grep "{text}" /run/libvirt/qemu/web.xml'), MAX_WAIT_S, 0.5)


class TestLibvirt(DriverContract):
    @pytest.fixture
    def service(self, machine: EngineMachine) -> ExampleService:
        return ExampleService(
            SID,
            CONFIG,
            lambda: machine.run(f"pgrep -f '{QEMU}'").stdout,
            lambda: machine.run_ok(f"while pkill -KILL -f '{QEMU}'; do :; done"),
        )

    @pytest.fixture
    def call(self, guest: ServiceHandle) -> DriverCall:
        return guest


def test_guest_that_is_still_booting_is_shut_down_cleanly(guest: ServiceHandle, disk: Disk) -> None:
    _, shutdowns = disk.read_counters()
    guest("start")
    guest("stop", MAX_WAIT_S)
    assert disk.read_counters()[1] == shutdowns + 1


def test_guest_is_monitored_and_stopped_without_libvirtd_and_file(machine: EngineMachine, guest: ServiceHandle) -> None:
    guest("start")
    machine.run_ok(f"rm {FILE}")
    with machine.change("pkill -STOP -x libvirtd", undo="pkill -CONT -x libvirtd"):
        assert guest("probe")
        assert guest("read_details").size == [1, 32 << 20]
        assert guest("check_containment").is_contained
        guest("stop", 1)
        assert not machine.has_process(QEMU)
        assert not guest("probe")
    with fails("No such file"):
        guest("start")


@pytest.mark.parametrize("name", ["web", "my_web-1.a", "long-" * 15 + "web"], ids=["plain", "punctuation", "long"])
def test_guest_is_found_without_its_pid_file(machine: EngineMachine, guest: ServiceHandle, name: str) -> None:
    named = guest.with_settings(domain=name)
    machine.run_ok(f"virsh destroy web || :; sed -i 's/>web</>{name}</; /<uuid>/d' {FILE}")
    named.start()
    machine.run_ok(f"rm /run/libvirt/qemu/{name}.pid")
    named("kill")
    assert not machine.is_running(name)


def test_loss_of_data_at_the_next_boot_is_reported(machine: EngineMachine, guest: ServiceHandle) -> None:
    guest("start")
    machine.run_ok(f"sed -i s/SHARED/OLD/ {FILE}")
    assert "writes to /dev/disk/by-id/SHARED" in guest("check_recovery")
    guest("kill")
    machine.run_ok(f"""sed -i "s#<devices>#&<tpm><backend type='emulator'/></tpm>#" {FILE}""")
    assert "loses its TPM" in guest("check_recovery")
    with fails("persistent_state='yes'"):
        guest("start")


def test_local_firmware_variables_are_reported(machine: EngineMachine, guest: ServiceHandle) -> None:
    machine.run_ok(f"sed -i \"s#<os>#<os firmware='efi'>#\" {FILE}")
    assert "UEFI variables in /var/lib/libvirt/qemu/nvram" in guest("check_recovery")


def test_volume_of_a_pool_is_data(machine: EngineMachine, guest: ServiceHandle) -> None:
    change = "s#'block'#'volume'#; s#dev='/dev/disk/by-id/SHARED'#pool='own' volume='web'#"
    machine.run_ok("mkdir -p /srv/own; touch /srv/own/web; virsh pool-create-as own dir --target /srv/own || :")
    machine.run_ok(f'sed -i "{change}" {FILE}')
    assert guest("list_data_places") == ["/srv/own/web"]


def test_imitation_is_no_guest(machine: EngineMachine, guest: ServiceHandle) -> None:
    machine.run_ok("systemd-run --unit imitation sh -c 'sleep 1000; :' -name guest=web,debug-threads=on")
    assert not guest("probe")
    machine.run_ok("systemctl stop imitation")


def test_start_that_libvirtd_finishes_too_late_never_runs(machine: EngineMachine, guest: ServiceHandle) -> None:
    hook = "/etc/libvirt/hooks/qemu"
    machine.write(
        hook, "#!/bin/sh\n[ $2 != prepare ] || { touch /run/accepted; until [ -e /run/go ]; do sleep 1; done; }"
    )
    machine.run_ok(f"chmod +x {hook}; systemctl restart libvirtd; virsh list")
    with fails("create .* aborted"):
        guest("start_and_abort", "/run/accepted")
    guest("stop", None)
    machine.run_ok("touch /run/go")
    wait_for_status(machine, "state='paused' reason='user'")
    assert guest("probe_copy")
    assert guest("find_lock", ()) is None
    with fails("start or migration was interrupted"):
        guest("probe")


def test_reboot_and_pause_are_no_failures(machine: EngineMachine, guest: ServiceHandle) -> None:
    guest("start")
    pids = guest("list_main_pids")
    machine.run_ok(f"{WAIT_FOR_BOOT}; virsh reboot web")
    assert not wait_until(lambda: not guest("probe"), 3, 0)
    machine.run_ok(f"{WAIT_FOR_BOOT}; virsh suspend web")
    assert guest("probe")
    assert guest("find_lock", ()).advice == "run `virsh resume web` there"
    machine.run_ok("virsh resume web")
    assert guest("find_lock", ()) is None
    assert guest("list_main_pids") == pids


def test_guest_that_is_paused_by_its_disk_is_broken(machine: EngineMachine, guest: ServiceHandle) -> None:
    machine.run_ok(f"""
        mkdir /srv/small; mount -t tmpfs -o size=8k tmpfs /srv/small
        qemu_image=/srv/small/web.img; head -c 512 /dev/disk/by-id/SHARED > $qemu_image
        sed -i "s#'block'#'file'#; s#dev='/dev/disk/by-id/SHARED'#file='$qemu_image'#; s#cache='none'##" {FILE}
        truncate -s 1M $qemu_image
    """)
    assert guest("list_data_places") == ["/srv/small/web.img"]
    guest("start")
    machine.run_ok(f"{WAIT_FOR_BOOT}; cat /dev/zero > /srv/small/rest || fallocate -p -l 4k /srv/small/web.img")
    machine.run_ok(f"cat /dev/zero >> /srv/small/rest || echo > /dev/tcp/127.0.0.1/{PORT}")
    wait_for_status(machine, "reason='ioerror'")
    assert guest("find_lock", ()) is None
    with fails("ioerror"):
        guest("probe")


def test_defined_guest_is_refused_until_the_advice_is_followed(machine: EngineMachine, guest: ServiceHandle) -> None:
    machine.run_ok(f"virsh define {FILE}; virsh autostart web")
    with fails("virsh undefine --keep-nvram --keep-tpm web"):
        guest("start")
    machine.run_ok("virsh start web; virsh undefine --keep-nvram --keep-tpm web")
    assert not guest("check_starters").found
    assert guest("probe")


def test_file_is_checked_before_a_start(machine: EngineMachine, guest: ServiceHandle) -> None:
    assert guest("check_recovery") == ""
    machine.run_ok(f"sed -i \"s/'none'/'unsafe'/; s/MiB/GB/; s/vcpu>1/vcpu>4/\" {FILE}")
    assert "loses data" in guest("check_recovery")
    assert guest("read_details").size == [4, 32 * 10**9]
    with fails("use --set domain=web"):
        machine.open(SID, {"file": FILE}).start()
    assert not machine.has_process(QEMU)


def test_guest_is_no_side_effect_of_another_service(machine: EngineMachine, guest: ServiceHandle) -> None:
    other = machine.open("proc:other", {"command": "exec sleep 1000"}).start()
    guest("start")
    assert not other.find_escape()
    other("kill")
    assert str(guest("read_details").control_group).endswith("web.scope")
    assert machine.has(f"grep 'starting up' {guest('read_details').output}")


@pytest.mark.parametrize(("key", "private"), [("uuid", "no"), ("usage", "yes")])
def test_secret_needs_a_definition_and_a_value(
    machine: EngineMachine, guest: ServiceHandle, key: str, private: str
) -> None:
    names = {"uuid": "0a81f5b2-8403-4b23-88d6-21ccc2f80d6f", "usage": "client.libvirt secret"}
    auth = f"<auth username='libvirt'><secret type='ceph' {key}='{names[key]}'/></auth>"
    machine.run_ok(f'sed -i "s|</disk>|{auth}&|" {FILE}')
    usage = f"<usage type='ceph'><name>{names['usage']}</name></usage>"
    machine.write("/root/secret.xml", f"<secret private='{private}'><uuid>{names['uuid']}</uuid>{usage}</secret>")
    steps = ["secret-define /root/secret.xml"]
    if private == "no":  # libvirt does not show whether a private secret has a value
        steps.append(f"secret-set-value {names['uuid']} YWJj")
    for step in steps:
        with fails(f"lacks the secret {names[key]}"):
            guest("check_prerequisites")
        machine.run_ok(f"virsh {step}")
    guest("check_prerequisites")
    machine.run_ok(f"virsh secret-undefine {names['uuid']}")

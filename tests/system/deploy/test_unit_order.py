"""The order in which a real systemd stops hacore.service and the units of a Proxmox VE host."""

from contextlib import closing

from tests.support.systemd_machine import ROOT, UNITS, SystemdMachine, needs_systemd
from tests.support.watchdog_machine import wait_until

SERVICES = ("corosync", "pve-cluster", "pve-guests", "pvedaemon", "pveproxy", "qmeventd", "lxc", "ssh")
NEEDED_UNITS = ("pve-storage.target", *SERVICES)
ENDLESS_STOP = "[Service]\nType=simple\nExecStart=\nExecStart=sleep infinity\nExecStop=sleep infinity\n"


@needs_systemd
def test_units_of_proxmox_wait_until_hacore_has_stopped() -> None:
    with closing(SystemdMachine()) as machine:

        def read_state(unit: str) -> str:
            return machine.run("systemctl", "is-active", unit, check=False).stdout.strip()

        machine.wait_until_up()
        for name in (*SERVICES, "unrelated"):
            machine.write_unit(f"{name}.service", "ExecStart=sleep infinity")
        machine.write_file(f"{UNITS}/pve-storage.target", "[Unit]\n")
        unit = (ROOT / "packaging/systemd/hacore.service").read_text()
        machine.write_file(f"{UNITS}/hacore.service", unit + ENDLESS_STOP)
        machine.run("systemctl", "start", "hacore", "unrelated", *NEEDED_UNITS)
        machine.run("systemctl", "start", "--no-block", "shutdown.target")
        wait_until(lambda: read_state("unrelated") == "inactive")
        assert read_state("hacore") == "deactivating"
        assert [unit for unit in NEEDED_UNITS if read_state(unit) != "active"] == []
        assert machine.run("systemctl", "show", "hacore", "-P", "TimeoutStopUSec").stdout == "infinity\n"

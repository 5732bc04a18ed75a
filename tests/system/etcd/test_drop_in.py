"""The real drop-in of etcd's unit, under systemd: it renames the settings for each release, and limits the stop."""

import shlex
from collections.abc import Iterator
from contextlib import closing

import pytest

from hacore.core.membership.etcd_member import SETTINGS, SETTINGS_FILE, UNIT_SETTINGS
from tests.support.etcd.releases import PROGRAMS
from tests.support.needs import needs
from tests.support.systemd_machine import UNITS, SystemdMachine, needs_systemd

pytestmark = needs_systemd

OWN_SETTINGS_FILE = "/run/etcd-settings"
"""The machine's /etc is read-only."""


@pytest.fixture(scope="module")
def machine() -> Iterator[SystemdMachine]:
    """One machine for all releases, so that each test is an upgrade or a downgrade of the program."""
    with closing(SystemdMachine()) as shared:
        shared.wait_until_up()
        shared.run("ip", "link", "set", "lo", "up")
        experimental = [line for line in SETTINGS.splitlines() if "EXPERIMENTAL" in line]
        shared.write_file(OWN_SETTINGS_FILE, "\n".join(experimental))
        shared.run("mkdir", f"{UNITS}/etcd.service.d")
        drop_in = UNIT_SETTINGS.replace(SETTINGS_FILE, OWN_SETTINGS_FILE)
        shared.write_file(f"{UNITS}/etcd.service.d/hacore.conf", drop_in)
        yield shared


@pytest.mark.once("system-ETCD_EXPERIMENTAL_", "3.7-ETCD_")
@pytest.mark.parametrize(
    ("release", "prefix"),
    [
        pytest.param(release, prefix, marks=needs(PROGRAMS[release]))
        for release, prefix in (("system", "ETCD_EXPERIMENTAL_"), ("3.7", "ETCD_"), ("3.6", "ETCD_EXPERIMENTAL_"))
    ],
)
def test_member_starts_and_reads_the_setting(machine: SystemdMachine, release: str, prefix: str) -> None:
    log = f"/run/etcd-{release}.log"
    lines = (
        "Type=notify",
        f"EnvironmentFile={OWN_SETTINGS_FILE}",
        f"ExecStart={PROGRAMS[release]} --data-dir=/run/etcd-{release}",
        f"StandardError=file:{log}",
    )
    machine.write_unit("etcd.service", "\n".join(lines))
    machine.run("systemctl", "restart", "etcd")
    pattern = shlex.quote(f"recognized and used.*{prefix}PEER_SKIP_CLIENT_SAN_VERIFICATION")
    assert machine.run_shell(f"grep -w {pattern} {log}")


def test_member_that_ignores_its_stop_is_killed_long_before_systemd_would(machine):
    machine.write_unit("etcd.service", """ExecStart=sh -c 'trap "" TERM; echo >/run/deaf; exec sleep infinity'""")
    machine.run("systemctl", "restart", "etcd")
    machine.run_shell("until [ -e /run/deaf ]; do sleep 0.1; done")
    machine.run("systemctl", "stop", "etcd")
    shown = machine.run_shell("systemctl show -p Result -p TimeoutStopUSec etcd")
    assert sorted(shown.split()) == ["Result=timeout", "TimeoutStopUSec=15s"]

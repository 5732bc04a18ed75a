"""fence_virsh with the real libvirt: a guest that is shut off counts as fenced only if it cannot continue."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from hacore.linux.clock import now_s
from hacore.node.fence_agents import PowerError, power_off
from tests.support.clusters.systemd_cluster import MAX_WAIT_S, SystemdCluster
from tests.support.needs import needs
from tests.system.engines.guests import GUEST_MARKS, QEMU, allow_ssh
from tests.system.engines.lab import EngineMachine

pytestmark = [*GUEST_MARKS, needs("fence_virsh", "ssh")]

GUEST = "<domain type='qemu'><name>web</name><memory unit='MiB'>16</memory><os><type>hvm</type></os></domain>"
SSH = '#!/bin/sh\nexec ssh -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null "$@"\n'


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SystemdCluster[EngineMachine]]:
    path = tmp_path_factory.mktemp("hosts")
    with ExitStack() as cleanup:
        hosts = SystemdCluster[EngineMachine](cleanup, ("a", "b"))
        first, second = (hosts.add_machine(name, path, EngineMachine) for name in ("a", "b"))
        allow_ssh(first, second)
        (first.shared / "ssh").write_text(SSH)
        (first.shared / "ssh").chmod(0o755)
        first.write("/root/web.xml", GUEST)
        first.run_ok(f"echo {hosts.net.address(1)} b >> /etc/hosts; virsh define /root/web.xml")
        yield hosts


@pytest.mark.parametrize(
    ("event", "outcome"),
    [
        ("true", "switched it off"),
        ("virsh suspend web", "switched it off"),
        (f"pkill -KILL -f '{QEMU}'; until virsh domstate web | grep 'shut off'; do sleep 0.1; done", "found it off"),
        ("virsh managedsave web", ""),
        ("virsh migrate --live --unsafe web qemu+ssh://b/system", ""),
        ("virsh destroy web; systemctl restart libvirtd", ""),
    ],
    ids=["running", "paused", "crashed", "saved", "migrated", "forgotten"],
)
def test_guest_counts_as_off_only_if_it_has_ended(
    hosts: SystemdCluster[EngineMachine], event: str, outcome: str
) -> None:
    host = hosts.machines["a"]
    login = {"ip": hosts.net.address(0), "username": "root", "identity_file": str(host.shared / "key")}
    patience = {"login_timeout": "30", "shell_timeout": "30", "ssh_path": str(host.shared / "ssh")}
    device = {"agent": "fence_virsh", "parameters": {**login, **patience, "plug": "web"}}
    host.run_ok(f"virsh start web; {event}")
    if outcome:
        assert power_off([[device]], now_s() + MAX_WAIT_S, [device]).text.endswith(outcome)
    else:
        with pytest.raises(PowerError, match="libvirt does not state"):
            power_off([[device]], now_s() + MAX_WAIT_S, [device])

"""``hacore add --ip`` with the real agent IPaddr2."""

from pathlib import Path

import pytest

from hacore.services.ocf import DEFAULT_OCF_ROOT
from hacore.services.service_processes import ServiceProcesses
from hacore_lab.testing import ServiceBrokenError, ServiceCalls
from tests.support.needs import needs
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.processes import read_output
from tests.unit.admin.cli.fake_cluster import RESOURCES, FakeCluster

ADDRESS, MEMBER = "2001:db8::5a", "ocf:web-ip"
NETWORK = """
mount -t tmpfs tmpfs /run
mkdir /run/resource-agents
ip link add front type veth peer back
ip link set front up
ip link set back up
ip address add 2001:db8::1/64 dev front nodad
"""


def list_interfaces(*flags: str) -> list[str]:
    output = read_output("ip", "-oneline", "address", "show", "to", ADDRESS, *flags)
    return [line.split()[1] for line in output.splitlines()]


@pytest.mark.slow
@needs(f"{DEFAULT_OCF_ROOT}/resource.d/heartbeat/IPaddr2")
@in_own_namespaces
def test_ipv6_address_is_usable_after_its_start_and_gone_after_its_stop(tmp_path: Path) -> None:
    run_shell(NETWORK)
    cluster, calls = FakeCluster(tmp_path), ServiceCalls(tmp_path, "node1")
    cluster.operator.add("proc:web", command="serve", ip="2001:DB8:0::005A/64", no_wait=True)
    config = cluster.value(RESOURCES)["group:web"]["config"]["web-ip"]
    assert not calls.probe(MEMBER, config)
    calls.start(MEMBER, config)
    assert (calls.probe(MEMBER, config), list_interfaces("-tentative")) == (True, ["front"])
    calls.stop(MEMBER, config, None)
    assert (calls.probe(MEMBER, config), list_interfaces()) == (False, [])

    run_shell(f"ip address add {ADDRESS}/64 dev back nodad")
    with pytest.raises(ServiceBrokenError, match="is configured on back"):
        calls.probe(MEMBER, config)
    calls.stop(MEMBER, config, None)
    assert list_interfaces() == []
    ServiceProcesses(tmp_path, MEMBER).cgroup.remove()

"""The type ``ip`` in a real network namespace, whose two interfaces ``front`` and ``spare`` have different subnets."""

import json
import os
import re
import subprocess
from collections.abc import Callable
from contextlib import suppress
from ipaddress import ip_interface
from pathlib import Path
from threading import Timer
from unittest.mock import patch

import pytest

from hacore.core.evidence.observations import LinkDown, Report
from hacore.core.operations.driver import Config, NotProvisionedError, ServiceError, StartRefusedError
from hacore.linux import netlink
from hacore.linux.clock import now_s
from hacore.services import announcements
from hacore.services.ip import IpDriver
from hacore.services.registry import list_exclusive_uses
from hacore_lab.testing import ServiceBrokenError, ServiceCalls
from tests.support.needs import needs
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.processes import read_output
from tests.unit.admin.cli.fake_cluster import FakeCluster

SID = "ip:web"
V4 = "192.0.2.50/24"
V6 = "2001:DB8:0::005A/64"
NETWORK = """
mount -t tmpfs tmpfs /run
ip netns add client
ip link add spare type veth peer spare-end
ip link add front type veth peer eth0 netns client
ip address add 198.51.100.1/24 dev spare
ip address add 2001:db8:1::1/64 dev spare nodad
ip address add 192.0.2.1/24 dev front
ip address add 2001:db8::1/64 dev front nodad
ip -n client address add 192.0.2.9/24 dev eth0
ip -n client address add 2001:db8::9/64 dev eth0 nodad
for link in spare spare-end front; do ip link set $link up; done
ip -n client link set eth0 up
until ip link show front | grep -q 'state UP' && ip -n client link show eth0 | grep -q 'state UP'; do sleep 0.02; done
"""
FORMER_NODE = "02:00:00:00:00:01"
both_families = pytest.mark.parametrize("address", [V4, V6])


def connect(home: Path) -> ServiceCalls:
    run_shell(NETWORK)
    return ServiceCalls(home, "node1")


def list_interfaces(address: str) -> list[str]:
    """Return the interfaces on which the address is usable."""
    output = read_output("ip", "-oneline", "address", "show", "to", str(ip_interface(address).ip), "-tentative")
    return [line.split()[1] for line in output.splitlines()]


def wrap_next_call(directory: Path, script: str) -> Path:
    """Run the script in place of the next call of the program ip. Return a file that exists until then."""
    wrapper = directory / "ip"
    wrapper.write_text(f'#!/bin/sh -e\nrm "$0"\n{script}\n')
    wrapper.chmod(0o755)
    os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"
    return wrapper


@both_families
@in_own_namespaces
def test_neighbor_cache_of_a_client_follows_the_move(tmp_path: Path, address: str) -> None:
    calls = connect(tmp_path)
    ip = str(ip_interface(address).ip)
    run_shell(f"ip -n client neighbor add {ip} lladdr {FORMER_NODE} dev eth0 nud reachable")
    assert not calls.probe(SID, {"ip": address})
    calls.start(SID, {"ip": address})
    assert (calls.probe(SID, {"ip": address}), list_interfaces(address)) == (True, ["front"])
    [cached] = json.loads(read_output("ip", "-json", "-n", "client", "neighbor", "show", ip))
    [front] = json.loads(read_output("ip", "-json", "link", "show", "front"))
    assert cached["lladdr"] == front["address"]
    calls.stop(SID, {"ip": address}, None)
    assert (calls.probe(SID, {"ip": address}), list_interfaces(address)) == (False, [])


@pytest.mark.parametrize(
    ("address", "peer", "own"), [(V4, "192.0.2.51", "192.0.2.1"), (V6, "2001:db8::5b", "2001:db8::1")]
)
@in_own_namespaces
def test_address_is_no_source_of_new_connections(tmp_path: Path, address: str, peer: str, own: str) -> None:
    connect(tmp_path).start(SID, {"ip": address})
    [route] = json.loads(read_output("ip", "-json", "route", "get", peer))
    assert route["prefsrc"] == own


@in_own_namespaces
def test_stop_keeps_the_own_address_that_has_become_a_secondary(tmp_path: Path) -> None:
    calls = connect(tmp_path)
    run_shell("for name in all front; do echo 0 > /proc/sys/net/ipv4/conf/$name/promote_secondaries; done")
    run_shell(f"ip -4 address flush front; ip address add {V4} dev front; ip address add 192.0.2.1/24 dev front")
    assert calls.probe(SID, {"ip": V4})
    calls.kill(SID, {"ip": V4})
    assert (list_interfaces(V4), list_interfaces("192.0.2.1")) == ([], ["front"])


@both_families
@in_own_namespaces
def test_stop_succeeds_if_a_network_manager_removes_the_address_first(tmp_path: Path, address: str) -> None:
    calls = connect(tmp_path)
    calls.start(SID, {"ip": address})
    wrapper = wrap_next_call(tmp_path, f'ip address delete {address} dev front; ip "$@"')
    calls.stop(SID, {"ip": address}, None)
    assert not wrapper.exists()


@in_own_namespaces
def test_address_that_comes_back_fails_the_stop_and_the_kill(tmp_path: Path) -> None:
    calls = connect(tmp_path)
    calls.start(SID, {"ip": V4})
    wrapper = tmp_path / "ip"
    wrapper.write_text(f'#!/bin/sh -e\nPATH=${{PATH#*:}}\nip "$@"\nip address add {V4} dev front\n')
    wrapper.chmod(0o755)
    os.environ["PATH"] = f"{tmp_path}:{os.environ['PATH']}"
    with pytest.raises(ServiceError, match="is configured"):
        calls.stop(SID, {"ip": V4}, None)
    with pytest.raises(ServiceError, match="is configured"):
        calls.kill(SID, {"ip": V4})


@both_families
@in_own_namespaces
def test_start_succeeds_if_a_network_manager_removes_the_address_meanwhile(tmp_path: Path, address: str) -> None:
    calls = connect(tmp_path)
    wrapper = wrap_next_call(tmp_path, f'ip "$@"; ip address delete {address} dev front')
    calls.start(SID, {"ip": address})
    assert not wrapper.exists()
    assert list_interfaces(address) == ["front"]


@pytest.mark.parametrize("copy", ["192.0.2.50 peer 203.0.113.1 dev spare", "192.0.2.50/25 dev front label front:1"])
@in_own_namespaces
def test_stop_removes_each_form_of_the_address_and_no_other_address(tmp_path: Path, copy: str) -> None:
    calls = connect(tmp_path)
    neighbor = {"ip": "192.0.2.5/24"}
    calls.start(SID, {"ip": V4})
    calls.start("ip:neighbor", neighbor)
    run_shell(f"ip address add {copy}")
    calls.stop(SID, {"ip": V4}, None)
    assert (list_interfaces(V4), list_interfaces("192.0.2.1")) == ([], ["front"])
    assert calls.probe("ip:neighbor", neighbor)


@in_own_namespaces
def test_address_is_not_missed_while_others_are_removed(tmp_path: Path) -> None:
    """The kernel lists many addresses in portions, and continues each at a position that a removal shifts."""
    connect(tmp_path)
    others = [f"10.1.{number // 250}.{number % 250 + 1}/32 dev front" for number in range(600)]
    removals = tmp_path / "removals"
    removals.write_text("".join(f"address delete {other}\n" for other in others))
    (tmp_path / "additions").write_text("".join(f"address add {other}\n" for other in others))
    config = {"ip": "192.0.2.50/32"}
    for _ in range(20):
        run_shell(f"ip -batch {tmp_path}/additions; ip address add 192.0.2.50 dev front")
        with subprocess.Popen(["ip", "-batch", removals]) as remover:
            while remover.poll() is None:
                with suppress(InterruptedError):  # the answer is unknown
                    assert IpDriver(tmp_path, "node1").glance(SID, config) != [Report("stopped")]
        run_shell("ip address flush to 192.0.2.50")


@in_own_namespaces
def test_address_is_not_missed_after_a_removal_that_the_kernel_does_not_report(tmp_path: Path) -> None:
    """That happens if the remover is preempted at the right moment. So this test ignores the kernel's warning."""
    connect(tmp_path)
    first, *others = (f"10.1.{number // 250}.{number % 250 + 1}" for number in range(1500))
    (tmp_path / "additions").write_text("".join(f"address add {ip}/32 dev front\n" for ip in (first, *others)))
    run_shell(f"ip -batch {tmp_path}/additions")
    removals = [f"ip address delete {first}/32 dev front"]
    ask_kernel = netlink.ask_kernel

    def remove_during_answer(*request):
        for message in ask_kernel(*request):
            yield message
            if removals:
                run_shell(removals.pop())

    with patch.multiple(netlink, _NLM_F_DUMP_INTR=0, ask_kernel=remove_during_answer):
        found = {address.ip for address in netlink.list_all_addresses()}
    assert set(others) - found == set()


@in_own_namespaces
def test_ipv6_address_of_another_machine_is_not_taken(tmp_path: Path) -> None:
    calls = connect(tmp_path)
    config = {"ip": "2001:db8::9/64"}
    with pytest.raises(ServiceError, match="another machine has"):
        calls.start(SID, config)
    with pytest.raises(ServiceBrokenError):
        calls.probe(SID, config)
    calls.stop(SID, config, None)
    assert not calls.probe(SID, config)


@in_own_namespaces
def test_link_without_carrier_is_a_failure_but_hides_no_copy(tmp_path: Path) -> None:
    calls = connect(tmp_path)
    calls.start(SID, {"ip": V4})
    run_shell("ip -n client link set eth0 down")
    with pytest.raises(ServiceBrokenError, match="front has no link"):
        calls.probe(SID, {"ip": V4})
    assert LinkDown() in IpDriver(tmp_path, "node1").observe(SID, {"ip": V4})
    assert calls.probe_copy(SID, {"ip": V4})
    calls.stop(SID, {"ip": V4}, None)
    with pytest.raises(NotProvisionedError, match="front has no link"):
        calls.check_prerequisites(SID, {"ip": V4})
    with pytest.raises(StartRefusedError, match="front has no link"):
        calls.start(SID, {"ip": V4})
    assert list_interfaces(V4) == []


@pytest.mark.timed
@in_own_namespaces
def test_start_waits_for_a_link_that_is_lost_briefly(tmp_path: Path) -> None:
    calls = connect(tmp_path)
    run_shell("ip -n client link set eth0 down")
    Timer(1, run_shell, ["ip -n client link set eth0 up"]).start()
    calls.start(SID, {"ip": V4})
    assert calls.probe(SID, {"ip": V4})


@pytest.mark.parametrize("address", ["192.0.2.50/16", "192.0.2.50/28", "192.0.3.50/16", "2001:db8:0:1::50/48"])
@in_own_namespaces
def test_prefix_that_would_change_the_routes_is_refused(tmp_path: Path, address: str) -> None:
    with pytest.raises(StartRefusedError, match="no interface is in the subnet"):
        connect(tmp_path).start(SID, {"ip": address})


@in_own_namespaces
def test_overlapping_subnet_of_another_interface_neither_disturbs_nor_gets_the_address(tmp_path: Path) -> None:
    calls = connect(tmp_path)
    calls.start(SID, {"ip": V4})
    run_shell("ip address add 192.0.2.2/25 dev spare; ip address add 192.0.0.1/16 dev spare")
    assert calls.probe(SID, {"ip": V4})
    run_shell("ip -4 address flush front")
    with pytest.raises(StartRefusedError, match="no interface is in the subnet"):
        calls.start(SID, {"ip": V4})


@both_families
@in_own_namespaces
def test_address_follows_its_interface_into_a_bridge_that_is_renamed(tmp_path: Path, address: str) -> None:
    calls = connect(tmp_path)
    calls.start(SID, {"ip": address})
    run_shell("ip link add br0 up type bridge; ip link set front master br0")
    run_shell("echo 1 > /proc/sys/net/ipv4/conf/front/promote_secondaries")
    for own in ("192.0.2.1/24", "2001:db8::1/64"):
        run_shell(f"ip address delete {own} dev front; ip address add {own} dev br0")
    with pytest.raises(ServiceBrokenError, match="is on front"):
        calls.probe(SID, {"ip": address})
    calls.stop(SID, {"ip": address}, None)
    calls.start(SID, {"ip": address})
    assert list_interfaces(address) == ["br0"]
    run_shell("echo 1 > /proc/sys/net/ipv6/conf/br0/keep_addr_on_down; ip link set br0 down; ip link set br0 name br1")
    with pytest.raises(ServiceBrokenError, match="br1 has no link"):
        calls.probe(SID, {"ip": address})
    calls.stop(SID, {"ip": address}, None)
    assert not calls.probe_copy(SID, {"ip": address})


@both_families
@in_own_namespaces
def test_address_on_another_interface_and_with_another_prefix_is_removed(tmp_path: Path, address: str) -> None:
    calls = connect(tmp_path)
    run_shell(f"ip address add {ip_interface(address).ip} dev spare nodad")
    with pytest.raises(ServiceBrokenError, match="is on spare"):
        calls.probe(SID, {"ip": address})
    calls.stop(SID, {"ip": address}, None)
    assert not calls.probe_copy(SID, {"ip": address})


@in_own_namespaces
def test_interface_is_found_by_the_narrowest_subnet_and_never_guessed(tmp_path: Path) -> None:
    calls = connect(tmp_path)
    with pytest.raises(NotProvisionedError, match="no interface is in the subnet"):
        calls.check_prerequisites(SID, {"ip": "203.0.113.50/24"})

    run_shell("ip address add 2001:db8:2::1/128 dev spare nodad")  # as from DHCPv6
    calls.check_prerequisites(SID, {"ip": "2001:db8:2::50/64"})

    run_shell("ip address add 192.0.0.1/16 dev spare")
    calls.start(SID, {"ip": "192.0.2.50/32"})
    assert list_interfaces(V4) == ["front"]

    run_shell("ip address add 192.0.2.2/24 dev spare")
    assert calls.probe(SID, {"ip": V4})
    with pytest.raises(NotProvisionedError, match="the interfaces spare and front"):
        calls.check_prerequisites(SID, {"ip": V4})


@both_families
def test_exclusive_use_equals_that_of_ipaddr2(address: str) -> None:
    agent = {"agent": "heartbeat:IPaddr2", "parameters": {"ip": address.partition("/")[0]}}
    assert list_exclusive_uses(SID, {"ip": address})[1:] == list_exclusive_uses("ocf:web", agent)[1:]


def is_announced_by(observe: Callable[[str, Config], object], address: str) -> bool:
    """Whether a client that still has the former node in its cache follows after one call."""
    ip = str(ip_interface(address).ip)
    run_shell(f"ip -n client neighbor replace {ip} lladdr {FORMER_NODE} dev eth0 nud reachable")
    observe(SID, {"ip": address})
    return FORMER_NODE not in read_output("ip", "-n", "client", "neighbor", "show", ip)


@both_families
@in_own_namespaces
def test_probe_repeats_the_announcement_for_a_while(tmp_path: Path, address: str) -> None:
    run_shell(f"{NETWORK}ip -n client ntable change name arp_cache dev eth0 locktime 0")
    driver = IpDriver(tmp_path, "node1")
    driver.start(SID, {"ip": address})
    assert [is_announced_by(driver.observe, address) for _ in range(2)] == [True, True]
    with patch.object(announcements, "now_s", lambda: now_s() + announcements.REPEAT_S):
        assert [is_announced_by(driver.observe, address) for _ in range(2)] == [True, False]
    run_shell("ip -n client link set eth0 down; until ip link show front | grep -q NO-CARRIER; do sleep 0.02; done")
    driver.observe(SID, {"ip": address})
    run_shell("ip -n client link set eth0 up; until ip link show front | grep -q 'state UP'; do sleep 0.02; done")
    assert is_announced_by(driver.observe, address)


@in_own_namespaces
def test_only_the_node_that_owns_the_address_announces_it(tmp_path: Path) -> None:
    run_shell(f"{NETWORK}ip -n client ntable change name arp_cache dev eth0 locktime 0")
    driver = IpDriver(tmp_path, "node1")
    run_shell(f"ip address add {V4} dev front")
    assert not is_announced_by(driver.observe, V4), "it is a second copy"
    driver.start(SID, {"ip": V4})
    assert not is_announced_by(driver.glance, V4)
    assert not is_announced_by(driver.observe_unstarted, V4)
    wrap_next_call(tmp_path, "exit 1")
    with pytest.raises(ServiceError):
        driver.stop(SID, {"ip": V4}, 0)
    assert not is_announced_by(driver.observe, V4), "its stop has begun"


@needs("/usr/lib/ocf/resource.d/heartbeat/IPaddr2")
@pytest.mark.parametrize("address", ["203.0.113.7/32", "2001:db8:ffff:ffff:ffff:ffff:ffff:fff7/128"])
@in_own_namespaces
def test_address_outside_all_subnets_starts_with_the_advised_agent(tmp_path: Path, address: str) -> None:
    calls = connect(tmp_path)
    with pytest.raises(StartRefusedError) as refusal:
        calls.start(SID, {"ip": address})
    advice = refusal.value.reason.shorten().advice
    command = re.search(r"`hacore (add (\S+) .*)`", advice.replace("INTERFACE", "front"))
    assert command, advice
    (tmp_path / "cluster").mkdir()
    cluster = FakeCluster(tmp_path / "cluster")
    cluster.run_ok(command[1])
    config = cluster.resources[command[2]]["config"]
    calls.start(command[2], config)
    assert (calls.probe(command[2], config), list_interfaces(address)) == (True, ["front"])

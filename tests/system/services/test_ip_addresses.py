"""The type ``ip`` in a real network namespace, whose two interfaces ``front`` and ``spare`` have different subnets."""

import json
from ipaddress import ip_interface
from pathlib import Path

import pytest

from hacore.core.operations.driver import NotProvisionedError, ServiceError, StartRefusedError
from hacore.services.registry import list_exclusive_uses
from hacore_lab.testing import ServiceBrokenError, ServiceCalls
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.processes import read_output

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
    assert calls.probe_copy(SID, {"ip": V4})
    calls.stop(SID, {"ip": V4}, None)
    with pytest.raises(NotProvisionedError, match="front has no link"):
        calls.check_prerequisites(SID, {"ip": V4})
    with pytest.raises(StartRefusedError, match="front has no link"):
        calls.start(SID, {"ip": V4})
    assert list_interfaces(V4) == []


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

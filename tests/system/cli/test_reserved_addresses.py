"""The addresses that a node needs for itself, in a real network namespace."""

from functools import partial
from pathlib import Path

from hacore.admin.cli.json_output import ErrorKind
from hacore.admin.importing.pacemaker import translate_cib
from hacore.core.documents.findings_report import (
    ADDRESSES,
)
from hacore.node.reports.addresses import find_reserved_addresses
from tests.support.cibs import list_refused, make_cib, primitive
from tests.support.cluster_operator import expect_error, quote
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.reported import report_fact
from tests.unit.admin.cli.fake_cluster import FakeCluster

NETWORK = """
ip link add front type veth peer back
ip link set front up
ip link set back up
ip address add 192.0.2.2/24 dev front
ip address add 2001:db8::2/64 dev front nodad
ip address add 198.51.100.2/24 dev back
ip route add default via 192.0.2.1
ip route add default via 2001:db8::1
sleep 0.05
ip address add 192.0.2.50/24 dev front
ip address add 192.0.2.51/32 dev front
ip address add 2001:db8::50/64 dev front nodad
ip address add 2001:db8::99/64 dev front nodad valid_lft 600 preferred_lft 600
ip route add 203.0.113.0/24 via 192.0.2.52
"""
OWN = ("192.0.2.2", "198.51.100.2", "2001:db8::2", "2001:db8::99")
GATEWAYS = ("192.0.2.1", "2001:db8::1")
VIRTUAL = ("192.0.2.50", "192.0.2.51", "192.0.2.52", "2001:db8::50")


@in_own_namespaces
def test_own_addresses_and_gateways_are_refused_but_virtual_ones_are_adopted(tmp_path: Path) -> None:
    run_shell(NETWORK)
    cluster = FakeCluster(tmp_path)
    cluster.mark_updated()
    add = partial(cluster.operator.add, "proc:web", command="serve", dry_run=True)
    for address in OWN:
        with expect_error(ErrorKind.REFUSED, quote("an address of") + " this machine"):
            add(ip=f"{address}/24")
    for address in GATEWAYS:
        with expect_error(ErrorKind.REFUSED, quote("the gateway of") + " this machine"):
            add(ip=f"{address}/24")
    for address in VIRTUAL:
        assert add(ip=f"{address}/24").changed

    for address in (*OWN, *GATEWAYS, *VIRTUAL):
        cib = make_cib(primitive("A", "ocf:heartbeat:IPaddr2", ip=address))
        is_refused = bool(list_refused(translate_cib(Path("cib.xml"), cib.encode())))
        assert is_refused == (address not in VIRTUAL)

    cluster.write(**report_fact("node2", ADDRESSES, find_reserved_addresses()))
    run_shell("ip address del 198.51.100.2/24 dev back; ip address add 198.51.100.1/24 dev back")
    with expect_error(ErrorKind.REFUSED, "198.51.100.2", quote("an address of") + " node2"):
        add(ip="198.51.100.2/24")

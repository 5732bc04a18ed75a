"""A start order between units, on machines with a real systemd."""

from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from hacore.services.unit import START_WAIT_S
from tests.support.cluster_operator import RuleOptions
from tests.support.clusters.systemd_cluster import TwoNodeCluster
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.machine import HostMachine, needs_machines

pytestmark = [needs_etcd, needs_namespaces, *needs_machines, pytest.mark.slow, pytest.mark.timeout(400)]

RULES = {"app": RuleOptions(requires="unit:db"), "report": RuleOptions(after="unit:db")}


def test_start_order_waits_until_the_unit_is_active(tmp_path: Path) -> None:
    with ExitStack() as cleanup:
        cluster = TwoNodeCluster(tmp_path, cleanup, HostMachine)
        a = cluster.a
        for machine in cluster.both:
            # The driver's start returns after START_WAIT_S, and leaves the rest to systemd.
            machine.write_unit("db", f"ExecStartPre=sleep {3 * START_WAIT_S}", "ExecStart=sleep 1000")
            for name in RULES:
                record = f"ExecStartPre=-sh -c 'systemctl is-active db >> /run/db-at-start-of-{name}'"
                machine.write_unit(name, record, "ExecStart=sleep 1000")
        for name in ("db", *RULES):
            a.operator.add(f"unit:{name}", node="a", state="stopped", no_wait=True)
        for name, rule in RULES.items():
            a.operator.add_rule(f"{name}-order", f"unit:{name}", **rule)
        for name in ("db", *RULES):
            a.operator.start(f"unit:{name}", no_wait=True)

        cluster.wait_for("unit:db to be shown as running", lambda: cluster.find_node("unit:db"))
        assert a.has("systemctl is-active db")
        for name in RULES:
            cluster.wait_for(f"unit:{name}", partial(cluster.find_node, f"unit:{name}"))
            assert a.run_ok(f"cat /run/db-at-start-of-{name}") == "active\n"

"""A fault of one service or one mount takes nothing healthy down. These cases have the default timing and timeouts."""

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import expect_error, quote
from tests.support.needs import needs_fuse
from tests.system.blackbox.checker import Service
from tests.system.blackbox.lab import LIMIT_S, NODES, Lab
from tests.system.blackbox.machines import needs_disks

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

FENCING_S = 20
"""Longer than it takes from the master's decision to a reset."""
HANG_S = 60 + 10 + 60 + FENCING_S
"""A job hangs after 60 s plus its timeout, and the master decides about its node 60 s later."""
FAULTY = WarningCode.NODE_HANGING, WarningCode.NODE_DEFECTIVE


@pytest.fixture
def timing() -> dict[str, float]:
    return {}


def wait_for_starts(lab: Lab, program: str, count: int) -> None:
    lab.wait_until(f"{program} has started {count} times", lambda: len(lab.list_starts(program)) >= count)


@pytest.mark.search
def test_monitors_that_hang_or_fail_hide_no_crash_and_block_no_stop(lab: Lab) -> None:
    hanging = [f"ocf:share{number}" for number in range(4)]
    lab.start(
        *(Service(sid, "node3") for sid in hanging),
        Service("proc:dns", "node3", has_health_check=True),
        Service("group:shop", "node2", members=("ocf:link", "proc:app")),
        Service("ocf:unclear", "node2", settings={"fence_if_stuck": True}),
    )
    for sid in hanging:
        lab.break_action("monitor", sid, "node3", hangs=True)
    lab.break_action("monitor", "group:shop", "node2")
    lab.break_action("monitor", "ocf:unclear", "node2")
    lab.settle(is_thorough=False)

    lab.crash("proc:dns")
    lab.crash("group:shop")
    wait_for_starts(lab, "proc:dns", 2)
    wait_for_starts(lab, "proc:app", 2)
    assert lab.list_starts("ocf:link") == ["node2"]

    lab.request("ocf:unclear", "stopped")
    lab.relocate("group:shop", "node1")
    lab.wait_for_warning(hanging[0], WarningCode.SERVICE_PROBLEM, words=quote("timed out after ") + "20 s")
    for sid in hanging:
        lab.repair_service(sid)
    lab.wait_until("group:shop has moved", lambda: lab.locate("group:shop") == "node1")
    lab.settle()
    assert lab.list_starts("proc:dns") == ["node3", "node3"]


@pytest.mark.search
def test_sick_exporter_neither_keeps_its_database_down_nor_moves_it(lab: Lab) -> None:
    """One exporter cannot be stopped, the start of one hangs, and one can start on no node."""
    databases = {"proc:db": "node1", "proc:sql": "node2", "proc:ldap": "node3"}
    lab.start(
        *(Service(sid, node) for sid, node in databases.items()),
        Service("ocf:stuck", "node1", companion="proc:db", after="proc:db", restarts_with_earlier=True),
        Service("ocf:slow", "node2", companion="proc:sql"),
        Service("ocf:broken", "node3", companion="proc:ldap"),
    )
    lab.break_action("stop", "ocf:stuck", "node1")
    lab.break_action("start", "ocf:slow", "node2", hangs=True)
    for node in NODES:
        lab.break_action("start", "ocf:broken", node)
    lab.crash("ocf:slow")
    lab.crash("ocf:broken")
    lab.wait_for_warning("ocf:slow", WarningCode.SERVICE_PROBLEM)
    for database in databases:
        lab.crash(database)
        wait_for_starts(lab, database, 2)
    # The restart of proc:db is a reason for this stop only until the cluster has settled.
    lab.wait_for_warning("ocf:stuck", WarningCode.SERVICE_PROBLEM, words=quote("cannot be stopped"))
    lab.settle()
    lab.observe(30)

    for exporter in ("ocf:stuck", "ocf:slow"):
        lab.repair_service(exporter)
    lab.settle()
    assert all(lab.list_starts(sid) == [node, node] for sid, node in databases.items())


@needs_fuse
@pytest.mark.search
def test_dependent_is_not_left_down_by_a_stalled_mount_or_a_restart(lab: Lab) -> None:
    """No service uses the file server, but hacore cannot know that of those with ``shared_storage``."""
    default = {"shared_storage": True}
    lab.add_file_server()
    lab.start(
        Service("proc:base", "node1"),
        Service("proc:front", "node2", after="proc:base", restarts_with_earlier=True, settings=default),
        Service("proc:other", "node2", settings=default),
        Service("proc:late", "node3", after="proc:base"),
    )
    lab.stall_file_server("node2")
    lab.crash("proc:base")
    lab.crash("proc:other")
    wait_for_starts(lab, "proc:other", 2)
    lab.wait_for_warning("proc:front", WarningCode.SERVICE_PROBLEM, words=quote("cannot be stopped"))
    lab.repair("node2")
    lab.settle()

    lab.request("proc:base", "stopped")
    lab.operator.stop("proc:base", timeout=LIMIT_S)
    for dry_run in (True, False):
        with expect_error(ErrorKind.REFUSED):
            lab.operator.restart("proc:late", dry_run=dry_run)
    lab.settle()
    assert lab.list_starts("proc:late") == [lab.locate("proc:late")]


@pytest.mark.search
def test_crash_loop_moves_no_healthy_service(lab: Lab) -> None:
    lab.start(
        Service("proc:ns1", "node1", avoids=("proc:ns2", "proc:ns3")),
        Service("proc:ns2", "node2"),
        Service("proc:ns3", "node3"),
        Service("proc:cache", "node1"),
        Service("proc:worker", "node1", companion="proc:cache"),
    )
    for sid in ("proc:ns1", "proc:worker"):
        lab.begin_crash_loop(sid)
    lab.wait_until("proc:ns1 has tried all nodes", lambda: set(lab.list_starts("proc:ns1")) == set(NODES))
    lab.wait_for_warning("proc:ns1", WarningCode.CRASH_LOOP)
    lab.wait_for_warning("proc:worker", WarningCode.CRASH_LOOP)
    lab.settle()


@needs_fuse
def test_stalled_file_server_takes_down_only_the_services_that_use_it(lab: Lab) -> None:
    """It stalls for one node while another is off, and then for all nodes."""
    lab.add_file_server()
    lab.start(
        Service("proc:www", "node2", uses_file_server=True, has_health_check=True),
        Service("proc:app", "node3", uses_file_server=True),
        Service("proc:mail", "node2"),
        Service("proc:vpn", "node3"),
    )
    lab.power_off("node1")
    lab.stall_file_server("node3")
    lab.crash("proc:app")
    lab.settle()

    lab.power_on("node1")
    lab.stall_file_server("node1")
    lab.stall_file_server("node2")
    lab.crash("proc:app")
    lab.observe(HANG_S)
    lab.settle()
    assert (lab.list_starts("proc:mail"), lab.list_starts("proc:vpn")) == (["node2"], ["node3"])

    for node in NODES:
        lab.repair(node)
    lab.settle()


@needs_disks
def test_hang_is_fenced_neither_at_the_cost_of_the_quorum_nor_on_a_second_node(lab: Lab) -> None:
    for node in NODES[1:]:
        lab.machines.add_disk(node)
    lab.start(Service("proc:mail", "node2"), Service("proc:vpn", "node3"))
    lab.power_off("node1")
    lab.freeze_disk("node3")
    lab.wait_for_warning("node3", *FAULTY, words=quote("the store would lose its quorum"))
    lab.observe(FENCING_S)
    assert not lab.machines.list_resets()

    lab.power_on("node1")
    lab.settle()
    lab.repair("node3")
    lab.settle()
    lab.freeze_disk("node2")
    lab.wait_for_warning("node2", *FAULTY, words="node3" + quote(" has had the same fault"))
    lab.observe(FENCING_S)
    lab.repair("node2")
    lab.settle()
    assert (lab.machines.list_resets(), lab.list_starts("proc:mail")) == (["node3"], ["node2"])

"""Services of type ``container`` on real nodes: health, doctor, and the shutdown of a machine."""

import json
from collections.abc import Callable

import pytest

from hacore.admin.api.status_reader import ClusterStatus
from hacore.admin.explain.status_types import PartStatus
from hacore.core.documents.checks import STARTING
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import has_condition
from tests.support.clusters.systemd_cluster import MAX_WAIT_S
from tests.support.processes import read_output
from tests.system.engines.lab import IMAGE, LAB_MARKS, EngineCluster, EngineMachine

pytestmark = [*LAB_MARKS, pytest.mark.once]


def wait_for_member(cluster: EngineCluster, member_id: str, condition: Callable[[PartStatus], bool]) -> None:
    def is_met(status: ClusterStatus) -> bool:
        members = status.services["group:all"].members
        return any(member.id == member_id and condition(member) for member in members)

    cluster.wait_for_status(cluster.a, f"the next state of {member_id}", is_met)


def list_doubtful_starts(machine: EngineMachine) -> list[str]:
    return [finding.problem for finding in machine.operator.doctor() if finding.code is WarningCode.START_MAY_FAIL]


def test_group_follows_the_health_of_its_container(cluster: EngineCluster, engine: str) -> None:
    a, ready = cluster.a, cluster.a.shared / "ready"
    health = "--health-cmd 'test -e /srv/ready' --health-interval 2s --health-retries 2 --health-start-period 40s"
    command = "sh -c 'trap \"echo app >> /srv/order; exit\" TERM; work app & wait'"
    slow_exit = "sleep 3; echo next; exit"
    a.write(
        "/root/all.toml",
        f"""[services."group:all"]
        node = "a"
        local_data = true
        members = ["container:app", "proc:next"]
        app.engine = "{engine}"
        app.image = "{IMAGE}"
        app.options = "-v /srv/shared:/srv {health}"
        app.command = {json.dumps(command)}
        next.command = "exec >> /srv/shared/order; trap '{slow_exit}' TERM; while :; do sleep 7777 & wait; done"
        """,
    )
    a.operator.apply("/root/all.toml", no_wait=True)
    wait_for_member(cluster, "container:app", lambda member: member.health == STARTING)
    assert not a.has_process("^sleep 7777")
    ready.touch()
    cluster.wait_for("the next member", lambda: cluster.find_node("group:all") and a.has_process("^sleep 7777"))
    group = a.operator.status().services["group:all"]
    assert [group.exits, *(member.exits for member in group.members)] == [0, 0, 0]

    pull = f"{engine} pull {IMAGE}"

    def reports_missing_image(machine: EngineMachine) -> bool:
        return has_condition(machine.operator.doctor(), WarningCode.NO_STANDBY, "group:all", "container:app", pull)

    assert list_doubtful_starts(a) == []
    cluster.b.run_ok(f"{engine} rmi {IMAGE}")
    assert reports_missing_image(cluster.b)
    cluster.wait_for("the report of b", lambda: reports_missing_image(a))
    assert list_doubtful_starts(a) == []
    assert pull in a.operator.plan_drain("a").stranded["group:all"]

    ready.unlink()
    wait_for_member(cluster, "container:app", lambda member: (member.exits, member.health) == (1, STARTING))
    ready.touch()
    wait_for_member(cluster, "proc:next", lambda member: member.state == "running")

    a.run(": > /srv/shared/order; systemctl poweroff")
    cluster.wait_until_off(a)
    assert (a.shared / "order").read_text().split() == ["next", "app"]


def test_copy_that_was_started_by_hand_on_another_node_is_stopped(cluster: EngineCluster) -> None:
    cluster.write_project("app", restart="always")
    cluster.add("container:shop", set={"compose": "/srv/app/docker-compose.yml"})
    cluster.b.run_ok("cd /srv/app; docker compose up -d")
    cluster.wait_for_stop_of_copy("container:shop")
    assert cluster.list_copies("app") == ["a"]


@pytest.mark.search
def test_restart_waits_for_a_one_off_container(cluster: EngineCluster) -> None:
    a = cluster.a
    a.write_project("app")
    cluster.add("container:shop", set={"compose": "/srv/app/docker-compose.yml"})
    cluster.wait_for("the start", lambda: cluster.find_node("container:shop"))
    find = "pgrep -f '^/bin/sh /bin/work app'"
    before = a.run_ok(find)
    a.run_ok("cd /srv/app; docker compose run -d --rm --name backup web work backup")
    a.operator.restart("container:shop", no_wait=True)
    cluster.wait_for_warning(a, WarningCode.WAITS_FOR_OPERATION, "container:shop", "container backup")
    assert a.run_ok(find) == before
    a.run_ok("docker stop backup")
    cluster.wait_for("the restart", lambda: a.run(find).stdout not in {"", before})


@pytest.mark.search
def test_switch_learns_where_a_macvlan_container_has_moved(cluster: EngineCluster) -> None:
    """The container sends nothing by itself."""
    address, mac = f"{cluster.net.subnet}.60", "02:42:00:00:00:60"
    cluster.run_on_both(f"docker network create -d macvlan -o parent=eth0 --subnet {cluster.net.subnet}.0/24 lan")
    options = f"--network lan --ip {address} --mac-address {mac}"
    cluster.add("container:app", set={"image": IMAGE, "command": "work app", "options": options})

    def find_port() -> str:
        entries = json.loads(read_output("bridge", "-json", "fdb"))
        return next((entry["ifname"] for entry in entries if entry["mac"] == mac), "")

    before = cluster.wait_for("the first port", find_port)
    cluster.a.operator.move("container:app", "b", timeout=MAX_WAIT_S)
    assert find_port() not in {"", before}


@pytest.mark.search
def test_status_on_another_node_shows_the_last_output_of_a_container(cluster: EngineCluster, engine: str) -> None:
    command = "sh -c 'until test -e /srv/crash; do sleep 0.2; done; echo no table $((6 * 7)); exit 1'"
    settings = {"engine": engine, "image": IMAGE, "command": command, "options": "-v /srv/shared:/srv"}
    cluster.add("container:app", set=settings, local_data=True)
    (cluster.a.shared / "crash").touch()
    cluster.wait_for_status(cluster.b, "the output", lambda status: "no table 42" in repr(status))

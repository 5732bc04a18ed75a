"""Services of type ``container`` on real nodes: health, doctor, and the shutdown of a machine."""

import json

import pytest

from tests.system.engines.lab import IMAGE, LAB_MARKS, EngineCluster

pytestmark = LAB_MARKS


@pytest.mark.parametrize("engine", ["docker", "podman"])
def test_group_follows_the_health_of_its_container(cluster: EngineCluster, engine: str) -> None:
    a, ready = cluster.a, cluster.a.shared / "ready"
    health = "--health-cmd 'test -e /srv/ready' --health-interval 2s --health-retries 2 --health-start-period 40s"
    command = "sh -c 'trap \"echo app >> /srv/order; exit\" TERM; work app & wait'"
    slow_exit = "sleep 3; echo next; exit"
    a.write(
        "/root/all.toml",
        f"""[services."group:all"]
        node = "a"
        config.members = ["container:app", "proc:next"]
        config.app.engine = "{engine}"
        config.app.image = "{IMAGE}"
        config.app.options = "-v /srv/shared:/srv {health}"
        config.app.command = {json.dumps(command)}
        config.next.command = "exec >> /srv/shared/order; trap '{slow_exit}' TERM; while :; do sleep 7777 & wait; done"
        """,
    )
    a.run_ok("hacore apply /root/all.toml")
    cluster.wait_for("the wait for health", lambda: a.has("hacore status | grep 'member.*app: starting'"))
    assert not a.has_process("^sleep 7777")
    ready.touch()
    cluster.wait_for("the next member", lambda: cluster.find_node("group:all") and a.has_process("^sleep 7777"))
    assert "unexpected exits" not in a.run_ok("hacore status")

    assert "cannot start" not in a.run("hacore doctor").stdout
    cluster.b.run_ok(f"{engine} rmi {IMAGE}")
    finding = f"hacore doctor | grep 'b cannot start container:app.*{engine} pull {IMAGE}'"
    assert cluster.b.has(finding)
    cluster.wait_for("the report of the other node", lambda: a.has(finding))
    assert "a cannot start" not in a.run("hacore doctor").stdout

    ready.unlink()
    cluster.wait_for("the restart", lambda: a.has("hacore status | grep 'member.*app: starting.*exits: 1'"))
    ready.touch()
    cluster.wait_for("the next member", lambda: a.has("hacore status | grep 'member.*proc:next.*running'"))

    a.run(": > /srv/shared/order; systemctl poweroff")
    cluster.wait_for("the shutdown", lambda: not a.is_on())
    assert (a.shared / "order").read_text().split() == ["next", "app"]


def test_copy_that_was_started_by_hand_on_another_node_is_stopped(cluster: EngineCluster) -> None:
    for machine in cluster.machines:
        machine.write_project("app", restart="always")
    cluster.add("container:shop", "--set compose=/srv/app/docker-compose.yml")
    cluster.b.run_ok("cd /srv/app; docker compose up -d")
    cluster.wait_for("the report", lambda: cluster.a.has("hacore status | grep 'second copy .* was stopped on b'"))
    assert [machine.is_running("app") for machine in cluster.machines] == [True, False]

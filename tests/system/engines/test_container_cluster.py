"""Services of type ``container`` on real nodes: health, doctor, and the shutdown of a machine."""

import json

from tests.support.clusters.systemd_cluster import MAX_WAIT_S
from tests.support.processes import read_output
from tests.system.engines.lab import IMAGE, LAB_MARKS, EngineCluster

pytestmark = LAB_MARKS


def test_group_follows_the_health_of_its_container(cluster: EngineCluster, engine: str) -> None:
    a, ready = cluster.a, cluster.a.shared / "ready"
    health = "--health-cmd 'test -e /srv/ready' --health-interval 2s --health-retries 2 --health-start-period 40s"
    command = "sh -c 'trap \"echo app >> /srv/order; exit\" TERM; work app & wait'"
    slow_exit = "sleep 3; echo next; exit"
    a.write(
        "/root/all.toml",
        f"""[services."group:all"]
        node = "a"
        members = ["container:app", "proc:next"]
        app.engine = "{engine}"
        app.image = "{IMAGE}"
        app.options = "-v /srv/shared:/srv {health}"
        app.command = {json.dumps(command)}
        next.command = "exec >> /srv/shared/order; trap '{slow_exit}' TERM; while :; do sleep 7777 & wait; done"
        """,
    )
    a.run_ok("hacore apply /root/all.toml --no-wait")
    cluster.wait_for_success(a, "hacore status group:all | grep '^container:app .* starting'")
    assert not a.has_process("^sleep 7777")
    ready.touch()
    cluster.wait_for("the next member", lambda: cluster.find_node("group:all") and a.has_process("^sleep 7777"))
    assert not a.has("hacore status --json | grep 'exits.: [1-9]'")

    assert "may fail" not in a.run("hacore doctor").stdout
    cluster.b.run_ok(f"{engine} rmi {IMAGE}")
    finding = f"hacore doctor --json | grep 'the start on b may fail: container:app.*{engine} pull {IMAGE}'"
    assert cluster.b.has(finding)
    cluster.wait_for_success(a, finding)
    assert "the start on a may fail" not in a.run("hacore doctor").stdout
    assert f"{engine} pull {IMAGE}" in a.run("hacore node drain a --dry-run | grep 'cannot leave'").stdout

    ready.unlink()
    cluster.wait_for_success(a, "hacore status group:all | grep '^container:app .* 1  *starting'")
    ready.touch()
    cluster.wait_for_success(a, "hacore status --json | tr -d ' \\n' | grep 'proc:next[^}]*running'")

    a.run(": > /srv/shared/order; systemctl poweroff")
    cluster.wait_until_off(a)
    assert (a.shared / "order").read_text().split() == ["next", "app"]


def test_copy_that_was_started_by_hand_on_another_node_is_stopped(cluster: EngineCluster) -> None:
    cluster.write_project("app", restart="always")
    cluster.add("container:shop", "--set compose=/srv/app/docker-compose.yml")
    cluster.b.run_ok("cd /srv/app; docker compose up -d")
    cluster.wait_for_success(cluster.a, "hacore status | grep 'second copy .* was stopped on b'")
    assert cluster.list_copies("app") == ["a"]


def test_restart_waits_for_a_one_off_container(cluster: EngineCluster) -> None:
    a = cluster.a
    a.write_project("app")
    cluster.add("container:shop", "--set compose=/srv/app/docker-compose.yml")
    cluster.wait_for("the start", lambda: cluster.find_node("container:shop"))
    find = "pgrep -f '^/bin/sh /bin/work app'"
    before = a.run_ok(find)
    a.run_ok(
        "cd /srv/app; docker compose run -d --rm --name backup web work backup; hacore restart container:shop --no-wait"
    )
    cluster.wait_for_success(a, "hacore status | grep 'until its container backup has ended'")
    assert a.run_ok(find) == before
    a.run_ok("docker stop backup")
    cluster.wait_for("the restart", lambda: a.run(find).stdout not in {"", before})


def test_switch_learns_where_a_macvlan_container_has_moved(cluster: EngineCluster) -> None:
    """The container sends nothing by itself."""
    address, mac = f"{cluster.net.subnet}.60", "02:42:00:00:00:60"
    cluster.run_on_both(f"docker network create -d macvlan -o parent=eth0 --subnet {cluster.net.subnet}.0/24 lan")
    options = f"--network lan --ip {address} --mac-address {mac}"
    cluster.add("container:app", f"--set image={IMAGE} --set command='work app' --set options='{options}'")

    def find_port() -> str:
        entries = json.loads(read_output("bridge", "-json", "fdb"))
        return next((entry["ifname"] for entry in entries if entry["mac"] == mac), "")

    before = cluster.wait_for("the first port", find_port)
    cluster.a.run_ok(f"hacore move container:app b --timeout {MAX_WAIT_S}")
    assert find_port() not in {"", before}

"""The output of the commands that set up, change and repair machines, as far as they run without root and systemd."""

from pathlib import Path

import pytest

from hacore.admin.cli.watchdog_commands import Watchdogs
from hacore.core.documents.document_keys import MEMBERS, RESOURCES, STATUS
from hacore.node.config.machine import CONFIG_NAME
from hacore.node.watchdogs import watchdog_info
from tests.support.json_answers import decode_answer
from tests.unit.admin.cli.fake_cluster import NODES, FakeCluster, make_record, resource, run_hacore
from tests.unit.admin.cli.transcript import compare_with_golden

DATE = (r"\d{4}-\d\d-\d\d( \d\d:\d\d)?", "DATE")


def test_node_add_and_remove(cluster: FakeCluster) -> None:
    with compare_with_golden("node add", cluster.directory) as transcript:
        transcript.run_each("node add", "node4", "node4", "node9 --replace")
        transcript.run("node add node4 --replace", stdin="n\n")
    cluster.put(STATUS, {"nodes": {"node2": "online", "node4": "unknown"}})
    with compare_with_golden("node remove", cluster.directory) as transcript:
        transcript.run_each("node remove", "node2", "node4", "node4")
        for node_state, state in (
            ("online", "started"),
            ("online", "stopped"),
            ("unknown", "stopped"),
            ("unknown", "freeze"),
        ):
            cluster.put_record("proc:web", make_record(state), nodes={"node1": node_state})
            transcript.note(f"The stored state of node1 is {node_state}, and that of proc:web is {state}.")
            transcript.run_refused("node remove", "node1")
    assert cluster.value(MEMBERS) == NODES


def test_node_join_and_invite(directory: Path) -> None:
    with compare_with_golden("node join", directory) as transcript:
        transcript.run("node join root@alpha --replace", stdin="n\n")
        transcript.run_each(
            "node join", "root@alpha --engine pmxcfs", "--name beta", "--engine pmxcfs --endpoint https://10.0.0.9:2379"
        )
    with compare_with_golden("node invite", directory) as transcript:
        transcript.run("node invite beta 10.0.0.2")
        transcript.run("node invite beta")
    assert not directory.exists()


def test_node_watchdog(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watchdog_info, "SYSTEM_ROOT", directory)
    monkeypatch.setattr(watchdog_info, "find_device", Path)  # keeps the path relative
    sysfs = directory / "sys/class/watchdog/watchdog0"
    for path in (sysfs, directory / "dev"):
        path.mkdir(parents=True)
    (directory / CONFIG_NAME).write_text('[watchdog]\ndevice = "auto"\n')
    with compare_with_golden("node watchdog", directory) as transcript:
        transcript.run("node watchdog")
        assert decode_answer(run_hacore(directory, "node watchdog --json"), Watchdogs, exit_code=1).devices == []
        transcript.note("after modprobe softdog")
        (directory / "dev/watchdog0").touch()
        for name, value in {"identity": "Software Watchdog", "state": "inactive", "timeout": 60, "nowayout": 0}.items():
            (sysfs / name).write_text(f"{value}\n")
        transcript.run("node watchdog")
        transcript.run("node watchdog --reset --timeout 10s", stdin="n\n")
        transcript.run_each("node watchdog", "DIR/dev/watchdog0", "--test --timeout 0")
    answer = decode_answer(run_hacore(directory, "node watchdog --json"), Watchdogs)
    assert [(device.path, device.timeout_s) for device in answer.devices] == [(answer.uses, 60)]


def test_cluster_create_backup_and_restore(directory: Path) -> None:
    with compare_with_golden("cluster create", directory) as transcript:
        transcript.run("cluster create --node alpha=192.0.2.1 --node beta=192.0.2.2")
        transcript.run_each(
            "cluster create",
            "--node alpha=192.0.2.1 --engine pmxcfs",
            "--node beta --engine pmxcfs",
            "--node alpha --node beta --endpoint http://127.0.0.1:9",
            "--node alpha --node beta --engine sqlite",
        )
        transcript.note("after hacore.toml was deleted")
        (directory / CONFIG_NAME).unlink()
        for _ in range(2):
            transcript.run("cluster create --node alpha --node beta --engine sqlite")
        transcript.run_refused("cluster create --engine sqlite --node alpha", "", "--node beta --preset fast")
    with compare_with_golden("cluster backup", directory) as transcript:
        transcript.run("cluster backup cluster.hacore")
        transcript.run(f"cluster backup DIR/{CONFIG_NAME}")
    with compare_with_golden("cluster restore", directory) as transcript:
        transcript.run("cluster restore cluster.hacore --check", DATE)
        transcript.run("cluster restore cluster.hacore", DATE, stdin="n\n")
    with compare_with_golden("cluster recover", directory) as transcript:
        transcript.run("cluster recover", stdin="n\n")


def test_cluster_certificates(directory: Path) -> None:
    home = (r"/\S+/DIR", "DIR")
    with compare_with_golden("cluster certificates", directory) as transcript:
        transcript.run("cluster certificates")
        transcript.run("cluster certificates --node alpha=10.0.0.1,alpha.example --node beta=10.0.0.2", DATE, home)
        for rotation in ("certificates", "new-authority", "new-authority"):
            transcript.run(f"cluster certificates --rotate {rotation}", DATE, home)


def test_cluster_document_and_repair(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {"proc:web": resource("node1", max_restart="many")})
    with compare_with_golden("cluster document", cluster.directory) as transcript:
        transcript.run("cluster document")
        for words in ("", " max_restart --set 3", " max_restart --set few", " max_restart --delete", " max_restart"):
            transcript.run(f"cluster document resources proc:web{words}")
        transcript.run_refused(
            "cluster document",
            "resources --delete",
            "--delete",
            "settings --set {} --delete",
            "lock/agent/node1 --delete",
            "resources proc:b",
            "resources proc:web max_restart --set many",
            "settings rebalance_threshold --set 1e400",
        )
    with compare_with_golden("cluster repair", cluster.directory) as transcript:
        transcript.run("cluster repair")

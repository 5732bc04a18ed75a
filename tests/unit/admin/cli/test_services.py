"""hacore add, set, remove, restart, move and stop. Their golden files show the refusals."""

import tomllib
from typing import Any

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.services.local_host import StartedConfigs
from tests.support.json_answers import decode_error
from tests.unit.admin.cli.fake_cluster import MEMBERS, RESOURCES, FakeCluster, make_record, resource

ADD = "add proc:new --node node1 --command 'exec ./new'"


# -------------------------------------------------------------------------------------------------- configuration


def test_add_writes_what_was_given(populated_cluster: FakeCluster) -> None:
    others = populated_cluster.resources
    populated_cluster.run_ok(f"{ADD} --max-restart 3 --stop-timeout 2.5 --state stopped --no-failback --comment grüße")
    config = {"command": "exec ./new", "stop_timeout_s": 2.5}
    added = resource("node1", "stopped", max_restart=3, failback=False, comment="grüße", config=config)
    assert populated_cluster.resources == {**others, "proc:new": added}


def test_settings_are_set_and_removed(cluster: FakeCluster) -> None:
    cluster.run_ok(
        f"{ADD} --set environment.A=text --set stop_timeout=2.5 --set directory=/srv/a=b --set environment.B=1"
    )
    config = cluster.resources["proc:new"]["config"]
    assert config.pop("environment") == {"A": "text", "B": "1"}
    assert config == {"command": "exec ./new", "stop_timeout_s": 2.5, "directory": "/srv/a=b"}
    cluster.run_ok("set proc:new --set environment.A= --set stop_timeout= --set nothing=")
    config = cluster.resources["proc:new"]["config"]
    assert config == {"command": "exec ./new", "directory": "/srv/a=b", "environment": {"B": "1"}}


@pytest.mark.parametrize("text", ["8080", "1.10", "true", "null", '"quoted"', '["a"]', '{"file": "/etc/a"}'])
def test_text_is_stored_as_typed(cluster: FakeCluster, text: str) -> None:
    cluster.run_ok(f"{ADD} --set", f"environment.PORT={text}")
    assert cluster.resources["proc:new"]["config"]["environment"] == {"PORT": text}


@pytest.mark.parametrize(
    ("setting", "stored"),
    [
        ("parameters.a=1e999", {"parameters": {"a": "1e999"}}),
        ("parameters.a=1.10", {"parameters": {"a": "1.10"}}),
        ("parameters.a=24", {"parameters": {"a": 24}}),
        ('parameters={"a": 1}', {"parameters": {"a": 1}}),
        ("require_link=0", {"require_link": "0"}),
        ("check_level=10", {"check_level": 10}),
        ("validate=false", {"validate": False}),
    ],
)
def test_setting_is_parsed_by_its_type(cluster: FakeCluster, setting: str, stored: dict[str, object]) -> None:
    cluster.run_ok("add ocf:x --node node1 --set agent=no:such --set", setting)
    assert cluster.resources["ocf:x"]["config"] == {"agent": "no:such", **stored}


def test_setting_of_a_member_is_parsed_by_its_type(cluster: FakeCluster) -> None:
    cluster.run_ok(
        "add group:x --node node1 --members proc:a,proc:b --set a.command=true --set", 'b.command=["sleep", "9"]'
    )
    config = cluster.resources["group:x"]["config"]
    assert config["a"] == {"command": "true"}
    assert config["b"] == {"command": ["sleep", "9"]}


@pytest.mark.parametrize(
    "sid", ["proc:", ":web", "proc:a b", "proc:../x", "proc:" + "x" * 64, "", "proc:web\n", "\udcff"]
)
def test_bad_service_id_is_refused(cluster: FakeCluster, sid: str) -> None:
    assert ("bad service id" if ":" in sid else "type") in cluster.run_refused("add", sid, "--command", "x")


@pytest.mark.parametrize(
    "words",
    [
        "--state running",
        "--max-restart -1",
        "--max-restart many",
        "--stop-timeout -1",
        "--comment \udcff",
        "--set directory",
        "--set =x",
        "--set environment.=x",
        "--set environment.A=\udcff",
        "--unknown",
    ],
)
def test_usage_errors(populated_cluster: FakeCluster, words: str) -> None:
    populated_cluster.run_usage_error(f"{ADD} {words}")
    populated_cluster.run_usage_error(f"set proc:web {words}")


@pytest.mark.parametrize(
    ("kind", "first", "same", "different"),
    [
        ("unit", "unit=nginx.service", "unit=nginx.service", "unit=web.service"),
        (
            "ocf",
            "agent=heartbeat:IPaddr2 --set parameters.ip=192.0.2.7",
            "parameters.ip=192.0.2.7 --set parameters.cidr_netmask=24",
            "parameters.ip=192.0.2.8",
        ),
        (
            "ocf",
            "agent=heartbeat:Filesystem --set parameters.device=/dev/b",
            "parameters.device=/dev/b",
            "parameters.device=/dev/c",
        ),
    ],
)
def test_second_service_for_the_same_thing_is_refused(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, *, kind: str, first: str, same: str, different: str
) -> None:
    """Each would run it, on different nodes. An ignored service does not count, until it is managed again."""
    monkeypatch.setenv("OCF_ROOT", "/nonexistent")  # agents need not be installed where services are configured
    cluster.run_ok(f"add {kind}:first --node node1 --set {first}")
    add, change = f"add {kind}:second --node node1 --set {first}", f"set {kind}:second"
    refusal = cluster.run_refused(f"{add} --set {same}")
    assert f"{kind}:first manages " in refusal
    cluster.run_ok(f"{add} --set {different}")
    assert cluster.run_refused(f"{change} --set {same}") == refusal
    cluster.run_ok(f"{change} --state unmanaged --set {same}")
    assert cluster.run_refused(f"{change} --state started") == refusal
    cluster.run_ok(f"set {kind}:first --state unmanaged")
    cluster.run_ok(f"{change} --state started")


def test_set_changes_what_is_given_only(cluster: FakeCluster) -> None:
    config = {"command": "exec ./a", "directory": "/srv", "environment": {"A": "b"}, "stop_timeout_s": 1}
    cluster.put(RESOURCES, {"proc:a": {"node": "node2", "max_restart": 5, "comment": "c", "config": config}})
    assert cluster.change("set proc:a --state stopped").changed
    cluster.run_ok("set proc:a --command 'exec ./b' --stop-timeout 7 --no-failback")
    assert cluster.resources["proc:a"] == {
        "version": 1,
        "node": "node2",
        "state": "stopped",
        "max_restart": 5,
        "failback": False,
        "comment": "c",
        "config": {**config, "command": "exec ./b", "stop_timeout_s": 7.0},
    }
    cluster.run_ok("set proc:a --comment '' --failback --state started")
    assert cluster.resources["proc:a"].keys() == {"node", "max_restart", "config", "version"}


def put_record(cluster: FakeCluster, sid: str, state: str, **more: Any) -> None:
    cluster.put_record(sid, make_record(state, **more))


def test_remove_of_a_stopped_service_needs_no_option(populated_cluster: FakeCluster) -> None:
    put_record(populated_cluster, "proc:db", "stopped")
    populated_cluster.run_ok("remove proc:db")
    assert sorted(populated_cluster.resources) == ["proc:old", "proc:own", "proc:web"]


@pytest.mark.parametrize("state", ["new", "started", "error"])
def test_remove_of_a_running_service_needs_an_option(populated_cluster: FakeCluster, state: str) -> None:
    put_record(populated_cluster, "proc:web", state)
    assert "--leave-running" in populated_cluster.run_refused("remove proc:web")
    populated_cluster.run_ok("remove proc:web --leave-running")


@pytest.mark.parametrize("state", ["migrate", "relocate", "freeze", "fence", "recovery"])
@pytest.mark.parametrize("option", ["--stop", "--leave-running"])
def test_remove_of_a_changing_service_is_refused(populated_cluster: FakeCluster, state: str, option: str) -> None:
    put_record(populated_cluster, "proc:web", state)
    assert "is between two states; wait" in populated_cluster.run_refused("remove proc:web", option)


def test_remove_keeps_a_service_that_cannot_be_stopped(populated_cluster: FakeCluster) -> None:
    with populated_cluster.run_master(answers={"request_stop": "stuck"}):
        result = populated_cluster.run_expecting(1, "remove proc:web --stop")
    assert "fix the cause, then run `hacore stop proc:web`" in result.stderr
    assert populated_cluster.resources["proc:web"]["state"] == "disabled"


def test_remove_does_not_stop_an_unmanaged_service(populated_cluster: FakeCluster) -> None:
    assert "remove it without --stop" in populated_cluster.run_refused("remove proc:own --stop")
    populated_cluster.run_ok("remove proc:own")


# --------------------------------------------------------------------------------------------------------- restart


@pytest.mark.parametrize(
    ("words", "warns", "versions"),
    [
        ("--state started", False, (0, 0)),
        ("--max-restart 3 --comment x --restart now", False, (0, 0)),
        ("--stop-timeout 5", False, (0, 0)),
        ("--command 'exec sleep 1000'", False, (0, 0)),
        ("--command ./b", True, (1, 0)),
        ("--command ./b --restart now", False, (1, 1)),
        ("--set directory=/srv --command x --restart now", False, (1, 1)),
    ],
)
def test_set_warns_if_a_change_waits_for_a_restart(
    populated_cluster: FakeCluster, words: str, warns: bool, versions: tuple[int, int]
) -> None:
    put_record(populated_cluster, "proc:web", "started", running=True)
    result = populated_cluster.run_expecting(0, f"set proc:web {words}")
    assert ("run `hacore restart proc:web`" in result.stderr) == warns
    new = populated_cluster.resources["proc:web"]
    assert (new.get("version", 0), new.get("restart_version", 0)) == versions


def test_change_of_a_stopped_service_needs_no_restart(populated_cluster: FakeCluster) -> None:
    put_record(populated_cluster, "proc:db", "stopped")
    assert populated_cluster.run_expecting(0, "set proc:db --command 'exec ./b'").stderr == ""


def test_each_restart_is_a_new_one(populated_cluster: FakeCluster) -> None:
    put_record(populated_cluster, "proc:web", "started", running=True)
    for number in (1, 2):
        populated_cluster.run_ok("restart proc:web")
        assert populated_cluster.resources["proc:web"]["restart_version"] == number


def test_secrets_are_configured_by_their_files(cluster: FakeCluster) -> None:
    cluster.run_ok("add proc:a --node node1 --command x --secret environment.PASSWORD=/etc/a")
    assert cluster.resources["proc:a"]["config"]["environment"] == {"PASSWORD": {"file": "/etc/a"}}
    assert cluster.run_json("export")["services"]["proc:a"]["environment"] == {"PASSWORD": {"file": "/etc/a"}}


# ------------------------------------------------------------------------------------------------------- commands


def test_commands_are_queued_in_order(populated_cluster: FakeCluster) -> None:
    populated_cluster.run_ok("move proc:web node2")
    populated_cluster.run_ok("move proc:db node3 --restart")
    assert populated_cluster.queued_commands() == [
        "migrate proc:web node2",
        "relocate proc:db node3",
    ]
    assert populated_cluster.value("commands")["last_id"] == 2


def test_last_request_wins_without_a_master(populated_cluster: FakeCluster) -> None:
    for verb, state in (("stop", "stopped"), ("start", "started"), ("stop", "stopped")):
        populated_cluster.run_ok(verb, "proc:web")
        exported = tomllib.loads(populated_cluster.run_ok("export"))["services"]["proc:web"]
        assert exported.get("state", "started") == state
    assert populated_cluster.queued_commands() == []


def test_current_node_is_taken_from_the_record(populated_cluster: FakeCluster) -> None:
    put_record(populated_cluster, "proc:web", "started", node="node2")
    assert "proc:web is already on node2" in populated_cluster.run_refused("move proc:web node2")
    populated_cluster.run_ok("move proc:web node1")


@pytest.mark.parametrize(("sid", "state"), [("proc:db", "stopped"), ("proc:old", "disabled")])
def test_stop_can_be_repeated(populated_cluster: FakeCluster, sid: str, state: str) -> None:
    with populated_cluster.run_master():
        populated_cluster.run_ok("stop", sid, "--timeout", "10")
    assert populated_cluster.resources[sid]["state"] == state


def test_errors_without_services_and_nodes(cluster: FakeCluster) -> None:
    assert "there are none yet" in cluster.run_refused("stop proc:x")
    cluster.put(MEMBERS, None)
    assert "there are none yet" in cluster.run_refused(ADD)


# ------------------------------------------------------------------------------------------------------------ wait


def test_remove_with_stop_waits_for_a_stop_in_progress(cluster: FakeCluster) -> None:
    cluster.put("resources", {"proc:a": resource("node1", "stopped")})
    put_record(cluster, "proc:a", "request_stop")
    assert "is between two states; wait" in cluster.run_refused("remove proc:a --leave-running")
    assert decode_error(cluster.run("remove proc:a --stop --timeout 0 --json")).kind is ErrorKind.TIMEOUT
    assert cluster.resources["proc:a"]["state"] == "disabled"


@pytest.mark.parametrize("sid", ["proc:db", "proc:old", "proc:own"])
def test_start(populated_cluster: FakeCluster, sid: str) -> None:
    with populated_cluster.run_master():
        populated_cluster.run_ok("start", sid, "--timeout", "60")
    assert populated_cluster.records[sid]["running"]


@pytest.mark.parametrize(("command", "is_changed"), [("exec ./web 8002", False), ("exec ./web 8003", True)])
def test_add_warns_of_an_instance_with_another_command(cluster: FakeCluster, command: str, is_changed: bool) -> None:
    StartedConfigs(cluster.directory / "nodes/node1").write("proc:web", {"command": "exec ./web 8002"})
    result = cluster.run("add proc:web --node node1 --command", command)
    assert (result.exit_code, "hacore restart proc:web" in result.stderr) == (0, is_changed)

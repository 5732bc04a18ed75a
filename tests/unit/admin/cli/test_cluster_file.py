"""hacore export, apply and plan failures."""

from __future__ import annotations

import json
import tomllib
from pathlib import Path

import jsonschema
import pytest

from hacore.admin.api.cluster_file import read_cluster_file
from hacore.admin.cli.service_commands import ServiceAddition
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RULES
from hacore.core.documents.resources import resources_of
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Committed, Conflict, Unavailable
from hacore.linux.clock import time_of_day_s
from hacore_lab.local.sqlite import SqliteStore
from tests.support.json_answers import decode_answer
from tests.support.repository import ROOT
from tests.unit.admin.cli.fake_cluster import RESOURCES, SETTINGS, FakeCluster, resource
from tests.unit.admin.cli.installed_agents import agents
from tests.unit.admin.cli.transcript import compare_with_golden

__all__ = ["agents"]

NODES = 'nodes = ["node1", "node2", "node3"]\n'
WEB = '[services."proc:web"]\ncommand = "web"\n'
DB = '[services."proc:db"]\ncommand = "db"\n'
APART = '[rules.apart]\nservices = ["proc:db", "proc:web"]\napart = true\n'
ORDER = '[rules.order]\nservices = ["proc:web"]\nafter = ["proc:db"]\nstrict = true\n'
DEVICE = '[[fence_devices.node1]]\nagent = "fence_bmc"\nparameters = { ip = "10.0.0.1", password = { file = "/p" } }\n'
ALL = f'{NODES}[settings]\nscheduler = "static"\ntiming.outage = "20s"\n{WEB}{DB}{APART}{DEVICE}'


def pin(sid: str, *nodes: str) -> str:
    priorities = ", ".join(f"{node} = 1" for node in nodes)
    return f'[rules.pin]\nservices = ["{sid}"]\nprefer = {{ {priorities} }}\nstrict = true\n'


def list_nodes(cluster: FakeCluster) -> dict[str, str]:
    return {sid: service["node"] for sid, service in cluster.resources.items()}


# ----------------------------------------------------------------------------------------------------------- apply


def test_file_is_applied_in_one_transaction_and_only_once(cluster: FakeCluster) -> None:
    before = cluster.snapshot().revision
    assert len(cluster.apply(ALL).differences) == 6
    seen = cluster.snapshot()
    assert {seen[key].revision for key in (RESOURCES, RULES, SETTINGS)} == {before + 1}
    assert seen.revision == before + 2, "the second transaction records the change in the history"
    assert not cluster.apply(ALL, "--prune").changed
    assert not cluster.apply(ALL).changed
    assert cluster.snapshot() == seen


def test_move_changes_neither_the_export_nor_a_later_apply(cluster: FakeCluster) -> None:
    text = WEB + 'node = "node2"\n'
    with cluster.run_master():
        cluster.apply(text, "--timeout 60")
        exported = cluster.run_ok("export")
        assert list_nodes(cluster) == {"proc:web": "node2"}
        cluster.run_ok("move proc:web node3 --timeout 60")
    assert not cluster.apply(text).changed
    assert (list_nodes(cluster), cluster.run_ok("export")) == ({"proc:web": "node3"}, exported)


def test_export_recreates_the_configuration(cluster: FakeCluster, tmp_path: Path) -> None:
    second = DEVICE.replace("10.0.0.1", "10.0.0.2") + "level = 5\n"
    cluster.apply(ALL + second + DEVICE.replace("10.0.0.1", "10.0.0.3"))
    assert [len(level) for level in cluster.value(SETTINGS)["fencing"]["node1"]] == [2, 1]
    exported = cluster.run_ok("export")
    assert not cluster.apply(exported, "--prune").changed
    (tmp_path / "other").mkdir()
    other = FakeCluster(tmp_path / "other")
    other.apply(exported)
    assert other.value(SETTINGS) == cluster.value(SETTINGS)
    assert other.run_ok("export") == exported
    other.store.close()


DESIGN = """\
[services."unit:postgresql"]
prefer = ["node2"]
health.tcp = "127.0.0.1:5432"

[services."proc:app"]
command = "exec /srv/app/run"
user = "app"
requires = ["unit:postgresql"]
stop_timeout = "30s"
"""
DETAILS = """\
[services."group:shop"]
members = ["ocf:ip", "proc:memory"]
state = "unmanaged"
never_on = ["node3"]
needs = ["up"]
ip = { agent = "lab:agent", parameters.wait_s = 3, start_timeout = 120, health.tcp = "a:1", health.interval = "5s" }
"proc:memory" = { command = ["a", "b"], environment.TOKEN.file = "/token" }

[rules.tie]
services = ["proc:app"]
prefer = { node1 = 1, node2 = 1 }

[rules."proc:app/after"]
services = ["proc:app"]
after = ["group:shop"]
timeout = "1min"

[every_node.up]
health = { tcp = "a:1", start_period = "1h" }
"""
MISTAKES = """\
[services."proc:app"]
command = '''
  [exec]
'''
max_restart = "3"
state = "off"
stop_timeout_s = 30
health.intervall = "5s"
requires = ["proc:bd"]
prefer = ["node9"]
memory = 4

[services."proc:db"]
config.command = "db"

[services."group:shop"]
members = ["ocf:ip"]
ip.start_timeout = "soon"

[services."prog:x"]

[rules.home]
type = "node-affinity"
resources = ["proc:db"]
nodes = ["node1"]

[[fence_devices.node1]]
agent = "fence_bmc"
[[fence_devices.node1]]
agent = "fence_bmc"
levl = 2
"""
CONTRADICTIONS = """\
[services."proc:web"]
comand = "web"
after = ["proc:web"]
prefer = ["nod1"]
health.interval = "5s"

[services."proc:db"]
command = "db"
together = ["proc:web"]
apart = ["proc:web"]
requires = ["web"]
only_on = ["node1", "node2", "node1"]

[services."group:a"]
members = ["unit:nfs"]
failback = "no"

[services."group:b"]
members = ["unit:nfs"]

[rules.up]
services = ["proc:wbe"]
check.retries = 2
"""
GUESSES = """\
[services."proc:app"]
command = "app"
health_tcp = "a:1"
target-role = "Stopped"
restart = "always"
state = "disabled"
health.tcp = 5432

[timing]
outage = "20s"

["proc:other"]
"""


def test_output_of_apply(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    with cluster.run_master():
        cluster.apply(WEB + DB + 'avoid = ["node3"]', "--timeout 60")
    monkeypatch.chdir(cluster.directory)
    changed = WEB.replace('"web"', '"web2"') + f'stop_timeout = 120\n{DB}only_on = ["node3"]'
    with compare_with_golden("apply", cluster.directory) as shell, cluster.assert_unchanged():
        for text, options in (
            (changed, " --dry-run --restart now"),
            (MISTAKES, ""),
            (CONTRADICTIONS, ""),
            (GUESSES, " --prune"),
            (WEB + "stop_timeout = 30s", ""),
        ):
            cluster.write_file(text)
            shell.run(f"apply cluster.toml{options}")


def test_output_of_export(cluster: FakeCluster) -> None:
    file = read_cluster_file(Path(cluster.write_file(DESIGN + DETAILS)))
    services = {sid: dump(service) | {"node": "node1"} for sid, service in file.services.items()}
    assert services["proc:app"]["config"] == {"command": "exec /srv/app/run", "user": "app", "stop_timeout_s": 30}
    assert services["group:shop"]["member_health"] == {"ip": {"tcp": "a:1", "interval_s": 5}}
    services["proc:old"] = {"node": "node1", "state": "disabled", "config": {"command": "old", "environment": {}}}
    cluster.write(**{RESOURCES: services, RULES: dump(file.rules)})
    with compare_with_golden("export", cluster.directory) as shell:
        shell.run_each("export", "", "proc:app", "unit:postgresql --json", "proc:ap")
    with cluster.assert_unchanged():
        assert not cluster.apply(cluster.run_ok("export"), "--prune").changed


def test_only_a_service_whose_start_has_changed_is_restarted(cluster: FakeCluster) -> None:
    with cluster.run_master():
        cluster.apply(WEB + DB, "--timeout 60")
    changed = WEB.replace('"web"', '"web2"') + DB + "stop_timeout = 5\n"
    assert cluster.apply(changed, "--restart now").warnings == []
    versions = {sid: (new.version, new.restart_version) for sid, new in resources_of(cluster.snapshot()).items()}
    assert versions == {"proc:web": (1, 1), "proc:db": (0, 0)}


def test_restart_can_follow_in_a_later_run(cluster: FakeCluster) -> None:
    with cluster.run_master():
        cluster.apply(WEB, "--timeout 60")
    path = cluster.write_file(WEB.replace('"web"', '"web2"'))
    for is_changed in (True, False):
        answer = cluster.run_json("apply", path)
        assert (answer["changed"], [warning["code"] for warning in answer["warnings"]]) == (
            is_changed,
            ["restart_needed"],
        )
    for restarts in (["proc:web"], []):
        answer = cluster.run_json("apply", path, "--restart", "now")
        assert (answer["changed"], answer["restarts"], answer["warnings"]) == (bool(restarts), restarts, [])


def test_copy_elsewhere_is_reported(cluster: FakeCluster) -> None:
    cluster.put("heartbeat/node1", {"at_s": time_of_day_s() + 1000})
    assert "hacore is not online on node2, node3, so" in cluster.run("apply", cluster.write_file(WEB)).stderr
    cluster.run_round()
    cluster.put("presence/node3", {cluster.records["proc:web"]["request_id"]: "running"})
    assert "already runs on node3" in cluster.run_expecting(1, "apply --timeout 60", cluster.write_file(WEB)).stderr


def test_wait_fails_while_the_master_holds_a_change_back(cluster: FakeCluster) -> None:
    text = '[services."ocf:ip"]\nagent = "heartbeat:IPaddr2"\nparameters.ip = "192.0.2.7"'
    with cluster.run_master():  # its nodes do not answer the search for a change
        cluster.apply(text, "--timeout 60")
        for _ in range(2):
            answer = cluster.run_expecting(1, "apply --timeout 1", cluster.write_file(text.replace(".7", ".8")))
            assert "ocf:ip is held back: its new configuration" in answer.stderr


def test_rule_keeps_its_service_from_being_pruned(cluster: FakeCluster) -> None:
    cluster.apply(WEB + DB + ORDER)
    assert cluster.apply_refused(WEB + ORDER, "--prune") == "rules.order: there is no service proc:db"
    cluster.put(RESOURCES, {"proc:web": cluster.resources["proc:web"]})
    assert "rule order names proc:db, which does not exist" in cluster.run("export").stderr


def test_node_counts_when_a_service_is_managed_again(cluster: FakeCluster) -> None:
    cluster.apply(WEB + 'state = "unmanaged"')
    assert cluster.apply(WEB + 'node = "node3"\nstate = "started"').plan["nodes"] == {"proc:web": "node3"}
    assert list_nodes(cluster) == {"proc:web": "node3"}


def test_only_prune_removes_and_never_a_running_service(cluster: FakeCluster) -> None:
    with cluster.run_master():
        cluster.apply(ALL)
        cluster.run_ok("start proc:db --timeout 60")
        assert not cluster.apply(WEB).changed
        assert "proc:db is not in the file, and may be running" in cluster.apply_refused(WEB, "--prune")
        cluster.run_ok("stop proc:db --timeout 60")
    cluster.apply(WEB, "--prune")
    assert (list(list_nodes(cluster)), cluster.value(RULES), cluster.value(SETTINGS)) == (["proc:web"], {}, {})


def test_service_that_starts_during_the_apply_is_not_pruned(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.apply(WEB + DB)
    transact = SqliteStore.transact

    def after_master(store: SqliteStore, *arguments: dict[str, JSON]) -> Committed | Conflict | Unavailable:
        monkeypatch.setattr(SqliteStore, "transact", transact)
        with cluster.run_master():
            return transact(store, *arguments)

    monkeypatch.setattr(SqliteStore, "transact", after_master)
    assert "may be running" in cluster.run("apply", cluster.write_file(WEB), "--prune").stderr
    assert "proc:db" in list_nodes(cluster)


def test_secrets_are_masked_and_the_mask_is_refused(cluster: FakeCluster) -> None:
    text = WEB + 'environment = { A = "5ecret", B = { file = "/b" } }\n'
    outputs = [
        cluster.run_ok(f"apply {options}", cluster.write_file(text))
        for options in ("--dry-run --json", "--dry-run", "")
    ]
    outputs += [
        cluster.run_ok("apply", cluster.write_file(text.replace("5ecret", "5ecret2"))),
        cluster.run_ok("export"),
    ]
    assert all("***" in output and "5ecret" not in output for output in outputs)
    place = 'services."proc:web".environment.A'
    assert f"{place} is masked;" in cluster.run("export").stderr
    assert cluster.apply_refused(outputs[-1]).startswith(f"{place}: *** stands for")
    assert not cluster.apply(cluster.run_ok("export --secrets")).changed
    assert "***" in cluster.run_refused("set proc:web --set 'environment.A=***'")
    masked = cluster.run_ok("cluster document resources")
    assert "***" in cluster.run_refused("cluster document resources --set", masked)


NEEDED = 'needs = ["up"]\n[every_node.up]\n'


@pytest.mark.parametrize("check", ['http = "http://localhost/?token=5ecret"', 'command = "PGPASSWORD=5ecret psql"'])
def test_secrets_in_checks_are_masked(cluster: FakeCluster, check: str) -> None:
    group = '[services."group:g"]\nmembers = ["proc:db"]\ndb.command = "db"\n'
    text = f"{group}db.health.{check}\n{WEB}health.{check}\n{NEEDED}health.{check}\n"
    outputs = [cluster.run_ok("apply", cluster.write_file(text))]
    outputs += [cluster.run_ok(words) for words in ("export --json", "export proc:web", "export")]
    assert all("***" in output and "5ecret" not in output for output in outputs)
    assert (
        cluster.run("apply", cluster.write_file(outputs[-1])).stderr.count(
            "*** stands for a hidden value; write the value\n"
        )
        == 3
    )
    assert not cluster.apply(cluster.run_ok("export --secrets")).changed


def test_changes_show_no_secret_of_a_check(cluster: FakeCluster) -> None:
    cluster.apply(WEB, "--no-wait")
    file = cluster.write_file(f'{WEB}{NEEDED}health.command = "probe --token 5ecret"')
    for line in (
        f"apply {file} --no-wait",
        "add proc:new --command 'serve --token 5ecret' --set environment.KEY=5ecret --dry-run",
        "set proc:web --set environment.KEY=5ecret --dry-run",
        "cluster rule up --remove",
    ):
        assert "5ecret" not in cluster.run_ok(line, "--json"), line


def test_export_of_checks_without_secrets_can_be_applied(cluster: FakeCluster) -> None:
    text = f'{WEB}health.http = "http://localhost/?full=1"\n{NEEDED}health.command = "ping -c 1 192.0.2.1"\n'
    cluster.apply(text)
    assert not cluster.apply(cluster.run_ok("export")).changed


SCHEMA_ERRORS = {
    WEB + "directry = '/'": "directry: unknown key; did you mean directory?",
    WEB + "directory = 'srv'": "directory: must be an absolute path",
    WEB + "stop_timeout = '3 weeks'": "stop_timeout: '3 weeks' is not a duration",
    WEB + "memory = '4'": "memory '4' is not a number with one of the units",
    WEB + "health = { tcp = 'a:1', interval_s = 3 }": "health.interval_s: unknown key; write interval",
    '[services."ocf:a"]': "agent is missing",
    '[services."container:a"]\ncompose = "/c"\nengine = "lxc"': "engine: must be docker or podman",
    '[services."group:g"]\nmembers = ["unit:a"]\na.unti = "b"': "a.unti: unknown key; did you mean unit?",
    "[service.x]": "service: unknown key; did you mean services?",
    "services = 1": "services: must be a table",
    'nodes = "node1"': "nodes: must be a list of nodes",
    WEB + "max_restarts = 1": 'services."proc:web".max_restarts: unknown key; did you mean max_restart?',
    WEB + "version = 7": 'services."proc:web".version: unknown key',
    WEB + 'max_restart = "3"': 'services."proc:web".max_restart: must be a whole number',
    WEB + 'state = "on"': "state: must be one of started, stopped, unmanaged",
    WEB + pin("proc:web", "node1").replace("true", '"true"'): "rules.pin.strict: must be true or false",
    WEB + pin("proc:web", "node1").replace("strict", "stric"): "rules.pin.stric: unknown key",
    '[settings]\nscheduler = "best"': "settings.scheduler: scheduler 'best' is not one of",
    "[settings]\nrebalance = 1": "settings.rebalance: rebalance is 1, but must be true or false",
    "[settings]\ntiming.outage_s = 1": "settings.timing.outage_s: unknown setting",
    DEVICE + "level = 0": "fence_devices.node1[0].level: must be a whole number of at least 1",
    DEVICE + "plug = 1": "fence_devices.node1[0].plug: unknown key",
}
OTHER_ERRORS = {
    "": "is empty",
    "[a": "is not valid TOML",
    "[settings]\ntiming.outage = inf": "settings.timing: value: Out of range",
    "[settings]\ntiming.outage = -5": "'-5' is not a duration",
    "settings" + ".a" * 200 + " = 1": "tables and lists are nested more than 100 deep (at line 1)",
    WEB + 'node = "node9"': 'services."proc:web".node: node9 is not a node of this cluster',
    WEB + 'comment = "\\u0000"': "services.\"proc:web\": value comment: '\\x00' contains a NUL",
    WEB.replace("proc:", ""): "services.web: ",
    WEB + pin("proc:wep", "node1"): "rules.pin.services: there is no service proc:wep; did you mean proc:web?",
    WEB + pin("proc:web", "node9"): "rules.pin.prefer: node9 is not a node of this cluster",
    WEB + '[rules.x]\nservices = ["proc:web"]\nafter = ["proc:web"]': "rules.x: ",
    "[settings]\ntiming.lock_ttl_s = 1": "settings.timing.lock_ttl_s: lock_ttl_s is no setting",
    DEVICE.replace("node1", "node9"): "fence_devices.node9: node9 is not a node of this cluster",
}


@pytest.mark.parametrize(("text", "error"), (SCHEMA_ERRORS | OTHER_ERRORS).items())
def test_mistake_is_located_and_nothing_is_written(cluster: FakeCluster, text: str, error: str) -> None:
    assert error in cluster.apply_refused(text)


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (DEVICE + DEVICE.replace("node1", "node2"), "already has this device"),
        ('[services."unit:a"]\n[services."group:b"]\nmembers = ["unit:a"]', "manages unit:a already"),
    ],
)
def test_conflict_is_reported_at_both_places(cluster: FakeCluster, text: str, error: str) -> None:
    with cluster.assert_unchanged():
        lines = cluster.run_expecting(1, "apply", cluster.write_file(text)).stderr.splitlines()
    assert [error in line for line in lines] == [True, True]


def test_schema_agrees_with_apply(cluster: FakeCluster) -> None:
    validator = jsonschema.Draft202012Validator(json.loads(cluster.run_ok("export --schema")))
    validator.check_schema(validator.schema)
    cluster.apply(ALL)
    for text in (ALL, DESIGN + DETAILS, cluster.run_ok("export")):
        validator.validate(tomllib.loads(text))
    assert [text for text in SCHEMA_ERRORS if validator.is_valid(tomllib.loads(text))] == []


def test_file_of_the_guide_survives_failures(cluster: FakeCluster) -> None:
    text = (ROOT / "docs/services.md").read_text().partition("```toml")[2].partition("```")[0]
    assert len(cluster.run_json("plan failures", cluster.write_file(text))["protected"]) == 2


def test_unreadable_service_is_neither_left_out_nor_added_again(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {"proc:web": resource("node3", "on")})
    assert "how to repair" in cluster.apply_refused(WEB)
    assert "how to repair" in cluster.run_refused("export")


def test_other_nodes_in_the_file_are_reported(cluster: FakeCluster) -> None:
    (warning,) = cluster.run_json("apply", cluster.write_file('nodes = ["node1"]'))["warnings"]
    assert warning["code"] == "nodes_differ"


# ------------------------------------------------------------------------------------------------- the first node


def test_first_nodes_follow_the_rules(cluster: FakeCluster) -> None:
    cluster.apply(WEB + DB + APART + pin("proc:web", "node1"))
    assert list_nodes(cluster) == {"proc:web": "node1", "proc:db": "node2"}


def test_add_chooses_the_online_node_with_the_least_load(cluster: FakeCluster) -> None:
    cluster.configure("proc:a")
    with cluster.run_master(online=["node1", "node3"]):
        assert decode_answer(cluster.run("add proc:b --command b --json"), ServiceAddition).node == "node3"


def test_service_that_still_has_a_record_returns_to_its_node(cluster: FakeCluster) -> None:
    with cluster.run_master():
        cluster.apply(WEB + 'node = "node3"', "--timeout 60")
    cluster.put(RESOURCES, {})
    cluster.apply(WEB)
    assert list_nodes(cluster)["proc:web"] == cluster.records["proc:web"]["node"] == "node3"


# --------------------------------------------------------------------------------------------------- plan failures

NO_STORE = NODES + "store_members = []\n"


@pytest.mark.parametrize(
    ("text", "count", "losses"),
    [
        (ALL, 1, []),
        (NODES + WEB + DB + 'state = "stopped"\n' + ORDER, 1, [": proc:web"]),
        (NODES + WEB + DB + ORDER + pin("proc:db", "node2"), 1, ["node2: proc:db"]),
        (
            NODES + WEB + 'node = "node2"\n' + DB + ORDER + pin("proc:db", "node2"),
            1,
            ["node2: proc:db", "node2: proc:web"],
        ),
        (NODES + 'store_members = ["w"]\n' + WEB, 1, ["w: proc:web"]),
        (NODES + WEB + DB + pin("proc:db", "node2"), 1, ["node2: proc:db"]),
        (NODES + WEB + DB + 'state = "stopped"\n' + pin("proc:db", "node2"), 1, []),
        (NO_STORE + WEB + DB + pin("proc:db", "node2"), 2, ["node2: proc:db"]),
        (NO_STORE + WEB + pin("proc:web", "node1", "node3"), 2, ["node1 node3: proc:web"]),
        (NO_STORE + WEB, 9, ["node1 node2 node3: proc:web"]),
        (NODES + WEB, 2, ["node1 node2: proc:web", "node1 node3: proc:web", "node2 node3: proc:web"]),
        ('nodes = ["a", "b"]\n' + WEB, 1, ["a: proc:web", "b: proc:web"]),
        ('nodes = ["a", "b"]\nstore_members = ["a", "b", "w"]\n' + WEB + DB + APART, 1, ["a: proc:db", "b: proc:web"]),
    ],
)
def test_failures_of_nodes(cluster: FakeCluster, text: str, count: int, losses: list[str]) -> None:
    answer = cluster.run(f"-C /nowhere plan failures --nodes {count} --json", cluster.write_file(text))
    found = [f"{' '.join(loss['nodes'])}: {' '.join(loss['services'])}" for loss in json.loads(answer.stdout)["losses"]]
    assert (found, answer.exit_code) == (losses, int(bool(losses)))


def test_previews_state_what_they_have_not_checked(cluster: FakeCluster) -> None:
    text = f'{NODES}[services."group:a"]\nmembers = ["ocf:b"]\nb.agent = "missing:Agent"\n'
    assert "not checked: whether each node has" in cluster.run_ok("apply --dry-run", cluster.write_file(text))

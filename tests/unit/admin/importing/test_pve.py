"""The import from Proxmox VE HA keeps the meaning of its files, or states the difference."""

import re
import tomllib
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.admin.api.cluster_file import ClusterFile, read_cluster_file
from hacore.admin.importing import translate_files
from hacore.admin.importing.translation import MalformedSourceError, Translation
from hacore.core.documents.compiled_rules import CompiledRules
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rules import NodeAffinity
from tests.unit.admin.cli.fake_cluster import FakeCluster

NODES = ["node1", "node2", "node3"]
GUESTS = "vm: 100\n\nvm: 101\n\nvm: 102\n\nvm: 103\n"


def section(*lines: str) -> str:
    return "\n\t".join(lines) + "\n\n"


def on(id_: str, sids: str, nodes: str, *more: str) -> str:
    return section(f"node-affinity: {id_}", f"resources {sids}", f"nodes {nodes}", *more)


def avoid(id_: str, sids: str, nodes: str, *more: str) -> str:
    return on(id_, sids, nodes, "affinity negative", *more)


def together(id_: str, sids: str = "vm:100,vm:101") -> str:
    return section(f"resource-affinity: {id_}", "affinity positive", f"resources {sids}")


def apart(id_: str, sids: str = "vm:100,vm:101") -> str:
    return together(id_, sids).replace("positive", "negative")


class PveDirectory:
    """A copy of /etc/pve with three nodes. node1 has the virtual machines, and node2 a container."""

    def __init__(self, path: Path) -> None:
        self.path = path
        for number in range(100, 104):
            self.write(f"nodes/node1/qemu-server/{number}.conf", "memory: 512\n")
        self.write("nodes/node2/lxc/200.conf", "")
        self.write("nodes/node3/lrm_status", "{}")

    def write(self, name: str, text: str) -> Path:
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        (self.path / name).write_text(text)
        return self.path / name

    def translate(self, **texts: str) -> Translation:
        for name, text in ({"resources": GUESTS} | texts).items():
            self.write(f"{name}.cfg" if name in {"datacenter", "replication"} else f"ha/{name}.cfg", text)
        return translate_files([self.path])

    def load(self, result: Translation) -> ClusterFile:
        return read_cluster_file(self.write("cluster.toml", result.render()))

    def compile(self, result: Translation) -> CompiledRules:
        return compile_rules(self.load(result).rules, NODES)


@pytest.fixture
def pve(tmp_path: Path) -> PveDirectory:
    return PveDirectory(tmp_path / "pve")


def list_findings(result: Translation) -> list[str]:
    return sorted(f"{it.fidelity} {it.code}: {it.origin.element}" for it in result.remarks if it.code)


def list_disabled(result: Translation) -> str:
    return "".join(id_ for id_, rule in result.rules.items() if rule.get("disable"))


# ---------------------------------------------------------------------------------------------------------- guests


def test_guests_keep_their_nodes_and_settings(pve: PveDirectory) -> None:
    options = "max_restart 3", "failback 0", "auto-rebalance 0", "comment caf%C3%A9%3A one%0A[two]", "state stopped"
    result = pve.translate(resources=section("vm: 100", "# a note", *options) + "ct: 200\r\n")
    settings = {"max_restart": 3, "failback": False, "rebalance": False, "comment": "café: one [two]"}
    services = {"vm:100": {"node": "node1", "state": "stopped", **settings}, "ct:200": {"node": "node2"}}
    assert tomllib.loads(result.render()) == {"nodes": NODES, "services": services}
    assert list_findings(result) == []


@pytest.mark.parametrize(
    ("line", "state"),
    [("", "started"), ("state enabled", "started"), ("state disabled", "stopped"), ("state ignored", "ignored")],
)
def test_enabled_and_a_missing_state_mean_started(pve: PveDirectory, line: str, state: str) -> None:
    assert pve.load(pve.translate(resources=section("vm: 100", line))).services["vm:100"].state == state


def test_single_files_do_not_show_the_nodes(pve: PveDirectory) -> None:
    rules = pve.write("b.txt", apart("a") + avoid("b", "vm:100", "node3"))
    result = translate_files([rules, pve.write("a.txt", "vm: 100\n\nvm: 101")])
    assert (result.nodes, result.services, list_disabled(result)) == (["node3"], {"vm:100": {}, "vm:101": {}}, "")
    guests = ["different node_unknown: vm 100", "different node_unknown: vm 101"]
    assert list_findings(result) == [*guests, "different nodes_unknown: list of nodes"]


def test_settings_alone_are_stated_to_lack_the_nodes(pve: PveDirectory) -> None:
    result = translate_files([pve.write("datacenter.cfg", "max_workers: 8")])
    assert list_findings(result) == ["different nodes_unknown: list of nodes"]


def test_guest_on_two_nodes_gets_none_unless_one_has_left(pve: PveDirectory) -> None:
    pve.write("nodes/gone/qemu-server/100.conf", "")
    assert list_findings(pve.translate()) == ["different node_unknown: vm 100"]
    nodes = "".join(f"  node {{\n    name: {node}\n  }}\n" for node in NODES)
    pve.write("corosync.conf", f"nodelist {{\n{nodes}}}\nservice {{\n  name: other\n}}\n")
    result = pve.translate()
    assert (result.nodes, result.services["vm:100"], list_findings(result)) == (NODES, {"node": "node1"}, [])


def test_two_nodes_are_a_stated_difference(pve: PveDirectory) -> None:
    pve.write("corosync.conf", "node {\n name: node1\n}\nnode {\n name: node2\n}\n")
    assert list_findings(pve.translate()) == ["different two_nodes: node node1"]


def test_obstacles_and_limits_of_a_start_are_stated(pve: PveDirectory) -> None:
    pve.write("nodes/node1/qemu-server/100.conf", "onboot: 1\n")
    pve.write("nodes/node1/qemu-server/101.conf", "onboot: 0\n\n[snapshot]\nonboot: 1\n")
    pve.write("nodes/Node4/lrm_status", "")
    result = pve.translate(resources=GUESTS + "\tmax_relocate 0", replication=section("local: 102-0", "target node2"))
    assert list_findings(result) == [
        "different max_relocate: max_relocate of vm 103",
        "different onboot: vm 100",
        "different replicated: vm 102",
        "refused node_name: node Node4",
    ]


# ------------------------------------------------------------------------------------------------ rules and groups


@pytest.mark.parametrize(
    ("rules", "nodes"),
    [
        (avoid("a", "vm:100", "node1,node2"), ("node3", "node1")),  # negative
        (on("a", "vm:100", "node1,node2:10,node3:9"), ("node2", "node1")),  # higher wins
        (on("a", "vm:100", "node1,node3:1"), ("node3", "node1")),  # no priority is 0
        (on("a", "vm:100", "node2", "disable"), ("node1", "node1")),  # bare disable
        (on("a", "vm:100", "node2", "disable 0") + together("b"), ("node2", "node2")),  # together
        (on("a", "vm:100", "node2:2,node3:1") + together("b"), ("node1", "node1")),  # dropped
    ],
)
def test_master_follows_the_imported_rules(pve: PveDirectory, rules: str, nodes: tuple[str, str]) -> None:
    text = pve.translate(rules=rules).render()
    cluster = FakeCluster(pve.path.parent)
    cluster.apply(text)
    cluster.settle(rounds=12)
    records = cluster.records
    cluster.store.close()
    assert (records["vm:100"]["node"], records["vm:101"]["node"]) == nodes


def test_only_strict_rules_forbid_nodes(pve: PveDirectory) -> None:
    strict = on("a", "vm:100", "node1", "strict 1") + avoid("b", "vm:101", "node1", "strict")
    result = pve.translate(rules=strict + on("c", "vm:102", "node1") + avoid("d", "vm:103", "node1", "strict 0"))
    rules = pve.compile(result)
    allowed = [[node for node in NODES if rules.allows(sid, node)] for sid in result.services]
    assert allowed == [["node1"], ["node2", "node3"], NODES, NODES]


@pytest.mark.parametrize(
    ("rules", "dropped"),
    [
        (on("a", "vm:100", "node1:2,node2:1") + together("b"), "ab"),
        (on("a", "vm:100", "node1:2,node2") + apart("b"), "ab"),
        (on("a", "vm:100", "node1:2,node2:2") + together("b"), ""),
        (on("a", "vm:100", "node1") + on("b", "vm:100", "node2") + on("c", "vm:101", "node2"), "ab"),
        (on("a", "vm:100", "node1") + avoid("b", "vm:100", "node2"), "ab"),
        (avoid("a", "vm:100", "node1") + avoid("b", "vm:101", "node2") + together("c"), "abc"),
        (avoid("a", "vm:100,vm:101", "node1,node2") + apart("b"), "ab"),
        (avoid("a", "vm:100,vm:101", "node1") + apart("b"), ""),
        (avoid("a", "vm:100", "node1,node2,node3"), "a"),
        (avoid("a", "vm:100", "node1:1") + avoid("b", "vm:101", "node1:0"), "a"),
        (together("a") + together("b", "vm:101,vm:102") + apart("c", "vm:100,vm:102"), "abc"),
        (apart("a", "vm:100,vm:101,vm:102,vm:103") + apart("b", "vm:100,vm:101,vm:102"), "a"),
        (together("a", "vm:100"), "a"),
    ],
)
def test_rules_that_proxmox_drops_are_disabled_with_the_reason(pve: PveDirectory, rules: str, dropped: str) -> None:
    result = pve.translate(rules=rules)
    assert list_disabled(result) == dropped
    assert sorted(it.entry[1] for it in result.remarks if it.code == "rule_dropped") == list(dropped)


def test_disabled_rule_conflicts_with_no_other(pve: PveDirectory) -> None:
    result = pve.translate(rules=avoid("a", "vm:100", "node1", "disable") + on("b", "vm:100", "node1"))
    assert (list_disabled(result), list_findings(result)) == ("a", [])


def test_group_becomes_a_rule_and_the_failback_of_its_guests(pve: PveDirectory) -> None:
    groups = section("group: a", "nodes node1:2,node2", "restricted 1", "nofailback 1", "comment fast")
    groups += section("group: b", "nodes node3") + section("group: unused", "nodes node3", "comment old")
    guests = section("vm: 100", "group a") + section("ct: 200", "group a") + section("vm: 101", "group b")
    result = pve.translate(resources=guests, groups=groups)
    file = pve.load(result)
    assert [service.failback for service in file.services.values()] == [False, False, True]
    assert file.rules == {
        "ha-group-a": NodeAffinity(["vm:100", "ct:200"], {"node1": 2, "node2": 0}, strict=True, comment="fast"),
        "ha-group-b": NodeAffinity(["vm:101"], {"node3": 0}),
    }
    assert list_findings(result) == []
    half_converted = pve.translate(resources=guests, rules=on("ha-group-b", "vm:101", "node2"))
    assert pve.load(half_converted) == file
    assert list_findings(half_converted) == ["different rule_replaced: node-affinity ha-group-b"]


def test_missing_guests_and_nodes_are_left_out_of_rules(pve: PveDirectory) -> None:
    rules = on("a", "vm:100,vm:999", "node1,gone") + on("b", "vm:101", "gone") + apart("c", "vm:101,vm:998")
    result = pve.translate(rules=rules)
    assert pve.load(result).rules == {"a": NodeAffinity(["vm:100"], {"node1": 0})}
    assert list_findings(result) == [
        "different guest_missing: node-affinity a",
        "different node_missing: node-affinity a",
        "refused guest_missing: resource-affinity c",
        "refused node_missing: node-affinity b",
    ]
    assert list_disabled(pve.translate(rules=on("a", "vm:100,vm:101", "node1,gone") + apart("b"))) == "ab"
    assert list(translate_files([pve.path / "ha/rules.cfg"]).rules) == ["a", "b"]


# -------------------------------------------------------------------------------------------------------- settings


def test_settings_are_translated_and_percent_become_fractions(pve: PveDirectory) -> None:
    options = ("=1", "-method=topsis", "-threshold=35", "-margin=1", "-hold-duration=6")
    crs = "ha=dynamic,ha-rebalance-on-start=1" + "".join(f",ha-auto-rebalance{option}" for option in options)
    result = pve.translate(datacenter=f"#notes\ncrs: {crs}\nha: shutdown_policy=migrate\nmax_workers: 8\nkeyboard: de")
    assert pve.load(result).settings == {
        "scheduler": "dynamic",
        "rebalance_on_start": True,
        "rebalance": True,
        "rebalance_threshold": 0.35,
        "shutdown_policy": "migrate",
        "max_workers": 8,
    }
    assert [it.code for it in result.remarks if it.code] == ["memory_limit", *["rebalance"] * 4]


def test_fraction_of_an_older_version_is_kept_and_stated(pve: PveDirectory) -> None:
    result = pve.translate(datacenter="crs: ha-auto-rebalance-threshold=0.4\nfencing: watchdog")
    assert result.settings == {"rebalance_threshold": 0.4}
    assert list_findings(result) == ["different fraction: setting crs.ha-auto-rebalance-threshold"]


# ------------------------------------------------------------------------------------------------------- bad input


def test_nothing_is_dropped_silently_and_no_password_is_printed(pve: PveDirectory) -> None:
    result = pve.translate(
        resources=section("vm: 100", "group gone", "token hunter2") + "ipaddr: 192.0.2.1",
        rules=on("a", "vm:100", "node2", "inverted 1"),
        datacenter="http_proxy: http://me:hunter2@proxy\nfencing: both\nha: new=hunter2",
        fence="device bmc fence_ipmilan password=hunter2",
    )
    assert list_findings(result) == [
        "different rule_unknown: node-affinity a",
        "refused group_missing: group of vm 100",
        "refused hardware_fencing: fence device",
        "refused hardware_fencing: setting fencing",
        "refused unknown: inverted of node-affinity a",
        "refused unknown: ipaddr 192.0.2.1",
        "refused unknown: setting ha.new",
        "refused unknown: token of vm 100",
    ]
    assert list_disabled(result) == "a"
    assert "http_proxy" in result.render()
    assert "hunter2" not in repr(result)


@pytest.mark.parametrize(
    ("name", "text", "error"),
    [
        ("resources", "vm: 100\n\tstate running", "2: state of vm 100: must be one of"),
        ("resources", "# note\nvm: 100\n\tmax_restart -1", "3: max_restart of vm 100: must be a whole number"),
        ("resources", "vm: 100\n\tfailback 0\n\tfailback 1", "3: failback of vm 100: is set twice"),
        ("resources", "vm: 100\n\nct: 100", "3: ct 100: is already defined"),
        ("resources", "vm: 100\nstate stopped", "2: expected an indented"),
        ("resources", "vm: 100\n\n\tstate stopped", "3: expected `KIND: NAME`"),
        ("resources", "vm: web", "1: vm web: "),
        ("rules", "resource-affinity: a\n\tresources vm:100", "1: resource-affinity a: the key affinity is missing"),
        ("rules", on("a", "vm:100", "node1:high"), "3: nodes of node-affinity a: must be a whole number"),
        ("rules", on("a", "100", "node1"), "1: node-affinity a: bad service id"),
        (
            "datacenter",
            "\ncrs: ha-auto-rebalance-threshold=nan",
            "2: setting crs.ha-auto-rebalance-threshold: must be a",
        ),
        ("datacenter", "vm: 104\n\nha: shutdown_policy=freeze", "3: expected `KIND: NAME`"),
        ("datacenter", "max_workers 4", "1: expected `KEY: VALUE`"),
    ],
)
def test_malformed_input_is_located(pve: PveDirectory, name: str, text: str, error: str) -> None:
    with pytest.raises(MalformedSourceError, match=re.escape(f"/{name}.cfg:{error}")):
        pve.translate(**{name: text})


@pytest.mark.parametrize(("name", "error"), [("no", "No such"), ("nodes", "found no"), ("storage.cfg", "neither")])
def test_other_files_are_errors(pve: PveDirectory, name: str, error: str) -> None:
    pve.write("storage.cfg", section("dir: local", "path /var/lib/vz"))
    with pytest.raises((MalformedSourceError, OSError), match=error):
        translate_files([pve.path / name])


def test_damaged_file_gives_a_located_error_or_a_valid_file(pve: PveDirectory) -> None:
    intact = section("vm: 100", "group g", "comment a") + section("vm: 101", "max_restart 2")
    intact += section("group: g", "nodes node1:1,node2:1") + apart("a") + avoid("b", "vm:101", "node3", "strict")

    @given(st.integers(0, len(intact)), st.integers(0, 12), st.text('\n\t\0 :,%#"01aé²', max_size=3))
    def check(start: int, length: int, text: str) -> None:
        try:
            result = pve.translate(resources=intact[:start] + text + intact[start + length :])
        except MalformedSourceError as problem:
            assert re.match(r"\S+/resources.cfg:\d+: ", str(problem))  # noqa: PT017 - either outcome is allowed
        else:
            assert pve.compile(result).infeasible == {}

    check()

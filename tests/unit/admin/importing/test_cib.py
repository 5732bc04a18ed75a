"""`hacore import` for a CIB. tests/system/importing compares the meaning of constraints with Pacemaker."""

from __future__ import annotations

import json
import tomllib
from contextlib import suppress
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner, Result
from hypothesis import given
from hypothesis import strategies as st

from hacore.admin.cli import main
from hacore.admin.importing import cib_resources
from hacore.admin.importing.pacemaker import translate_cib
from hacore.admin.importing.translation import MalformedSourceError, Translation
from tests.support.cibs import (
    bmc,
    clone,
    colocation,
    drbd,
    dummy,
    group,
    history,
    list_refused,
    location,
    location_rule,
    make_cib,
    meta,
    on_drbd,
    order,
    pairs,
    primitive,
    resource_set,
    translate,
    xml,
)
from tests.support.needs import needs

A, B, C = map(dummy, "ABC")
DISK = primitive("D", "ocf:test:Filesystem")
MOUNT, PROXY = primitive("data", "systemd:srv.mount"), primitive("proxy", "systemd:haproxy")
STOPPED = meta(target_role="Stopped")
ON_TUESDAY = xml("rule", xml("date_expression", xml("date_spec", weekdays=2), operation="date_spec"), score="-INFINITY")
RICH = make_cib(
    xml(
        "template",
        pairs("instance_attributes", {"a": "template", "b": "template"}),
        xml("operations", xml("op", name="start", timeout="2min"), xml("op", name="stop", timeout="PT5M")),
        id="T",
        class_="ocf",
        provider="test",
        type="Db",
    )
    + xml(
        "primitive",
        pairs("instance_attributes", {"a": "low", "c": "shared"}, id="shared", score=1),
        pairs("instance_attributes", {"a": "high"}, score=2),
        xml("operations", xml("op", name="stop", timeout="1500ms", on_fail="block")),
        id="db",
        template="T",
    )
    + group(
        "G",
        meta(migration_threshold=5),
        primitive("app", "ocf:test:App", xml("instance_attributes", id=None, id_ref="shared")),
        primitive("web", "systemd:nginx"),
    )
    + drbd("ms"),
    on_drbd("G", "ms") + location("both", "n3") + xml("rsc_order", resource_set("T", "G")),
    xml("tags", xml("tag", xml("obj_ref", id="db"), xml("obj_ref", id="G"), id="both"), id=None)
    + xml("op_defaults", meta(timeout=45), id=None)
    + xml("rsc_defaults", meta(migration_threshold=7), id=None),
    stonith_enabled="true",
)


def import_cib(resources: str, constraints: str = "", sections: str = "", **options: Any) -> Translation:
    return translate(make_cib(resources, constraints, sections, **options))


def run_import(directory: Path, text: str, *options: str) -> Result:
    (directory / "cib.xml").write_text(text)
    return CliRunner().invoke(main, ["import", str(directory / "cib.xml"), *options], catch_exceptions=False)


def list_ignored(result: Translation) -> set[str]:
    return {sid.partition(":")[2] for sid, table in result.services.items() if table.get("state") == "ignored"}


@pytest.mark.parametrize("options", [{}, {"critical": "false"}])
def test_group_with_a_stopped_member_is_neither_started_nor_stopped(options: dict[str, str]) -> None:
    resources = group("G", A, dummy("B", target_role="Stopped", **options)) + C + dummy("unrelated")
    result = import_cib(resources, order("A", "C"))
    assert list_ignored(result) == {"G", "C"}


@pytest.mark.parametrize(
    ("resources", "code"),
    [
        (dummy("A", allow_migrate="true"), 0),
        (primitive("A", password="hunter2"), 3),
        (A + xml("bundle"), 4),
        (dummy("A", is_managed="false"), 4),
    ],
    ids=range(4),
)
def test_exit_code_shows_what_is_left_to_do(tmp_path: Path, resources: str, code: int) -> None:
    cib = make_cib(resources, status=history("n1", A="start=0"))
    plain, as_json = (run_import(tmp_path, cib, *options) for options in ((), ("--json",)))
    assert plain.exit_code == as_json.exit_code == code
    assert [*tomllib.loads(plain.stdout)["services"]] == [*json.loads(as_json.stdout)["file"]["services"]] == ["ocf:A"]


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("", "cib.xml:1: invalid XML"),
        ("<cib>\n<configuration>\n</cib>", "cib.xml:3: invalid XML: mismatched tag"),
        ('<?xml version="1.0" encoding="none"?><cib/>', "cib.xml:1: invalid XML"),
        ('\n<!DOCTYPE cib [<!ENTITY name "n1">]><cib/>', "cib.xml:2: a CIB has no DOCTYPE"),
        ("<cib>" * 60, "nested too deeply"),
        ("<domain/>", "not with <domain>"),
        ("<cib/>", "needs one <configuration>"),
        (make_cib(A + A), "primitive A: needs a unique id"),
        *((make_cib(dummy(id_)), "has an invalid id") for id_ in ("a b", "a/b", "***")),
        (make_cib(xml("primitive", template="T")), "unknown template"),
        (make_cib(group("G", xml("meta_attributes", id_ref="none"))), "invalid id-ref"),
        (make_cib(group("G", xml("group", id_ref="G"))), "id-ref"),
    ],
    ids=range(14),
)
def test_malformed_input_is_an_error_with_its_place(tmp_path: Path, text: str, error: str) -> None:
    result = run_import(tmp_path, text)
    assert (result.exit_code, result.stdout) == (1, "")
    assert error in result.stderr


def test_templates_references_tags_and_defaults() -> None:
    result = translate(RICH)
    assert not list_refused(result)
    timeouts = {"start_timeout_s": 120, "stop_timeout_s": 1.5, "monitor_timeout_s": 45}
    config = {"agent": "test:Db", "parameters": {"a": "high", "b": "template", "c": "shared"}, **timeouts}
    assert result.services["ocf:db"] == {"crash_limit": 7, "max_restart": 0, "config": config}
    service = result.services["group:G"]
    assert (service["crash_limit"], service["fence_if_stuck"]) == (5, True)
    assert service["config"]["members"] == ["drbd:r0", "ocf:app", "unit:web"]
    assert service["config"]["app"]["parameters"] == {"a": "low", "c": "shared"}
    assert service["config"]["web"] == {"unit": "nginx.service", "start_timeout_s": 45, "stop_timeout_s": 45}
    assert result.rules["db-bans"]["nodes"] == result.rules["G-bans"]["nodes"] == ["n3"]
    assert [rule["after"] for rule in result.rules.values() if rule.get("restart")] == [["ocf:db"]]


@pytest.mark.thorough
def test_an_unknown_attribute_or_element_is_refused_wherever_it_is() -> None:
    for index in range(len(ElementTree.fromstring(RICH).findall("configuration//*"))):
        for is_element in (False, True):
            root = ElementTree.fromstring(RICH)
            element = root.findall("configuration//*")[index]
            if is_element and "id-ref" not in element.attrib:
                ElementTree.SubElement(element, "novel", id="x")
            else:
                element.set("novel", "hunter2")
            result = translate_cib(Path("cib.xml"), ElementTree.tostring(root))
            assert list_refused(result), element
            assert "novel" in result.render()
            assert "hunter2" not in result.render()


@pytest.mark.thorough
@pytest.mark.search
@given(st.data())
def test_damaged_cib_gives_an_error_or_a_valid_file(data: st.DataObject) -> None:
    root = ElementTree.fromstring(RICH)
    places = [(element, name) for element in root.iter() for name in element.attrib]
    words = st.sampled_from(
        sorted({element.attrib[name] for element, name in places} | {"members", "-1", "***", "a.b"})
    )
    for index in data.draw(st.sets(st.integers(0, len(places) - 1), min_size=1, max_size=4)):
        element, name = places[index]
        del element.attrib[name]
        if (value := data.draw(words | st.none() | st.text(max_size=4))) is not None:
            element.set(name, value)
    with suppress(MalformedSourceError):
        translate(ElementTree.tostring(root, encoding="unicode"))


def test_no_password_is_printed(tmp_path: Path) -> None:
    secrets = {"passwd": "hunter2", "bindpw": "hunter2", "options": "user=a,password=hunter2", "url": "a://b:hunter2@c"}
    secrets |= {"cifs": "rw,username=a%hunter2", "mount": "user=a,pass=$hunter2", "run_opts": "--env=DB_PW=hunter2"}
    resources = (
        primitive("db", "ocf:test:Db", meta(token="hunter2"), **secrets, hidden="lrm://", password_file="/etc/pw")
        + clone("all", primitive("other", **secrets))
        + xml("group", A, description="login: hunter2")
        + bmc("n1")
    )
    cib = make_cib(
        resources, "", xml("alerts", xml("alert", xml("recipient", value="hunter2")), id=None), key="hunter2"
    )
    assert "hunter2" not in run_import(tmp_path, cib).output + run_import(tmp_path, cib, "--json").output
    files = {name: {"file": f"/etc/hacore/secrets/db.{name}"} for name in (*secrets, "hidden")}
    assert translate(cib).services["ocf:db"]["config"]["parameters"] == {**files, "password_file": "/etc/pw"}


def test_alerts_roles_and_standby_are_refused() -> None:
    sections = xml("alerts", xml("alert", id="mail"), id=None) + xml("acls", xml("acl_role", id="reader"), id=None)
    standby = pairs("instance_attributes", {"standby": "on"}, id="x")
    result = translate(make_cib(A, "", sections).replace("</node>", f"{standby}</node>", 1))
    assert list_refused(result) == {"alert mail", "acl_role reader", "standby in instance_attributes x"}


def test_a_server_joins_the_group_of_its_disk_without_an_order() -> None:
    result = import_cib(A + DISK, colocation("A", "D"))
    assert result.services["group:A"]["config"]["members"] == ["ocf:D", "ocf:A"]
    assert "also restarts A after a crash of D" in result.render()


@pytest.mark.parametrize(("members", "names"), [(DISK + B, "DBA"), (B + DISK, "BDA")], ids=range(2))
def test_a_server_starts_after_the_group_that_has_its_disk(members: str, names: str) -> None:
    result = import_cib(A + group("G", members), colocation("A", "G"))
    assert result.services["group:G"]["config"]["members"] == [f"ocf:{name}" for name in names]


def test_an_order_after_a_disk_without_a_colocation_is_stated() -> None:
    assert "ocf:A may start on a node without D" in import_cib(A + DISK, order("D", "A")).render()


@pytest.mark.parametrize(
    ("clones", "between"),
    [(clone("Y", group("G", MOUNT, PROXY)), ""), (clone("X", MOUNT) + clone("Y", PROXY), order("X", "Y"))],
    ids=["group", "order"],
)
def test_a_service_gets_the_checks_that_its_clone_needs(clones: str, between: str) -> None:
    rules = import_cib(A + clones, between + colocation("A", "Y")).rules
    assert {id_: rule["resources"] for id_, rule in rules.items()} == {"data": ["ocf:A"], "proxy": ["ocf:A"]}


def test_a_service_gets_no_check_of_a_service_that_may_run_elsewhere() -> None:
    constraints = colocation("A", "Y") + order("B", "Y") + colocation("B", "X")
    rules = import_cib(A + B + clone("X", MOUNT) + clone("Y", PROXY), constraints).rules
    assert {id_: rule["resources"] for id_, rule in rules.items()} == {"data": ["ocf:B"], "proxy": ["ocf:A"]}


@pytest.mark.parametrize(("ban", "is_stated"), [("", True), (location("X", "n3"), False), (location("A", "n3"), False)])
def test_a_third_node_for_drbd_is_stated(ban: str, is_stated: bool) -> None:
    result = import_cib(A + drbd("X"), on_drbd("A", "X") + ban)
    assert any(remark.code == "replicas" for remark in result.remarks) == is_stated


def test_the_ban_of_an_outdated_replica_is_kept_and_stated() -> None:
    rule = xml("rule", xml("expression", attribute="#uname", operation="ne", value="n1"), score="-INFINITY")
    result = import_cib(drbd("X"), xml("rsc_location", rule, rsc="X", id="drbd-fence-by-handler-X"), nodes=2)
    assert result.rules["r0-bans"]["nodes"] == ["n2"]
    assert "drbd-ban" in {task.code for task in result.list_tasks()}


def test_no_name_ends_a_comment() -> None:
    result = import_cib(xml("bundle", id="a\nstore_members = []\n#"))
    assert "store_members" not in tomllib.loads(result.render())


@pytest.mark.parametrize(
    ("resources", "constraints", "ignored"),
    [
        (A + B + clone("X", dummy("x")), order("X", "A") + colocation("B", "A"), "AB"),
        (A + B + clone("X", dummy("x")), order("X", "A", kind="Optional"), ""),
        (A + xml("bundle", id="X"), colocation("A", "X", "-INFINITY"), "A"),
        (group("G", primitive("x", "upstart:disk"), A), "", "G"),
        (group("G", A, primitive("x", "upstart:db")), "", "G"),
        (A + drbd("X", master_max=2), on_drbd("A", "X"), "A"),
        (A + clone("X", dummy("x")) + clone("Y", primitive("y", "lsb:y")), order("X", "Y") + order("Y", "A"), "A"),
        (A + primitive("x", "ocf:test:X", pairs("instance_attributes", {"a": 1}, ON_TUESDAY)), order("x", "A"), "A"),
        (A + B, xml("rsc_location", ON_TUESDAY, rsc="A"), "A"),
        (A + B, location_rule("A", 50, attribute="rack", operation="eq", value=1), ""),
        (A + B, order("A", "B", novel=1), "B"),
        (A + B, order("A", "B") + order("B", "A"), "AB"),
        (A + B, colocation("A", "B") + colocation("A", "B", "-INFINITY"), "AB"),
        (A + dummy("B", is_managed="false"), order("B", "A"), "AB"),
        (group("G", meta(is_managed="false"), dummy("A", is_managed="true")), "", "G"),
        (primitive("A", "systemd:nfs") + primitive("B", "systemd:nfs"), "", "AB"),
        (A + DISK, colocation("A", "D", 1000) + order("D", "A"), "AD"),
        (A + primitive("D", "ocf:test:Raid1"), colocation("A", "D", 1000) + order("D", "A"), "AD"),
        (A + DISK, colocation("D", "A", 1000), "AD"),
        (DISK + xml("bundle", id="X"), colocation("X", "D", 1000), "D"),
        (DISK + clone("X", primitive("x", "lsb:x")), colocation("D", "X", 1000), ""),
        (A + drbd("X", resource="D"), colocation("A", "X"), "AD"),
        (A + B, colocation("A", "B", "-INFINITY", node_attribute="rack"), "AB"),
        (A + clone("X", group("G", primitive("x", "lsb:x", STOPPED), primitive("y", "lsb:y"))), order("X", "A"), "A"),
        (primitive("A", "lsb:a", pairs("meta_attributes", {"is-managed": "false"}, ON_TUESDAY)), "", "A"),
        (primitive("A", "lsb:a", pairs("meta_attributes", {"target-role": "Stopped"}, ON_TUESDAY)), "", "A"),
        (primitive("A", "lsb:a", pairs("meta_attributes", {"resource-stickiness": 0}, ON_TUESDAY)), "", ""),
        (A + DISK, colocation("D", "A", 1000) + order("D", "A"), "AD"),
        (A + B, colocation("A", "B", 1000) + order("B", "A"), ""),
    ],
    ids=range(29),
)
def test_service_is_ignored_if_it_cannot_run_safely(resources: str, constraints: str, ignored: str) -> None:
    assert list_ignored(import_cib(resources + C, constraints)) == set(ignored)


@needs("/usr/lib/ocf/resource.d/heartbeat/Dummy")
def test_parameter_that_the_agent_lacks_is_refused() -> None:
    assert list_refused(import_cib(primitive("A", "ocf:heartbeat:Dummy", novel=1))) == {"primitive A"}


@pytest.mark.thorough
def test_only_the_agents_that_need_pacemaker_are_refused() -> None:
    needing = primitive("link", "ocf:heartbeat:ethmonitor", interface="eth0") + primitive(
        "mon", "ocf:pacemaker:SysInfo"
    )
    others = [primitive(name, f"ocf:heartbeat:{name}") for name in ("rabbitmq-cluster", "redis", "mysql", "pgsql")]
    result = import_cib(needing + "".join(others) + primitive("A", "ocf:pacemaker:Dummy"))
    assert list_refused(result) == {"primitive link", "primitive mon"}


def test_node_comes_from_the_status() -> None:
    status = [
        history("n1", A="monitor=0 stop=0", B="stop=1", **{"ms-drbd:0": "start=0 monitor=0"}),
        history("n2", A="monitor=5", B="start=0", **{"ms-drbd:1": "monitor=8"}),
        history("n3", A="start monitor=7"),
    ]
    result = import_cib(A + B + drbd("ms"), status="".join(status), maintenance_mode="true")
    assert [table.get("node") for table in result.services.values()] == ["n3", None, "n2"]
    assert list_ignored(result) == {"B"}


UP, DOWN = "monitor=7 start=0", "monitor=7"
BOTH_UP = history("n1", A=UP, B=UP)
TAKEOVERS = {
    "all is in place": (A + B, order("A", "B") + location("A", "n1", 50), BOTH_UP, "started started"),
    "a fatal start": (A + B, "", history("n1", A="start=6 stop=0", B=UP), "stopped started"),
    "a failure that is over": (A + B, "", history("n1", A="monitor=1 stop=0 start=0", B=UP), "started started"),
    "a failure that blocks": (A + B, "", history("n1", A="start=0 stop=1", B=UP), "ignored started"),
    "no probe yet": (A + B, "", history("n1", B=UP), "ignored started"),
    "a lost node": (A + B, "", BOTH_UP.replace("uname=", 'in_ccm="false" uname='), "ignored ignored"),
    "half a group": (group("G", A, B), "", history("n1", A=UP, B=DOWN), "ignored"),
    "disabled, but running": (dummy("A", target_role="Stopped") + B, "", BOTH_UP, "ignored started"),
    "a preferred node": (A + B, location("A", "n2", 50), BOTH_UP, "ignored started"),
    "stickiness": (dummy("A", resource_stickiness=100) + B, location("A", "n2", 50), BOTH_UP, "started started"),
    "a banned node": (A + B, location("A", "n1"), BOTH_UP, "ignored started"),
    "split companions": (A + B, colocation("A", "B"), history("n1", A=UP) + history("n2", B=UP), "ignored ignored"),
    "rivals on one node": (A + B, colocation("A", "B", "-INFINITY"), BOTH_UP, "ignored ignored"),
    "a requirement is down": (A + B, order("A", "B"), history("n1", A=DOWN, B=UP), "stopped ignored"),
}


@pytest.mark.parametrize("name", TAKEOVERS)
def test_first_apply_starts_stops_and_moves_nothing(name: str) -> None:
    resources, constraints, status, states = TAKEOVERS[name]
    result = import_cib(resources, constraints, status=status)
    assert [table.get("state", "started") for table in result.services.values()] == states.split()
    held = [("services", sid) for sid, table in result.services.items() if "state" in table]
    assert sorted(task.entry for task in result.list_tasks()) == held


@pytest.mark.parametrize(
    ("operator", "dates", "is_dropped"),
    [
        ("and", {"operation": "lt", "end": "2020-01-01"}, True),
        ("and", {"start": "2019-01-01", "end": "2020-01-01 12:00:00 +01:00"}, True),
        ("and", {"operation": "lt", "end": "2999-01-01 12:00:00Z"}, False),
        ("and", {"operation": "gt", "start": "2020-01-01"}, False),
        ("or", {"operation": "lt", "end": "2020-01-01"}, False),
    ],
)
def test_only_an_expired_ban_is_dropped(operator: str, dates: dict[str, str], is_dropped: bool) -> None:
    tests = xml("expression", attribute="#uname", operation="eq", value="n2") + xml("date_expression", **dates)
    result = import_cib(A, xml("rsc_location", xml("rule", tests, score=-1, boolean_op=operator), rsc="A"))
    assert ("expired" in {it.code for it in result.remarks}) == (not list_ignored(result)) == is_dropped


@pytest.mark.parametrize(("version", "ignored"), [("8.4.11", ""), ("9.2.14", "A")])
def test_drbd_9_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: str, ignored: str) -> None:
    (tmp_path / "drbd").write_text(f"version: {version} (api:2)\n")
    monkeypatch.setattr(cib_resources, "MODULE_STATUS", tmp_path / "drbd")
    assert list_ignored(import_cib(A + drbd("X"), on_drbd("A", "X"))) == set(ignored)


def test_simple_rules_stand_with_their_service() -> None:
    constraints = location("A", "n1", 50) + location("A", "n2", 100) + location("A", "n3") + order("B", "A")
    constraints += order("C", "A") + colocation("B", "E") + location("C", "n1", 5) + location("C", "n2", 5)
    file = import_cib(A + B + C + dummy("E"), constraints).to_tables()
    wanted = {"prefer": ["n2"], "never_on": ["n3"], "requires": ["ocf:B"]}
    assert {key: file["services"]["ocf:A"][key] for key in wanted} == wanted
    assert file["services"]["ocf:B"]["together"] == ["ocf:E"]
    assert list(file["rules"].values()) == [
        {"services": ["ocf:A"], "requires": ["ocf:C"]},
        {"services": ["ocf:C"], "prefer": {"n1": 5, "n2": 5}},
    ]


def test_only_impossible_names_change() -> None:
    resources = dummy("Web_Site.1") + group("G", dummy("a.b"), dummy("a_b"), dummy("r0")) + drbd("ms")
    cib = make_cib(resources, on_drbd("G", "ms") + location("G", "n1")).replace('"n1"', '"Alpha.example.com"')
    result = translate(cib)
    assert "ocf:Web_Site.1" in result.services
    assert result.services["group:G"]["config"]["members"] == ["drbd:r0", "ocf:a_b-2", "ocf:a_b", "ocf:r0-2"]
    assert result.rules["G-bans"]["nodes"] == ["alpha"]


def test_renamed_resource_keeps_its_instance_name_and_is_taken_over() -> None:
    status = history("n1", **{"target": "start=0", "lun.1": "start=0"})
    result = translate(make_cib(group("san", dummy("target"), dummy("lun.1")), status=status))
    table = result.services["group:san"]
    assert table["config"]["lun_1"]["instance"] == "lun.1"
    assert "instance" not in table["config"]["target"]
    assert (table["node"], table.get("state")) == ("n1", None)
    assert 'lun_1.instance = "lun.1"' in result.render()
    assert "renamed" not in {remark.code for remark in result.remarks}


@pytest.mark.parametrize(
    ("agent", "parameters", "remedies"),
    [
        ("nfsnotify", {}, ["Remove it"]),
        ("nfsserver", {"nfs_shared_infodir": "/srv/info"}, ["PartOf=nfs-server.service", "nfs_server_scope"]),
        ("nfsserver", {"nfs_server_scope": "files"}, []),
    ],
)
def test_agents_that_are_broken_on_debian_13_are_things_to_do(
    agent: str, parameters: dict[str, str], remedies: list[str]
) -> None:
    result = translate(make_cib(primitive("nfs", f"ocf:heartbeat:{agent}", **parameters)))
    assert "ocf:nfs" in result.services
    texts = [task.text for task in result.list_tasks() if task.code == "broken-agent"]
    for remedy, text in zip(remedies, texts, strict=True):
        assert remedy in text


def test_patterns_and_rules_that_only_name_nodes() -> None:
    constraints = xml("rsc_location", rsc_pattern="!^[AB].*", node="n1", score="-INFINITY")
    constraints += location_rule("A", "-INFINITY", attribute="#uname", operation="ne", value="n2")
    rules = import_cib(A + B + C, constraints).rules
    assert {id_: rule["nodes"] for id_, rule in rules.items()} == {"A-bans": ["n1", "n3"], "C-bans": ["n1"]}


@pytest.mark.parametrize(("strategy", "memory"), [("balanced", "512M"), (None, None)])
def test_utilization_counts_only_with_a_strategy(strategy: str | None, memory: str | None) -> None:
    size = pairs("utilization", {"memory": 512})
    cib = make_cib(primitive("A", "ocf:test:A", size), placement_strategy=strategy).replace("</node>", f"{size}</node>")
    result = translate(cib)
    assert result.services["ocf:A"].get("memory") == result.node_memory.get("n1") == memory


def test_a_level_needs_all_its_devices() -> None:
    devices = "".join(primitive(name, "stonith:fence_pdu", ip=name, pcmk_host_map="n1:1,2;n2:3") for name in "ab")
    devices += bmc("n1") + primitive("old", "stonith:external/pdu")
    levels = [("n1", 5, "a,b"), ("n1", 2, "bmc-n1"), ("n2", 1, "a,old")]
    topology = [xml("fencing-level", target=node, index=index, devices=ids) for node, index, ids in levels]
    found = import_cib(devices, "", xml("fencing-topology", *topology, id=None)).fence_devices
    assert list(found) == ["n1"]
    described = [(each["level"], each["parameters"]["ip"], each["parameters"].get("plug")) for each in found["n1"]]
    assert described == [(1, "n1-bmc", None), (2, "a", "1,2"), (2, "b", "1,2")]


@pytest.mark.parametrize(("agent", "nodes", "count"), [("vmware_rest", 2, 2), ("vmware_rest", 3, 0), ("virsh", 2, 0)])
def test_pair_of_guests_differs_if_its_agent_covers_no_crash(agent: str, nodes: int, count: int) -> None:
    login = {"ip": "192.0.2.1", "username": "fencer", "password": "example"}
    device = primitive("F", f"stonith:fence_{agent}", pcmk_host_map="n1:guest1;n2:guest2", **login)
    result = import_cib(device, nodes=nodes)
    assert list(result.fence_devices) == ["n1", "n2"]
    assert len([remark for remark in result.remarks if "cover no crash" in remark.text]) == count


def test_levels_with_a_pattern_apply_only_to_nodes_without_their_own() -> None:
    devices = bmc("n1") + primitive("pdu", "stonith:fence_pdu", pcmk_host_map="n1:1;n2:2")
    levels = [xml("fencing-level", target="n1", index=1, devices="bmc-n1")]
    levels += [xml("fencing-level", target_pattern="n.*", index=1, devices="pdu")]
    found = import_cib(devices, "", xml("fencing-topology", *levels, id=None), nodes=2).fence_devices
    agents = {node: [table["agent"] for table in tables] for node, tables in found.items()}
    assert agents == {"n1": ["fence_ipmilan"], "n2": ["fence_pdu"]}


@pytest.mark.parametrize("option", [{"pcmk_host_list": "n1"}, {"port": "dynamic"}], ids=["list", "dynamic"])
def test_each_node_of_the_host_map_gets_its_plug(option: dict[str, str]) -> None:
    device = primitive("F", "stonith:fence_pdu", pcmk_host_map="n1:1;n2:2", **option)
    parameters = {node: tables[0]["parameters"] for node, tables in import_cib(device).fence_devices.items()}
    assert parameters == {"n1": {"plug": "1"}, "n2": {"plug": "2"}}


@pytest.mark.parametrize(
    "device",
    [
        primitive("F", "stonith:fence_ipmilan", ip="a", pcmk_host_list="n1 n2"),
        primitive("F", "stonith:fence_pdu", port=1, pcmk_host_list="n1,n2"),
        primitive("F", "stonith:fence_pdu"),
        primitive("F", "stonith:fence_ipmilan", pcmk_host_map="n1:192.0.2.1"),
        primitive("F", "stonith:fence_sbd", pcmk_host_list="n1"),
        primitive("F", "stonith:fence_pdu", STOPPED, pcmk_host_list="n1"),
    ],
    ids=range(6),
)
def test_doubtful_device_is_refused(device: str) -> None:
    result = import_cib(device)
    assert (list_refused(result), result.fence_devices) == ({"primitive F"}, {})


def test_cloned_unit_becomes_an_entry_of_every_node() -> None:
    tables = import_cib(A + clone("Y", PROXY), colocation("A", "Y")).to_tables()
    assert tables["every_node"] == {"proxy": {"unit": "haproxy.service"}}
    assert tables["services"]["ocf:A"]["needs"] == ["proxy"]


@pytest.mark.parametrize(("fstype", "units"), [("nfs4", ["srv-my\\x2ddata.mount"]), ("ext4", [])])
def test_cloned_mount_gets_a_unit_only_if_many_nodes_may_mount_it(fstype: str, units: list[str]) -> None:
    mount = primitive("data", "ocf:heartbeat:Filesystem", device="nas:/data", directory="/srv/my-data/", fstype=fstype)
    result = import_cib(clone("X", mount))
    assert list(result.unit_files) == units
    assert [entry["unit"] for entry in result.to_tables().get("every_node", {}).values()] == units
    assert all("Options=nofail,_netdev" in lines for lines in result.unit_files.values())

"""The output of `hacore import` and `hacore plan failures`, which need no cluster."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from tests.support.cibs import bmc, dummy, group, history, location, make_cib, order, primitive, xml
from tests.unit.admin.cli.fake_cluster import FakeCluster
from tests.unit.admin.cli.transcript import compare_with_golden

UP = "monitor=7 start=0"
NODES = 'nodes = ["alpha", "beta", "gamma"]\n'
PAIR = 'nodes = ["alpha", "beta"]\n'
WEB, DB = '[services."unit:web"]\n', '[services."unit:db"]\n'
ONLY_THE_END = (r"(?s)\A# Imported.*\n#[^\n]*\n", "...\n")


@pytest.fixture(autouse=True)
def _work_in_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def make_shop() -> str:
    database = primitive("db", "ocf:example:Database", port=5432, password="hunter2")
    resources = group("shop", database, primitive("web", "systemd:nginx")) + dummy("report") + dummy("mail")
    resources += primitive("cache", "systemd:redis") + xml("bundle", id="wiki")
    expired = xml("rule", xml("date_expression", operation="lt", end="2020-01-01"), score="-INFINITY")
    constraints = location("shop", "n1", 50) + location("cache", "n3", 50) + order("shop", "mail")
    constraints += xml("rsc_location", expired, rsc="shop", id="cli-ban-shop")
    status = history("n1", db=UP, web=UP, report="start=6 stop=0") + history("n2", mail=UP, cache=UP)
    return make_cib(resources + bmc("n1"), constraints, status=status)


def test_import(tmp_path: Path) -> None:
    with compare_with_golden("import", tmp_path) as transcript:
        Path("cib.xml").write_text(make_shop())
        transcript.run("import cib.xml")
        transcript.note("Nothing is left to do.")
        transcript.run("import -", ONLY_THE_END, stdin=make_cib(dummy("web"), status=history("n1", web=UP)))
        transcript.note("Two nodes that are named by address, with sbd, and no status.")
        cib = make_cib(dummy("web") + primitive("sbd", "stonith:external/sbd"), nodes=2)
        transcript.run(
            "import -", (r"(?s)\n\n.*\n#[^\n]*\n", "\n...\n"), stdin=cib.replace('uname="n', 'uname="192.0.2.')
        )
        transcript.note("Proxmox VE skips a line of only white space.")
        Path("resources.cfg").write_text("vm: 100\n \n\tstate started\n\nct: 101\n\tstate ignored\n")
        Path("corosync.conf").write_text("".join(f"node {{\nname: pve{number}\n}}\n" for number in (1, 2, 3)))
        transcript.run("import resources.cfg corosync.conf")
        transcript.note("Pacemaker's configuration as text.")
        transcript.run("import -", stdin="Cluster Name: shop\nCorosync Nodes:\n n1 n2\n")
        transcript.run("import -", stdin="node 1: n1\nprimitive web systemd:nginx\n")


def test_imported_file_can_be_applied(cluster: FakeCluster) -> None:
    resources = group("shop", primitive("db", "systemd:postgresql"), primitive("web", "systemd:nginx"))
    resources += primitive("mail", "systemd:postfix") + primitive("cache", "systemd:redis")
    constraints = location("shop", "n1", 50) + location("cache", "n3", 50) + order("shop", "mail")
    status = history("n1", db=UP, web=UP) + history("n2", mail=UP, cache=UP)
    Path("cib.xml").write_text(re.sub(r'"n(\d)"', r'"node\1"', make_cib(resources, constraints, status=status)))
    Path("cluster.toml").write_text(cluster.run("import", "cib.xml").stdout)
    protection = cluster.run_json("plan", "failures", "cluster.toml")
    assert (len(protection["protected"]), len(protection["stopped"] + protection["unmanaged"])) == (2, 1)
    plan = json.loads(cluster.run_ok("apply", "cluster.toml", "--dry-run", "--json"))["plan"]
    assert plan["nodes"] == {"group:shop": "node1", "unit:mail": "node2"}


def add_devices(agent: str, *nodes: str) -> str:
    return "".join(f'[[fence_devices.{node}]]\nagent = "{agent}"\nparameters = {{}}\n' for node in nodes)


def test_plan_failures(tmp_path: Path) -> None:
    pinned = '[rules.pin]\nservices = ["unit:db"]\nprefer = ["beta"]\nstrict = true\n'
    rule = '[rules.{0}]\n{0} = true\nservices = ["unit:db", "unit:web"]\n'
    pair = PAIR + WEB + add_devices("fence_ipmilan", "alpha", "beta")
    situations = {
        "All is well.": NODES + 'store_members = ["alpha", "beta", "gamma"]\n' + WEB + DB,
        "The database may run only on beta.": NODES + WEB + DB + pinned,
        "No service is started.": NODES + WEB + 'state = "stopped"\n' + DB + 'state = "unmanaged"\n',
        "Two nodes with a fence device each.": pair,
        "The same, but both are members of etcd.": 'store_members = ["alpha", "beta"]\n' + pair,
        "Only one has a device.": PAIR + WEB + add_devices("fence_ipmilan", "alpha"),
        "Two virtual machines.": PAIR + WEB + add_devices("fence_vmware_rest", "alpha", "beta"),
        "Rules contradict each other.": NODES + WEB + DB + rule.format("together") + rule.format("apart"),
        "An agent is not installed here.": NODES + '[services."ocf:app"]\nagent = "missing:Agent"\n',
        "A rule names a missing service.": NODES + WEB + pinned,
        "The nodes are missing.": WEB,
    }
    with compare_with_golden("plan failures", tmp_path) as transcript:
        for situation, text in situations.items():
            transcript.note(situation)
            Path("cluster.toml").write_text(text)
            transcript.run("plan failures cluster.toml")
        transcript.note("Both nodes of a pair fail.")
        Path("cluster.toml").write_text(pair)
        transcript.run("plan failures cluster.toml --nodes 2")

"""What the real programs of the previous release do with the data of this version."""

import json
import os
import signal
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import pytest

from benchmarks.builds import LAST_RELEASE, export_build
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.node_reports import Lack
from hacore.core.documents.stored_format import make_format_documents
from hacore.core.protocol import previous_release
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.interlock.locks import MANAGER_LOCK_KEY, agent_lock_key
from hacore.linux.external_programs import try_program
from tests.support.cluster_operator import CommandError
from tests.support.clusters.process_cluster import PATIENT_TIMING, ProcessCluster
from tests.support.lrm_reports import make_full_status
from tests.support.needs import require
from tests.support.old_formats import read_all
from tests.support.reasons import make_reason
from tests.support.repository import ROOT

HAS_HISTORY = try_program("git", "-C", str(ROOT), "cat-file", "-e", LAST_RELEASE)
pytestmark = [pytest.mark.slow, require("the git history with the last release", is_met=HAS_HISTORY)]

LIST_FEATURES = """
from importlib import import_module
from hacore.services.registry import BUILT_IN_TYPES, find_driver

def find(name, module):
    return getattr(import_module("hacore.core.documents." + ("schema" if sys.argv[1] == "old" else module)), name)

fields = [*find("SERVICE_SETTINGS", "resources").values(), *find("CLUSTER_SETTINGS", "settings_document").values()]
features = [f"the setting {field.key}" for field in fields]
declaration = find("_HOLD_PATTERN" if sys.argv[1] == "old" else "_DECLARATION", "hold_names")
kinds = re.findall(r"([a-z]+)[:|)]", declaration.pattern)
features += [f"the kind of hold {kind}" for kind in kinds]
for kind in BUILT_IN_TYPES:
    features.append(f"the type {kind}")
    for settings in find_driver(f"{kind}:100").settings:
        for key in settings.__struct_encode_fields__:
            features.append(f"the key {key.removesuffix('_s')} of the type {kind}")
if "standby_version" in find("Resource", "resources").__struct_fields__:
    features.append("the dismissal of failed starts")
print(json.dumps(features))
"""
LIST_INVALID = """
from hacore.core.documents.validation import find_invalid_parts
from hacore.core.protocol.requests import Document, Snapshot

documents = {key: Document(value, 1) for key, value in json.loads(sys.argv[1]).items()}
print(json.dumps([part.key for part in find_invalid_parts(Snapshot(documents, 1))]))
"""
READ_LRM_STATUS = """
import msgspec
from hacore.core.documents.schema import lrm_of
from hacore.core.documents.validation import DocumentFilter
from hacore.core.protocol.requests import Document, Snapshot

documents = DocumentFilter()
valid = documents.apply(Snapshot({"lrm/a": Document(json.loads(sys.argv[1]), 1)}, 1))
assert not documents.invalid_parts, documents.invalid_parts
print(msgspec.json.encode(lrm_of(valid, "a")).decode())
"""


class OldCluster(ProcessCluster):
    def check_traces(self) -> None:
        """The old daemons have other tables, so this version cannot replay them."""


@pytest.fixture(scope="module")
def old_build(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return export_build(LAST_RELEASE, tmp_path_factory.mktemp("release"))


def run_python(build: Path, *words: str) -> subprocess.CompletedProcess[str]:
    environment = os.environ | {"PYTHONPATH": str(build)}
    return subprocess.run(
        [sys.executable, *words], cwd=build, env=environment, capture_output=True, text=True, check=False
    )


def ask(build: Path, script: str, argument: str) -> set[str]:
    done = run_python(build, "-c", f"import json, re, sys\n{script}", argument)
    assert done.returncode == 0, done.stderr
    return set(json.loads(done.stdout))


def test_each_new_feature_waits_for_the_last_update(old_build: Path) -> None:
    new = ask(ROOT, LIST_FEATURES, "new") - ask(old_build, LIST_FEATURES, "old")
    assert new == previous_release.MISSING_FEATURES


def test_it_reads_lacks_only_in_the_form_for_a_mixed_cluster(old_build: Path) -> None:
    reason = make_reason("no disk")
    documents = {"prerequisites/a": {"proc:a": dump(Lack(reason))}}
    assert ask(old_build, LIST_INVALID, json.dumps(documents)) == documents.keys()
    converted = {key: previous_release.convert_for_writing(key, value) for key, value in documents.items()}
    assert ask(old_build, LIST_INVALID, json.dumps(converted)) == set()


def test_it_reads_all_that_an_lrm_reports_for_its_decisions(old_build: Path) -> None:
    status = make_full_status()
    written = previous_release.convert_for_writing("lrm/a", dump(status))
    done = run_python(old_build, "-c", f"import json, sys\n{READ_LRM_STATUS}", json.dumps(written))
    assert done.returncode == 0, done.stderr
    shop = json.loads(json.dumps(dump(status.get_report("group:shop"))))
    answer = shop["answers"]["7"]
    text = str(status.problems["group:shop"].reason)
    assert json.loads(done.stdout) == {
        "mode": "restart",
        "generation": 17,
        "is_stop_overdue": True,
        "results": {"7": "down", "15": "success"},
        "holders": {"7": "n2"},
        "not_running": ["7"],
        "health": {"7": answer["health"]},
        "crash_loops": {"7": answer["crash_loop"]},
        "waits": {"7": answer["wait"]},
        "versions": {"group:shop": 6, "proc:db": 16},
        "check_versions": {"group:shop": 8},
        "exits": {"group:shop": 10},
        "problems": {"group:shop": shop["problem"] | {"reason": text}},
        "busy": {"group:shop": shop["busy"]},
        "cleared": {"group:shop": ["12"]},
        "start_ids": {"group:shop": "7 at 13.000"},
        "side_effects": {"group:shop": ["mount:/srv"]},
        "holds": {"group:shop": shop["holds"]},
    }


def test_it_takes_no_lock_in_the_present_format(
    old_build: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All nodes are rolled back, so that nothing but the store can keep them from running services."""
    monkeypatch.setenv("PYTHONPATH", str(old_build))  # for the nodes, whereas commands run in the checkout
    with closing(OldCluster(tmp_path)) as cluster:
        locks = {MANAGER_LOCK_KEY, *map(agent_lock_key, cluster.nodes)}
        heartbeats: dict[str, set[int]] = {node: set() for node in cluster.nodes}

        def have_run_rounds() -> bool:
            for node, revisions in heartbeats.items():
                revisions.add(read_all(cluster.store)[heartbeat_key(node)].revision)
            return all(len(revisions) > 10 for revisions in heartbeats.values())

        cluster.bring_up()
        cluster.wait_for("rounds of the old daemons", have_run_rounds)
        assert locks.isdisjoint(read_all(cluster.store).documents)

        lockout = make_format_documents()[STATUS]
        document = ("cluster", "document", STATUS, min(lockout))  # the part that its `status` advises to repair
        repairs = [(*document, "--set", "[]"), (*document, "--delete")]
        for words in (("stop", "proc:web"), ("node", "update", "node1", "--", "true"), *repairs):
            done = run_python(old_build, "-m", "hacore", "-C", str(cluster.directory), *words)
            assert (done.returncode, STATUS in done.stderr) == (1, True), done.stderr
        assert read_all(cluster.store)[STATUS].value == lockout

        cluster.store.transact({}, {STATUS: {}})
        cluster.wait_for("the locks, without the lockout", lambda: locks <= read_all(cluster.store).documents.keys())


def test_update_does_not_switch_to_it_in_the_present_format(
    old_build: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    installed = tmp_path / "installed"
    installed.symlink_to(ROOT)
    monkeypatch.setenv("PYTHONPATH", str(installed))
    with closing(OldCluster(tmp_path, timing=PATIENT_TIMING | {"offline_s": 10.0})) as cluster:
        cluster.settle()
        cluster.operator.set_settings({"hang_limit": "10s"})
        services = cluster.running_services()
        crm = cluster.daemon_pid("node1", "crm")
        with pytest.raises(CommandError, match="install the newer version again"):
            cluster.operator.update_node("node1", "ln", "-sfn", str(old_build), str(installed))
        time.sleep(45)  # longer than a stalled daemon is tolerated
        assert (cluster.status().nodes["node1"], cluster.daemon_pid("node1", "crm")) == ("online", crm)

        installed.unlink()
        installed.symlink_to(ROOT)
        os.kill(cluster.host_status()["node1"]["pid"], signal.SIGUSR2)  # as `systemctl reload hacore` does
        cluster.wait_for("the reload", lambda: crm not in cluster.daemon_pids("node1", "crm"))
        cluster.settle()
        assert (cluster.running_services(), cluster.list_resets()) == (services, [])

"""Plug-ins for types and stores are found through entry points, and a missing or broken one is evidence of nothing."""

import re
import shutil
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeAlias

import pytest

from hacore.admin.api.machine_checks import check_service_types
from hacore.admin.api.service_configs import validate
from hacore.admin.machine.first_documents import create
from hacore.core.documents.document_keys import ADMITTED, RESOURCES, STATUS
from hacore.core.operations.driver import DriverUnavailableError
from hacore.core.operations.service import Service, find_survivor, kill_service
from hacore.core.protocol.job_requests import (
    CollectOutcomes,
    FindCopies,
    FindServices,
    Job,
    KillServices,
    Outcome,
    ServiceNews,
)
from hacore.core.protocol.worker_requests import Start
from hacore.linux.clock import now_s
from hacore.node.config.directory import read_node_names
from hacore.node.config.machine import CONFIG_NAME, ConfigError, load_config
from hacore.node.config.store_backends import STORE_ENGINES
from hacore.node.runtime.service_killer import ServiceKiller
from hacore.node.runtime.service_searches import CopyFinder, ServiceFinder
from hacore.node.runtime.workers import Workers
from hacore.node.trace.recorder import Trace
from hacore.services.local_host import LocalHost
from hacore.services.registry import BUILT_IN_TYPES, SERVICE_TYPES, describe_service, find_driver
from hacore_lab.testing.driver_contract import DriverCall, DriverContract, ExampleService
from tests.support.permits import make_spawn
from tests.support.plugins import write_metadata
from tests.support.processes import read_output, run_command
from tests.support.repository import ROOT
from tests.support.service_handle import fails
from tests.unit.admin.cli.conftest import cluster
from tests.unit.admin.cli.fake_cluster import FakeCluster

__all__ = ["cluster"]

API_PAGE = ROOT / "docs/reference/api.md"
DISK = """
from hacore.core.operations.driver import Uses
from hacore.services.proc import ProcessDriver
class Plugin(ProcessDriver):
    usage, is_identified_by_config = ("lun:NAME   a disk",), True
    validate = staticmethod(lambda sid, config: None)
    describe_uses = staticmethod(lambda sid, config: Uses([config["device"]]))
"""
INCOMPLETE = """
from hacore.core.operations.driver import Killable
from hacore.services.proc import ProcessDriver
others = {{name: value for name, value in vars(ProcessDriver).items() if name != "{}" and name[0] != "_"}}
del others["observe_software"]
Plugin = type("Plugin", (Killable,), others)
"""
UNINSTALLED = """
import os
import sys
from contextlib import suppress
from hacore.node.runtime.programs import run_program
with suppress(SystemExit):  # it ends after its imports: there is no cluster
    run_program(["-C", "absent", *sys.argv[1:], "--parent", str(os.getppid())])
from hacore.services.registry import find_driver
sys.meta_path.clear()  # as in the middle of `pip install --upgrade`, neither modules nor metadata are found
"""

Install: TypeAlias = Callable[..., None]


def restart_process() -> None:
    """Forget what this process has found and loaded."""
    for plugins in (SERVICE_TYPES, STORE_ENGINES):
        vars(plugins).pop("_entry_points", None)
        plugins._outcomes.clear()


@pytest.fixture
def install(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Install]:
    """Installs or replaces a package whose one module has the class ``Plugin``."""

    def install(source: str, package: str = "first", name: str = "lun", group: str = "services") -> None:
        entry = f'[project.entry-points."hacore.{group}"]\n{name} = "hacore_{package}:Plugin"'
        write_metadata(tmp_path / "site", package, entry)
        (tmp_path / f"site/hacore_{package}.py").write_text(source)
        monkeypatch.syspath_prepend(tmp_path / "site")
        sys.modules.pop(f"hacore_{package}", None)
        restart_process()

    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    yield install
    restart_process()


def test_process_imports_only_the_drivers_that_it_uses() -> None:
    script = "import sys, hacore.node.runtime.crm_host as it; it.describe_service('proc:a', {}); print(*sys.modules)"
    loaded = read_output(sys.executable, "-c", script)
    types = {location.partition(":")[0] for location in BUILT_IN_TYPES.values()}
    assert types & set(loaded.split()) == {"hacore.services.proc"}
    assert not re.findall(r"stores\.etcd|proxmox|hacore_lab|importlib\.metadata|tomlkit", loaded)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("words", "use"),
    [
        ("daemon lrm n1", "find_driver('unit:a')"),
        ("daemon crm n1", "find_driver('vm:100')"),
    ],
)
def test_daemon_needs_no_installed_files_after_its_start(tmp_path: Path, words: str, use: str) -> None:
    run_command(sys.executable, "-c", UNINSTALLED + use, *words.split(), cwd=tmp_path)


def test_metadata_that_an_interrupted_pip_has_left_is_no_second_package(install: Install, tmp_path: Path) -> None:
    install(DISK)
    shutil.copytree(tmp_path / "site/first-0.dist-info", tmp_path / "site/~irst-0.dist-info")
    assert find_driver("lun:a").__module__ == "hacore_first"


def test_plug_in_keeps_its_own_setting_named_ip(install: Install, cluster: FakeCluster) -> None:
    install(f"{DISK}    settings = ()")
    cluster.mark_updated()
    cluster.apply('[services."lun:a"]\ndevice = "sda"\nip = "192.0.2.7/24"')
    assert cluster.resources["lun:a"]["config"] == {"device": "sda", "ip": "192.0.2.7/24"}
    assert not cluster.apply(cluster.run_ok("export")).changed
    assert "may be a setting of its type" in cluster.run_refused("set lun:a --ip 192.0.2.8/24")


def test_damaged_metadata_is_reported(install: Install, tmp_path: Path) -> None:
    install(DISK)
    (tmp_path / "site/first-0.dist-info/entry_points.txt").write_text("[hacore.services]\nlun")
    assert ["damaged entry_points.txt" in finding.text for finding in check_service_types()] == [True]
    assert find_driver("proc:a")


def test_daemon_refuses_a_built_in_type_whose_name_a_plug_in_has(install: Install) -> None:
    install(DISK, name="drbd")
    assert find_driver("drbd:a")
    SERVICE_TYPES.load_all()
    with pytest.raises(DriverUnavailableError, match="type 'drbd' is defined by both first and hacore"):
        find_driver("drbd:a")


class TestContract:
    call = DriverContract.call

    @pytest.fixture
    def service(self, install: Install) -> ExampleService:
        install(
            f"{DISK}    def kill(self, sid, config): (self.home / 'killed').touch(); return super().kill(sid, config)"
        )
        return ExampleService("lun:a", {}, bool, bool)

    def test_home_exists_as_on_a_node(self, call: DriverCall, tmp_path: Path) -> None:
        call("kill")
        assert (tmp_path / "node1/killed").exists()


def test_plug_in_is_listed_in_the_help_and_can_be_a_member(install: Install, cluster: FakeCluster) -> None:
    install(DISK)
    install("raise OSError", "second", "other")
    assert re.search(r"lun:NAME   a disk\n.*proc:NAME", cluster.run_ok("add", "--help"), re.DOTALL)
    group = {"members": ["lun:a"], "a": {"device": "sda"}}
    validate("group:g", group)
    assert describe_service("group:g", group).uses == ("group:g", "lun:a", "sda")


@pytest.mark.parametrize(
    ("sources", "message"),
    [
        (["import lost"], r"cannot load type 'lun' \(ModuleNotFoundError.*lost.*\); fix or reinstall p0"),
        (["raise SystemExit"], "cannot load type 'lun'"),
        (["Plugin = int"], "not a subclass of ServiceDriver"),
        ([f"{DISK}    read_replica = list"], "defines read_replica, so it must derive from Replicated"),
        ([DISK, DISK], "type 'lun' is defined by both p0 and p1; uninstall one"),
        *(
            ([INCOMPLETE.format(name)], f"does not define {name}'")
            for name in (
                *("describe_uses", "can_continue_elsewhere", "check_containment", "check_starters"),
                *("observe", "stop_timeout_s", "is_identified_by_config"),
            )
        ),
    ],
)
def test_broken_plug_in_is_refused_and_reported(install: Install, sources: list[str], message: str) -> None:
    for number, source in enumerate(sources):
        install(source, f"p{number}")
    with pytest.raises(DriverUnavailableError, match=f"^lun:a: .*{message}"):
        find_driver("lun:a")
    (finding,) = check_service_types()
    assert re.search(message, finding.text)
    assert find_driver("proc:a")


def wait_for_outcome(collect: Callable[[], tuple[ServiceNews, ...]]) -> Outcome:
    while not (outcomes := collect()):  # limited by the test's timeout
        threading.Event().wait(0.002)
    assert isinstance(outcomes[0], Outcome)
    return outcomes[0]


@pytest.mark.parametrize("state", ["started", "request_stop"])
@pytest.mark.parametrize("sid", ["lun:a", "group:g"])
def test_node_without_the_plug_in_reports_nothing_as_ended(tmp_path: Path, sid: str, state: str) -> None:
    job, wake = Job("1", sid, state, {"members": ["lun:a"]}), threading.Event()
    workers = Workers("node1", tmp_path, Trace(tmp_path / "trace.jsonl", "node1", "lrm"))
    workers.spawn(make_spawn(job))
    outcome = wait_for_outcome(lambda: workers.collect_outcomes(CollectOutcomes()))
    assert outcome.code == "unknown"
    assert "if it is a plug-in, install it" in str(outcome.problem)

    finder, copies = ServiceFinder(workers, wake), CopyFinder(workers, wake, shares_machine=False)
    assert wait_for_outcome(lambda: finder.find(FindServices((job,)))).code == "unknown"
    jobs = iter([(job,)])
    assert wait_for_outcome(lambda: copies.find(FindCopies(next(jobs, ()), ()))).code == "unknown"
    workers.started.write(sid, job.config)  # so it may use what another service is configured to use
    other = Job("2", "unit:b", "started", {})
    assert "unknown type" in str(wait_for_outcome(lambda: finder.find(FindServices((other,)))).problem)
    workers.started.remove(sid)

    killer = ServiceKiller(workers)
    assert "unknown type 'lun'" in str(find_survivor(workers, job))
    assert not killer.kill(KillServices((job,), now_s() + 60))
    workers.trace.close()


def test_type_that_cannot_be_killed_is_stopped_and_needs_a_reset(install: Install, tmp_path: Path) -> None:
    install(f"{(ROOT / 'docs/examples/hacore-site/hacore_site.py').read_text()}\nPlugin = SiteDriver")
    host, config = LocalHost(tmp_path, "node1"), {"root": str(tmp_path), "port": 0}
    service = Service(host, "lun:a", config)
    service.start_alone(service.parts[0])
    kill_service(host, "lun:a", config)
    assert service.observe()[0].state == "stopped"
    assert "cannot kill" in str(find_survivor(host, Job("1", "lun:a", "started", config)))
    with fails("interrupted start"):
        kill_service(host, "lun:a", config, Start("lun:a", config))


def configure(cluster: FakeCluster, devices: dict[str, str], **others: object) -> dict[str, str]:
    """Write the services directly, let the master work, and return the admitted devices."""
    disks = {sid: {"node": "node1", "config": {"device": device}} for sid, device in devices.items()}
    cluster.put(RESOURCES, disks | others)
    cluster.settle(rounds=6)
    return {sid: entry["config"].get("device") for sid, entry in (cluster.value(ADMITTED) or {}).items()}


@pytest.mark.parametrize("broken", ["raise ImportError", DISK.replace('["device"]', '["bug"]')])
def test_master_admits_nothing_that_it_cannot_check(install: Install, cluster: FakeCluster, broken: str) -> None:
    install(DISK)
    first = {"lun:a": "sda", "lun:b": "sdb"}
    assert configure(cluster, first) == first

    install(broken)
    changed, unit = {"lun:a": "sda", "lun:b": "sda", "lun:c": "sdc"}, {"unit:u": {"node": "node2"}}
    assert configure(cluster, changed, **unit) == first
    status = cluster.value(STATUS)
    assert {sid: record["state"] for sid, record in status["services"].items()} == dict.fromkeys(first, "started")
    assert status["held_back"].keys() == {"lun:b", "lun:c", "unit:u"}
    assert "lacks a working driver for lun:a; run `hacore doctor` on node1" in cluster.run("status").stdout

    install(DISK)
    assert configure(cluster, changed, **unit) == {**first, "lun:c": "sdc", "unit:u": None}


def test_service_of_an_unknown_type_holds_back_no_other(cluster: FakeCluster) -> None:
    assert configure(cluster, {"lun:a": "sda"}, **{"unit:u": {"node": "node2"}}).keys() == {"unit:u"}


def test_store_of_the_guide_is_selected_in_the_configuration(install: Install, tmp_path: Path) -> None:
    section = API_PAGE.read_text().partition("## Add a store")[2]
    source, settings = re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)
    (tmp_path / CONFIG_NAME).write_text(settings)
    with pytest.raises(ConfigError, match=r"unknown engine 'file' \(known: etcd, pmxcfs, sqlite.*install it"):
        load_config(tmp_path)
    install(f"{source}\nPlugin = FileBackend", name="file", group="stores")
    assert create(tmp_path, ["alpha"], {})
    assert read_node_names(tmp_path) == ["alpha"]
    assert (tmp_path / "cluster.db").exists()
    (tmp_path / CONFIG_NAME).write_text(f"{settings}paht = 1")
    with pytest.raises(ConfigError, match="unknown key paht"):
        load_config(tmp_path)


def test_jeepney_is_imported_only_for_a_query() -> None:
    script = "import sys, hacore.node.runtime.lrm_host, hacore.services.unit; print(*sys.modules)"
    assert "jeepney" not in read_output(sys.executable, "-c", script).split()

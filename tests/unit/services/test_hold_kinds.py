"""The holds that need no device, with made-up answers of the engines."""

from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from hacore.core.documents.node_reports import Autostart
from hacore.core.evidence.hold_rules import Activity
from hacore.core.evidence.observations import Leftover, Unknown
from hacore.services import engines, holds
from hacore.services.engines import ListedContainer
from hacore.services.holds import containers
from hacore.services.holds.address import AgentAddress
from hacore.services.holds.autostarts import list_autostarts
from hacore.services.holds.hold import Identity

SID = "proc:shop"
WEB = ListedContainer("docker", "a" * 64, "web", "always", is_running=True, project="shop")
JOB = ListedContainer("docker", "b" * 64, "job", "on-failure", is_running=False, project="")
CACHE = ListedContainer("docker", "c" * 64, "cache", "no", is_running=True, project="shop")


@pytest.fixture
def engine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Return what lists the containers. libvirt starts the guest db at boot."""
    (tmp_path / "qemu/autostart").mkdir(parents=True)
    (tmp_path / "qemu/autostart/db.xml").write_text("<domain><name>db</name></domain>")
    monkeypatch.setattr(engines, "LIBVIRT_DIR", tmp_path)
    monkeypatch.setattr(engines, "QEMU_PID_DIR", tmp_path / "qemu")
    monkeypatch.setattr(containers, "_list_running_ids", lambda: {WEB.id, CACHE.id})
    list_containers = Mock(return_value=[WEB, JOB, CACHE])
    monkeypatch.setattr(engines, "list_containers", list_containers)
    return list_containers


def test_address_has_one_identity_in_all_spellings(tmp_path: Path) -> None:
    identities = {Identity("ADDRESS=2001:db8::7")}
    assert holds.make_hold("address:2001:db8::7").identify(SID, tmp_path) == identities
    assert AgentAddress("ip", {"ip": "2001:DB8:0::7/64"}).identify(SID, tmp_path) == identities


def test_malformed_address_has_no_identity(tmp_path: Path) -> None:
    assert AgentAddress("ip", {"ip": "shop.example"}).identify(SID, tmp_path) == set()


@pytest.mark.parametrize("name", ["container:web", "guest:db", "unit:job.service"])
def test_workload_has_no_identity(tmp_path: Path, name: str) -> None:
    assert holds.make_hold(name).identify(SID, tmp_path) == set()


def test_name_of_no_kind_is_skipped() -> None:
    assert [*holds.make_holds(["nothing", "the control group user.slice/job"])] == []


def test_engines_are_asked_once_per_look(engine: Mock) -> None:
    names = ["container:shop", "container:job", "container:absent"]
    assert holds.find_held(names) == {"container:shop": Leftover("it still holds container:shop")}
    assert engine.call_count == 1
    holds.check_starters(names)
    assert engine.call_count == 2


def test_container_without_its_engine_makes_only_the_missing_holds_unknown(engine: Mock) -> None:
    engine.return_value = [WEB]
    assert holds.find_held(["container:cache", "container:web"]) == {
        "container:cache": Unknown("containers run, but their engine does not answer", "start it"),
        "container:web": Leftover("it still holds container:web"),
    }


def test_later_look_remembers_a_container_that_was_renamed(engine: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    ask_engines = Mock(return_value={"docker": [WEB]})
    monkeypatch.setattr(engines, "ask_engines", ask_engines)
    monkeypatch.setattr(containers, "list_running_containers", lambda: {WEB.id})
    monkeypatch.setattr(containers, "_memory", containers._ContainerMemory())
    active = Activity(("docker/web",))
    assert holds.make_hold("container:web").observe_activity(None, 0.0) == active
    assert holds.make_hold("container:web").observe_activity(active.active, 0.0) == active
    assert holds.make_hold("container:web").is_evident()
    assert ask_engines.call_count == 1
    engine.return_value = [replace(WEB, name="old"), CACHE]
    assert holds.find_held(["container:web"]) == {"container:web": Leftover("it still holds container:web")}


@pytest.mark.usefixtures("engine")
def test_starters_are_those_of_the_named_holds() -> None:
    starters = holds.check_starters(["container:shop", "container:web", "guest:other"])
    assert starters.found == ("the container web has the restart policy always",)
    assert starters.stop_commands == (WEB.stop_command,)


@pytest.mark.usefixtures("engine")
def test_holds_without_a_declaration_are_searched_too() -> None:
    job, web, guest = list_autostarts(is_boot_only=False)
    assert job.cause == "the container job has the restart policy on-failure"
    assert web.names == tuple(WEB.names)
    assert guest == Autostart(
        ("guest:db",), "libvirt starts the guest db at boot", "run `virsh autostart --disable db`"
    )
    assert list_autostarts(is_boot_only=True) == [web, guest]

"""Services of types ``vm`` and ``ct``, with fake Proxmox programs that keep state and record their calls."""

import os
import shutil
import signal
import subprocess
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from hacore.admin.api.service_configs import validate
from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.settings_document import Settings
from hacore.core.operations.driver import MoveFailedError, NodeTies, ServiceError
from hacore.core.operations.searches import explain_outside_starts
from hacore.core.protocol.job_requests import Job, Outcome
from hacore.node.runtime.workers import Workers
from hacore.node.trace.recorder import Trace
from hacore.proxmox import guests
from hacore.services.local_host import LocalHost
from hacore_lab.testing import ServiceCalls
from tests.support.fake_proxmox import EACH_SID, TOOLS, FakeProxmox, pve
from tests.support.other_user import NOBODY_UID, needs_root, open_path
from tests.support.permits import make_spawn
from tests.support.service_handle import fails
from tests.support.store_locations import becomes_true
from tests.support.waiting import ends_within

__all__ = ["open_path", "pve"]


# --------------------------------------------------------------------------------------------- start, probe and stop


@EACH_SID
def test_start_probe_stop(pve: FakeProxmox, sid: str) -> None:
    guest = pve.guest(sid)
    validate(sid, {})
    assert not guest.probe()
    guest.start()
    guest.start()
    assert guest.probe()
    guest.stop(30)
    guest.stop(30)
    assert not guest.probe()
    assert pve.calls() == [f"{TOOLS[sid]} start {sid[3:]}", f"{TOOLS[sid]} shutdown {sid[3:]} --timeout 30"]


@EACH_SID
@pytest.mark.parametrize("state", ["running", "paused", "suspended", "prelaunch", "unknown", "whatever"])
def test_any_state_but_stopped_runs(pve: FakeProxmox, sid: str, state: str) -> None:
    pve.write(f"state.{sid[3:]}", state)
    assert pve.guest(sid).probe()


@pytest.mark.parametrize(("sid", "group"), [("vm:100", "/qemu.slice/100.scope"), ("ct:101", "/lxc/101")])
@pytest.mark.parametrize("here", ["pve1", "pve2"])
def test_guest_with_processes_runs_despite_its_status(pve: FakeProxmox, sid: str, group: str, here: str) -> None:
    """On pve1 the processes have survived a stop; on pve2 they arrive by live migration, before the configuration."""
    pve.set_local_node(here)
    guest = pve.guest(sid)
    assert not guest.probe()
    pve.cgroups.add(group)
    assert guest.probe()


@pytest.mark.parametrize(
    "words", [("perl", "/usr/sbin/qm", "start", "100"), ("task UPID:pve1:1:2:3:qmstart:100:root:",)]
)
def test_guest_being_started_counts_as_running(pve: FakeProxmox, words: tuple[str, ...]) -> None:
    waiting = pve.write("waiting", "sleep 1000; true")
    words = (words[0], "-c", f". {waiting}", *words[1:])
    with subprocess.Popen(words, executable="/bin/sh", start_new_session=True) as child:
        try:
            assert pve.guest().probe()
            assert not pve.guest("ct:101").probe()
        finally:
            os.killpg(child.pid, signal.SIGKILL)


@needs_root
@pytest.mark.parametrize("words", [("qm", "start", "100"), ("task UPID:pve1:1:2:3:qmstart:100:root:",)])
@pytest.mark.parametrize(
    ("user", "mode", "passes"),
    [(NOBODY_UID, 0o755, False), (0, 0o4755, False), (0, 0o755, True)],
    ids=["another user", "set-user-ID program", "root"],
)
def test_process_of_another_user_does_not_pass_for_a_start(
    pve: FakeProxmox, open_path: Path, words: tuple[str, ...], user: int, mode: int, *, passes: bool
) -> None:
    """Nor does sudo, which any user can run with these arguments: it waits for a password as root."""
    program = Path(shutil.copy("/usr/bin/yes", open_path))
    program.chmod(mode)
    with subprocess.Popen(
        words, executable=program, user=user, group=user, extra_groups=(), cwd="/", stdout=subprocess.PIPE
    ) as process:
        try:
            assert process.stdout
            process.stdout.read(1)  # Popen returns before the kernel has set the command line
            assert pve.guest().probe() is passes
        finally:
            process.kill()


@EACH_SID
def test_guest_that_does_not_shut_down_is_powered_off(pve: FakeProxmox, sid: str) -> None:
    guest = pve.start_guest(sid)
    pve.write("shutdown.does", "echo 'VM is locked (backup)' >&2; exit 255")
    pve.guest(sid, stop_timeout_s=1).stop(None)
    assert not guest.probe()
    assert pve.calls("stop") == [f"{TOOLS[sid]} stop {sid[3:]} --skiplock 1"]


def test_zero_timeout_skips_the_shutdown(pve: FakeProxmox) -> None:
    guest = pve.start_guest()
    guest.stop(0)
    assert pve.calls("shutdown", "stop") == ["qm stop 100 --skiplock 1"]


def test_guest_that_survives_its_stop_is_reported(pve: FakeProxmox, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(guests, "KILL_WAIT_S", 0.5)
    pve.cgroups.add("/qemu.slice/100.scope")
    with fails("qm has stopped it, but it still runs"):
        pve.guest().stop(0)


@pytest.fixture
def quick_proxmox(pve: FakeProxmox, monkeypatch: pytest.MonkeyPatch) -> FakeProxmox:
    monkeypatch.setattr(guests, "CALL_TIMEOUT_S", 1.0)
    monkeypatch.setattr(guests, "KILL_WAIT_S", 1.0)
    return pve


@pytest.mark.thorough
@pytest.mark.parametrize("hangs", ["status", "config", "start"])
def test_hanging_start_times_out(quick_proxmox: FakeProxmox, hangs: str) -> None:
    quick_proxmox.write(f"{hangs}.does", "exec sleep 1000")
    with ends_within(10), fails(f"^vm:100: 'qm {hangs} 100' timed out after 1 s$"):
        quick_proxmox.guest(start_timeout_s=1).start()


def test_aborted_start_ends_its_task(pve: FakeProxmox, tmp_path: Path) -> None:
    sid = "vm:178"  # other tests must not find its task
    pve.write("pve/nodes/pve1/qemu-server/178.conf", "")
    pve.write("state.178", "stopped")
    pve.write("task", f": > {tmp_path}/begun; sleep 1000; exit")
    pve.write("start.does", "setsid bash -c 'exec -a \"task UPID:pve1:1:2:3:qmstart:178:\" sh task'; exit $?")
    with fails("aborted"):
        ServiceCalls(tmp_path, "pve1").start_and_abort(sid, {}, f"{tmp_path}/begun")
    assert not pve.guest(sid).probe()


def test_hanging_stop_times_out(quick_proxmox: FakeProxmox) -> None:
    guest = quick_proxmox.start_guest()
    quick_proxmox.write("stop.does", "exec sleep 1000")
    with fails(r"^vm:100: 'qm stop 100 --skiplock 1' timed out after 1 s$"):
        guest.stop(0)


def test_hanging_shutdown_is_followed_by_a_forced_stop(quick_proxmox: FakeProxmox) -> None:
    guest = quick_proxmox.start_guest()
    quick_proxmox.write("shutdown.does", "exec sleep 1000")
    guest.stop(1)
    assert not guest.probe()
    assert quick_proxmox.calls("stop") == ["qm stop 100 --skiplock 1"]


# ------------------------------------------------------------------------------------------------- what is unclear


def unmount_pmxcfs(cluster: FakeProxmox) -> None:
    cluster.pve.rename(cluster.directory / "unmounted")
    cluster.pve.mkdir()


def duplicate_config(cluster: FakeProxmox) -> None:
    cluster.write("pve/nodes/pve3/qemu-server/100.conf", "")


def status_script(script: str) -> Callable[[FakeProxmox], object]:
    return lambda cluster: cluster.write("status.does", f"{script}; exit")


@pytest.mark.parametrize(
    ("spoil", "why"),
    [
        (unmount_pmxcfs, "find .*/pve/nodes: .*No such file"),
        (duplicate_config, "its configuration exists on several nodes: "),
        (status_script("true"), "qm status printed ''"),
        (status_script("echo stopped"), "qm status printed 'stopped'"),
        (status_script("echo status: not stopped"), "qm status printed 'status: not stopped'"),
        (status_script("echo state: stopped"), "qm status printed 'state: stopped'"),
        (status_script("echo status: stopped; echo no >&2; exit 1"), r"qm status: no \(exit code 1\)"),
        (status_script("echo status: stopped; kill -9 $$"), "qm status: "),
    ],
)
def test_unclear_state_is_an_error(pve: FakeProxmox, spoil: Callable[[FakeProxmox], object], why: str) -> None:
    spoil(pve)
    guest = pve.guest()
    for unclear in (guest.probe, guest.start, lambda: guest.stop(0)):
        with fails(f"^vm:100: {why}"):
            unclear()
    assert not (pve.directory / "calls").exists() or pve.calls() == []


# -------------------------------------------------------------------------------------------- from node to node


@EACH_SID
def test_configuration_is_moved_from_a_fenced_node(pve: FakeProxmox, sid: str) -> None:
    pve.set_local_node("pve2")
    pve.write_members(offline="pve1")
    guest = pve.guest(sid)
    assert not guest.probe()
    guest.claim(["pve1"])
    assert pve.nodes_with(sid) == ["pve2"]
    guest.start()
    assert guest.probe()


@EACH_SID
def test_configuration_is_moved_from_an_online_node_if_stopped(pve: FakeProxmox, sid: str) -> None:
    pve.set_local_node("pve2")
    pve.guest(sid).claim(["pve1"])
    assert pve.nodes_with(sid) == ["pve2"]
    kind = "qemu" if sid == "vm:100" else "lxc"
    assert pve.calls("get") == [f"pvesh get /nodes/pve1/{kind}/{sid[3:]}/status/current --output-format json"]


@EACH_SID
def test_guest_that_runs_elsewhere_is_not_moved(pve: FakeProxmox, sid: str) -> None:
    pve.write(f"state.{sid[3:]}", "running\n")
    pve.set_local_node("pve2")
    guest = pve.guest(sid)
    assert not guest.probe()
    with fails("pve1 has its configuration, and it may run there"):
        guest.claim(["pve1"])
    assert pve.nodes_with(sid) == ["pve1"]


def test_no_configuration_is_moved_without_quorum(pve: FakeProxmox) -> None:
    pve.set_local_node("pve2")
    pve.write_members(quorate=0, offline="pve1")
    with fails("has no quorum"):
        pve.guest().claim(["pve1"])
    pve.write("pve/.members", "{")
    with fails("did not print a JSON object"):
        pve.guest().claim(["pve1"])
    assert pve.nodes_with("vm:100") == ["pve1"]


def test_unknown_guest_is_reported(pve: FakeProxmox) -> None:
    guest = pve.guest("vm:999")
    assert not guest.probe()
    with fails("no node has a guest with this id"):
        guest.claim(["pve1"])


@pytest.mark.parametrize("offline", ["", "pve1"])
@EACH_SID
def test_configuration_stays_on_a_node_that_has_not_released_it(pve: FakeProxmox, offline: str, sid: str) -> None:
    pve.set_local_node("pve2")
    pve.write_members(offline=offline)
    guest = pve.guest(sid)
    with pytest.raises(ServiceError):
        guest.start()
    with fails("pve1 has its configuration"):
        guest.claim(["pve3"])
    ties = [guest.read_registration([node]) for node in ("pve3", "pve1")]
    assert ties == [NodeTies("pve1"), NodeTies(is_left_behind=True)]
    assert pve.nodes_with(sid) == ["pve1"]


def test_guest_is_no_member_of_a_group() -> None:
    with fails("ct:101 cannot be part of a group"):
        validate("group:both", {"members": ["ct:101", "vm:100"]})


@EACH_SID
def test_stopped_guest_takes_its_configuration_along(pve: FakeProxmox, sid: str) -> None:
    guest = pve.guest(sid)
    assert guest.read_registration(()).has_local_data
    pve.write_members(offline="pve2")
    with pytest.raises(MoveFailedError, match="pve2 is offline"):
        guest.migrate("pve2")
    assert guest.migrate("pve3")
    assert (pve.nodes_with(sid), pve.calls()) == (["pve3"], [])


def test_stopped_guest_that_runs_needs_a_reset(pve: FakeProxmox) -> None:
    host = LocalHost(pve.directory, "pve1")
    jobs = [Job("", sid, "request_stop", {}) for sid in ("vm:100", "ct:101", "proc:web", "group:shop")]
    assert explain_outside_starts(host, jobs) == []
    pve.cgroups.add("/qemu.slice/100.scope")
    assert explain_outside_starts(host, jobs) == ["vm:100 was started without hacore"]


def test_arriving_guest_is_no_second_copy(pve: FakeProxmox) -> None:
    pve.set_local_node("pve2")
    pve.cgroups.add("/qemu.slice/100.scope")
    assert not pve.guest().probe_copy()


def test_virtual_machine_migrates_online(pve: FakeProxmox) -> None:
    guest = pve.start_guest()
    assert guest.migrate("pve3")
    assert pve.calls("migrate", "stop", "shutdown") == ["qm migrate 100 pve3 --online 1 --with-local-disks 1"]
    assert not guest.probe()


def test_container_is_stopped_and_moved(pve: FakeProxmox) -> None:
    guest = pve.start_guest("ct:101")
    assert guest.migrate("pve3")
    assert pve.calls("migrate", "shutdown") == ["pct shutdown 101 --timeout 60"]
    assert (pve.state("ct:101"), pve.nodes_with("ct:101")) == ("stopped", ["pve3"])


@pytest.mark.parametrize(
    ("does", "outcome"),
    [
        ("exit 0", False),  # nothing has moved
        ("echo 'no shared storage' >&2; exit 255", r"qm migrate: no shared storage \(exit code 255\)"),
        ("exec sleep 1000", "timed out after 0.5 s"),
    ],
)
def test_failed_migration(pve: FakeProxmox, does: str, outcome: Any) -> None:
    guest = pve.start_guest()
    pve.write("migrate.does", does)
    if outcome is False:
        assert guest.migrate("pve3") is False
    else:
        with fails(f"^vm:100: .*{outcome}"):
            pve.guest(migrate_timeout_s=0.5).migrate("pve3")
    assert guest.probe()


def test_cancelled_migration_ends_when_its_task_has_cleaned_up(pve: FakeProxmox, tmp_path: Path) -> None:
    sid = "vm:177"  # other tests must not find its task
    config = pve.write("pve/nodes/pve1/qemu-server/177.conf", "")
    pve.write("state.177", "running")
    task = f"trap ': > {config}; exit 1' TERM; echo 'lock: migrate' > {config}; for i in $(seq 900); do sleep .1; done"
    pve.write("task", task)
    pve.write("migrate.does", "bash -c 'exec -a \"task UPID:pve1:1:2:3:qmigrate:177:\" sh task'; exit $?")
    record = ServiceRecord("migrate", "pve1", "1", "pve3", cancellation="it hangs")
    with closing(Trace(tmp_path / "trace", "pve1", "lrm")) as trace:
        workers = Workers("pve1", tmp_path / "pve1", trace)
        workers.spawn(make_spawn(Job("1", sid, "migrate", {}, "pve3")))
        assert becomes_true(lambda: "lock" in config.read_text())
        workers.follow(NodeDuties("pve1", Status(services={sid: record}), {}, LrmStatus(), Settings()))
        assert becomes_true(lambda: bool(workers.peek_outcomes()))
    outcome = workers.peek_outcomes()[0]
    assert isinstance(outcome, Outcome)
    assert (outcome.code, config.read_text()) == ("stuck", "")


def test_guest_that_still_runs_here_has_not_migrated(pve: FakeProxmox) -> None:
    guest = pve.start_guest()
    pve.cgroups.add("/qemu.slice/100.scope")
    assert guest.migrate("pve3") is False


# -------------------------------------------------------------------------------------------------- configuration


@EACH_SID
def test_guest_with_onboot_is_refused(pve: FakeProxmox, sid: str) -> None:
    pve.config(sid).write_text("cores: 2\nonboot: 1\n")
    guest = pve.guest(sid)
    with fails(f"Proxmox starts it when its node boots.* {TOOLS[sid]} set {sid[3:]} --onboot 0"):
        guest.start()
    assert not guest.probe()


@pytest.mark.parametrize("sid", ["vm:web", "vm:99", "vm:0100", "ct:1e3", "ct:-1", "vm:٣٣٣"])
def test_guest_ids_are_numbers(sid: str) -> None:
    with fails(r"such as vm:100|bad service id"):
        validate(sid, {})


def test_unknown_settings_are_refused() -> None:
    with fails(r"unknown key 'memory' \(known: start_timeout, migrate_timeout, rec"):
        validate("vm:100", {"memory": 1})
    with fails("'migrate_timeout' must be a number of seconds"):
        validate("vm:100", {"migrate_timeout_s": "long"})


def test_kill_powers_a_guest_off_but_is_not_verified_during_a_migration(pve: FakeProxmox) -> None:
    guest = pve.start_guest()
    with (
        subprocess.Popen(["task UPID:pve1:1:2:3:qmigrate:100:root:"], executable="cat", stdin=subprocess.PIPE),
        fails("its migration is still in progress"),
    ):
        guest.kill()
    guest.kill()
    assert pve.calls() == ["qm start 100", "qm stop 100 --skiplock 1"]


@pytest.mark.parametrize(
    ("file", "text", "size"),
    [
        ("qemu-server/100.conf", "cores: 2\nmemory: 4096\nsockets: 2\n\n[old]\nmemory: 1024\n", (4, 4 << 30)),
        ("qemu-server/100.conf", "#memory: 1\nmemory: current=2048\n", (1, 2 << 30)),
        ("lxc/101.conf", "hostname: web\n", (0, 512 << 20)),
    ],
)
def test_size_is_that_of_the_current_configuration(
    pve: FakeProxmox, file: str, text: str, size: tuple[int, int]
) -> None:
    sid = "ct:101" if "lxc" in file else "vm:100"
    pve.write(f"pve/nodes/pve1/{file}", text)
    assert pve.guest(sid).read_details().size == size

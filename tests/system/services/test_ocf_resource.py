"""Services of type ``ocf``: agents of Debian's resource-agents, and faulty agents."""

import os
import re
import signal
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from hacore.admin.api.agent_meta_data import check_parameters
from hacore.admin.api.service_configs import validate
from hacore.core.operations.driver import NotInstalledError, ServiceError, StartRefusedError
from hacore.linux import process_search, procfs
from hacore.linux.control_group import find_cgroup
from hacore.services import ocf
from hacore.services.execution import helper_process
from hacore.services.service_processes import ServiceProcesses, service_file
from hacore_lab.testing import ServiceBrokenError
from tests.support.needs import needs, needs_control_groups
from tests.support.other_user import NOBODY_UID, needs_root
from tests.support.processes import run_process
from tests.support.service_handle import ServiceHandle, fails, open_local
from tests.support.waiting import wait_until
from tests.system.services.proc_services import run_in_child, wait_for_exit

AGENTS = Path(ocf.DEFAULT_OCF_ROOT, "resource.d", "heartbeat")
needs_dummy_agent = needs(str(AGENTS / "Dummy"))

SID = "ocf:it"


class FakeAgent:
    """A fake agent: a shell script, whose ``$1`` is the action."""

    def __init__(self, home: Path) -> None:
        self.root = home / "ocf"
        self.path, self.log = self.root / "resource.d/test/it", service_file(home, SID, ".log")
        self.path.parent.mkdir(parents=True)
        self._service = open_local(home, SID, {"agent": "test:it"})

    def write(self, script: str, **settings: object) -> ServiceHandle:
        """Replace the script, and return its service."""
        self.path.write_text(f"#!/bin/sh\n{script}\n")
        self.path.chmod(0o755)
        return self._service.with_settings(**settings)


@pytest.fixture(autouse=True)
def _remove_cgroup(tmp_path: Path) -> Iterator[None]:
    yield
    ServiceProcesses(tmp_path, SID).cgroup.remove()


@pytest.fixture
def agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeAgent:
    monkeypatch.setenv("OCF_ROOT", str(tmp_path / "ocf"))
    monkeypatch.setattr(helper_process, "GRACE_S", 0.1)
    return FakeAgent(tmp_path)


def broken_reason(service: ServiceHandle) -> str:
    try:
        service.probe()
    except ServiceBrokenError as problem:
        return str(problem)
    return ""


# -------------------------------------------------------------------------------------------------- with real agents


@pytest.fixture
def sleeper(tmp_path: Path) -> Iterator[ServiceHandle]:
    """A running service of the agent ``anything``, whose pid is in the file ``pid``."""
    parameters = {"binfile": "/bin/sleep", "cmdline_options": 1000, "pidfile": f"{tmp_path}/pid"}
    service = open_local(tmp_path, SID, {"agent": "ocf:heartbeat:anything", "parameters": parameters})
    validate(SID, service.config)
    check_parameters(SID, service.config)
    yield service.start()
    service.stop(0)


@needs_dummy_agent
def test_killed_service_is_broken_until_stopped(sleeper: ServiceHandle, tmp_path: Path) -> None:
    assert sleeper.probe()
    os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)
    why = wait_until(lambda: broken_reason(sleeper))
    assert re.match(r"ocf:it: the service has failed: .* No such process \(exit code 1\)", why)
    sleeper.stop()
    assert sleeper.start().probe()


@needs_dummy_agent
def test_agent_that_has_lost_sight_of_its_process_is_not_believed(sleeper: ServiceHandle, tmp_path: Path) -> None:
    pid = int((tmp_path / "pid").read_text())
    (tmp_path / "pid").unlink()
    report = "ocf:heartbeat:anything reports that it is not running"
    assert broken_reason(sleeper) == f"{SID}: {report}, but its processes run: {pid} (sleep)"
    sleeper.stop()
    assert process_search.find_process(pid) is None


# ------------------------------------------------------------------------------------------------- what is configured


@needs_dummy_agent
@pytest.mark.parametrize(
    ("config", "message"),
    [
        (
            {"agent": "heartbeat:IPaddr2"},
            "heartbeat:IPaddr2 requires the parameter 'ip'; give it with the key parameters.ip",
        ),
        (
            {"agent": "heartbeat:Dummy", "parameters": {"stat": "x"}},
            "heartbeat:Dummy has no parameter 'stat' (known: fake, state)",
        ),
    ],
)
def test_parameters_are_checked_with_the_agents_meta_data(config: dict[str, Any], message: str) -> None:
    with pytest.raises(ServiceError) as error:
        check_parameters(SID, config)
    assert str(error.value) == f"{SID}: {message}"


def test_configuration_is_valid_without_the_agent(tmp_path: Path) -> None:
    service = open_local(tmp_path, SID, {"agent": "test:NoSuch", "parameters": {"any": 1}})
    validate(SID, service.config)
    check_parameters(SID, service.config)
    for ask in (service.probe, service.start, partial(service, "stop", None)):
        with fails(r"^ocf:it: cannot run /.*/test/NoSuch: No such file"):
            ask()


# ---------------------------------------------------------------------------------------------------- with stand-ins


def test_log_has_the_whole_output_but_no_parameters(agent: FakeAgent) -> None:
    script = "echo checking; echo 'cannot create error.log' >&2; echo 'check your installation' >&2; exit 6"
    with fails("validate-all of test:it failed"):
        agent.write(script, parameters={"password": "5ecret"}).start()
    header, *lines = agent.log.read_text().splitlines()
    assert header.endswith(" test:it validate-all: exit code 6")
    assert lines == ["checking", "cannot create error.log", "check your installation"]
    assert "5ecret" not in header


def test_log_has_the_output_before_a_timeout(agent: FakeAgent) -> None:
    with fails("^ocf:it: .*it monitor' timed out after 0.3 s"):
        agent.write("echo connecting >&2; exec sleep 1000", monitor_timeout_s=0.3).probe()
    assert agent.log.read_text().endswith("monitor: timed out after 0.3 s\nconnecting\n")


def test_log_omits_successful_and_repeated_monitors(agent: FakeAgent) -> None:
    for script in ("echo well", "exit 7", "echo no disk $$; exit 1", "echo no disk $$; exit 1", "echo ill; exit 1"):
        agent.write(script)("glance")
    log = agent.write("")("read_details").output.read_text()
    assert re.fullmatch(r".*monitor: exit code 1\nno disk \d+\n.*monitor: exit code 1\nill\n", log)


def test_log_that_cannot_be_written_is_no_failure(agent: FakeAgent) -> None:
    agent.log.mkdir(parents=True)
    assert not agent.write("echo stopped; exit 7").probe()


def test_only_exit_code_7_means_not_running(agent: FakeAgent) -> None:
    codes_by_answer: dict[object, list[int]] = {}
    for code in (*range(12), 77, 126, 127, 137, *range(189, 193), 255):
        try:
            answer: object = agent.write(f"exit {code}").probe()
        except ServiceBrokenError:
            answer = "broken"
        except ServiceError:
            answer = "unclear"
        codes_by_answer.setdefault(answer, []).append(code)
    unclear = [2, 3, 4, 5, 6, 10, 11, 77, 126, 127, 137, 189, 192, 255]
    assert codes_by_answer == {False: [7], True: [0, 8, 190, 191], "broken": [1, 9], "unclear": unclear}


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("echo 'it is ill' >&2; exit 1", r"the service has failed: it is ill \(exit code 1\)"),
        ("exit 5", "something that the agent needs is missing on this node: exit code 5"),
        ("kill -9 $$", "exit code -9"),
    ],
)
def test_unclear_state_is_an_error(agent: FakeAgent, script: str, message: str) -> None:
    with fails(f"^ocf:it: .*{message}"):
        agent.write(script).probe()


@pytest.mark.parametrize(
    ("script", "timeout_s", "message"),
    [("echo no >&2; exit 1", 60, r"no \(exit code 1\)"), ("sleep 1000", 0.3, "0.3 s")],
)
def test_failed_actions_are_reported(agent: FakeAgent, script: str, timeout_s: float, message: str) -> None:
    service = agent.write(f"[ $1 = monitor ] && exit 7; {script}", start_timeout_s=timeout_s, stop_timeout_s=timeout_s)
    for action in (service.start, service.stop):
        with fails(f"^ocf:it: .*{message}"):
            action()


@pytest.mark.parametrize("code", [1, ocf.NOT_INSTALLED, 6])
def test_failed_start_action_is_no_refusal(agent: FakeAgent, code: int) -> None:
    """No stop follows a refusal, but the action may have done half of its work."""
    with fails("failed to start it") as failure:
        agent.write(f"[ $1 != start ] || exit {code}").start()
    assert not isinstance(failure.value, StartRefusedError | NotInstalledError)


@needs_control_groups
def test_daemon_that_was_moved_to_another_group_is_moved_back(agent: FakeAgent, tmp_path: Path) -> None:
    """As ``su -`` does under systemd: PAM moves the daemon to a session, and its environment is cleared."""
    leave = f"echo 0 > {find_cgroup('self')}/cgroup.procs; echo $$ > {tmp_path}/pid; exec env -i sleep 1000"
    service = agent.write(
        f"""case $1 in
start) setsid sh -c '{leave}' > /dev/null 2>&1 &
    while ! [ -s {tmp_path}/pid ]; do sleep 0.01; done; exit 3;;
monitor) exit 7;;
esac"""
    )
    with fails(r"failed to start it: not implemented: exit code 3$"):
        service.start()
    pid = int((tmp_path / "pid").read_text())
    assert broken_reason(service).endswith(f"its processes run: {pid} (sleep)")
    service.stop()
    assert process_search.find_process(pid) is None


def test_agent_has_a_minimum_time_to_stop(agent: FakeAgent, tmp_path: Path) -> None:
    service = agent.write(
        f"[ $1 = monitor ] && exit 7; sleep 0.3; echo $OCF_RESKEY_CRM_meta_timeout > {tmp_path}/stopped"
    )
    service("stop", 0)
    assert (tmp_path / "stopped").read_text() == "20000\n"


def test_environment_of_the_agent(agent: FakeAgent, tmp_path: Path) -> None:
    service = agent.write(f"env > {tmp_path}/environment; [ $1 = monitor ]; exit 0")
    (tmp_path / "password").write_text("s3cret\n")
    parameters = {"a": "b c", "n": 3, "yes": True, "password": {"file": f"{tmp_path}/password"}}
    assert service.with_settings(parameters=parameters, monitor_timeout_s=2).probe()
    lines = (tmp_path / "environment").read_text().splitlines()
    environment = dict(line.split("=", 1) for line in lines if line.startswith("OCF_"))
    assert environment == {
        "OCF_ROOT": str(agent.root),
        "OCF_RA_VERSION_MAJOR": "1",
        "OCF_RA_VERSION_MINOR": "1",
        "OCF_RESOURCE_INSTANCE": "it",
        "OCF_RESOURCE_TYPE": "it",
        "OCF_RESOURCE_PROVIDER": "test",
        "OCF_RESKEY_a": "b c",
        "OCF_RESKEY_n": "3",
        "OCF_RESKEY_yes": "true",
        "OCF_RESKEY_password": "s3cret",
        "OCF_RESKEY_CRM_meta_on_node": "node1",
        "OCF_RESKEY_CRM_meta_timeout": "2000",
        "OCF_RESKEY_CRM_meta_interval": "0",
    }


def test_agent_gets_its_configured_instance_name(agent: FakeAgent, tmp_path: Path) -> None:
    service = agent.write(f"echo $OCF_RESOURCE_INSTANCE > {tmp_path}/instance", instance="lun.1")
    validate(SID, service.config)
    assert service.probe()
    assert (tmp_path / "instance").read_text() == "lun.1\n"


def test_agent_has_the_umask_of_pacemaker(agent: FakeAgent, tmp_path: Path) -> None:
    assert agent.write(f"umask > {tmp_path}/umask").probe()
    assert (tmp_path / "umask").read_text() == "0026\n"


def test_monitor_is_a_probe_unless_the_service_should_run(agent: FakeAgent, tmp_path: Path) -> None:
    """Like LVM-activate, this agent reports "not running" only in a probe."""
    calls, state = tmp_path / "calls", tmp_path / "state"
    member = agent.write(
        f"""echo $1 $OCF_RESKEY_CRM_meta_interval $OCF_CHECK_LEVEL >> {calls}
case $1 in
start) touch {state};;
stop) rm -f {state};;
monitor) [ -e {state} ] && exit 0; [ $OCF_RESKEY_CRM_meta_interval = 0 ] && exit 7; exit 1;;
esac""",
        check_level=20,
    )
    group = open_local(tmp_path, "group:it", {"members": [SID], "it": member.config})

    def take_calls() -> list[str]:
        lines = calls.read_text().splitlines()
        calls.unlink()
        return lines

    assert (group.probe(), group("probe_copy")) == (False, False)
    assert take_calls() == ["monitor 0", "monitor 0"]
    group.start()
    assert take_calls() == ["monitor 0", "validate-all 10", "start", "monitor 10000 20"]
    state.unlink()
    assert "the service has failed" in broken_reason(group)
    group.stop()
    assert take_calls() == ["monitor 10000 20", "stop", "monitor 0", "monitor 0"]
    group.start()("kill")
    assert take_calls()[-2:] == ["stop", "monitor 0"]


def test_start_by_an_earlier_process_counts_as_running(agent: FakeAgent, tmp_path: Path) -> None:
    service = agent.write(f"[ $1 = start ] && echo $$ > {tmp_path}/pid && sleep 1000; exit 7")
    starter = run_in_child(service.start)
    pid = wait_until(lambda: procfs.read_text(tmp_path / "pid"))
    os.kill(starter, signal.SIGKILL)
    wait_for_exit(starter)
    try:
        assert service.probe()
        assert not open_local(tmp_path, "ocf:another", service.config).probe()
        assert not open_local(tmp_path / "node2", SID, service.config).probe()
    finally:
        os.killpg(os.getpgid(int(pid)), signal.SIGKILL)
    wait_until(lambda: not service.probe())


@needs_root
@needs_control_groups
def test_process_of_another_user_does_not_pass_for_a_start(agent: FakeAgent, tmp_path: Path) -> None:
    """Not even with the environment of the service, which a service may disclose."""
    service, processes = agent.write("[ $1 = monitor ] && exit 7; exit 0").start(), ServiceProcesses(tmp_path, SID)
    processes.file(".starting").touch()  # as after a start whose LRM was killed
    words, mark = ["sh", "-c", "echo; read -r _", str(agent.path), "start"], processes.read_mark()
    for user, passes in ((0, True), (NOBODY_UID, False)):
        with run_process(*words, env=mark, cwd="/", start_new_session=True, user=user):
            assert service.probe() is passes


@pytest.mark.parametrize("meta_data", ["", "<resource-agent", "exit 1"])
def test_invalid_meta_data_is_reported(agent: FakeAgent, meta_data: str) -> None:
    with fails(r"^ocf:it: cannot parse the meta-data of test:it"):
        check_parameters(SID, agent.write(f"printf '{meta_data}'").config)


def test_daemon_survives_a_write_to_the_output_of_its_finished_agent(agent: FakeAgent, tmp_path: Path) -> None:
    """The agent AoEtarget starts vblade like this."""
    daemon = f"until test -e {tmp_path}/may_write; do sleep 0.05; done; echo a; echo b >&2; touch {tmp_path}/alive"
    agent.write(f'test "$1" != start || ({daemon}) &').start()
    (tmp_path / "may_write").touch()
    wait_until((tmp_path / "alive").exists, 20)

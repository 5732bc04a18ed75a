"""Services of type ``ocf``: agents of Debian's resource-agents, and faulty agents."""

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from hacore.admin.api.agent_meta_data import check_parameters
from hacore.admin.api.service_configs import validate
from hacore.core.operations.driver import Config, ServiceError
from hacore.linux import process_search
from hacore.linux.control_group import find_cgroup
from hacore.services import ocf
from hacore.services.execution import helper_process
from hacore.services.service_processes import ServiceProcesses
from hacore_lab.testing import ServiceBrokenError, ServiceCalls
from tests.support.needs import needs, needs_control_groups
from tests.support.other_user import NOBODY_UID, needs_root

AGENTS = Path(ocf.DEFAULT_OCF_ROOT, "resource.d", "heartbeat")
needs_dummy_agent = needs(str(AGENTS / "Dummy"))
needs_namespace = needs("ip", namespaces=True)

SID = "ocf:it"


@pytest.fixture
def resource(tmp_path: Path) -> Iterator[ServiceCalls]:
    yield ServiceCalls(tmp_path, "node1")
    ServiceProcesses(tmp_path, SID).cgroup.remove()


# -------------------------------------------------------------------------------------------------- with real agents


@needs_dummy_agent
def test_dummy(resource: ServiceCalls, tmp_path: Path) -> None:
    config = {"agent": "heartbeat:Dummy", "parameters": {"state": f"{tmp_path}/state"}}
    validate(SID, config)
    check_parameters(SID, config)
    assert not resource.probe(SID, config)
    for _ in range(2):
        resource.start(SID, config)
        assert (tmp_path / "state").exists()
        assert resource.probe(SID, config)
    for _ in range(2):
        resource.stop(SID, config, None)
        assert not resource.probe(SID, config)


def broken_reason(resource: ServiceCalls, config: Config) -> str:
    try:
        resource.probe(SID, config)
    except ServiceBrokenError as problem:
        return str(problem)
    return ""


@needs_dummy_agent
def test_killed_service_is_broken_until_stopped(resource: ServiceCalls, tmp_path: Path) -> None:
    parameters = {"binfile": "/bin/sleep", "cmdline_options": 1000, "pidfile": f"{tmp_path}/pid"}
    config = {"agent": "ocf:heartbeat:anything", "parameters": parameters}
    validate(SID, config)
    check_parameters(SID, config)
    resource.start(SID, config)
    try:
        assert resource.probe(SID, config)
        os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)
        while not (why := broken_reason(resource, config)):  # a kill takes a moment; limited by the test's timeout
            time.sleep(0.02)
        assert re.match(r"ocf:it: the service has failed: .* No such process \(exit code 1\)", why)
        resource.stop(SID, config, None)
        assert not resource.probe(SID, config)
        resource.start(SID, config)
        assert resource.probe(SID, config)
    finally:
        resource.stop(SID, config, 0)
    assert not resource.probe(SID, config)


@needs_dummy_agent
def test_agent_that_has_lost_sight_of_its_process_is_not_believed(resource: ServiceCalls, tmp_path: Path) -> None:
    parameters = {"binfile": "/bin/sleep", "cmdline_options": 1000, "pidfile": f"{tmp_path}/pid"}
    config = {"agent": "heartbeat:anything", "parameters": parameters}
    resource.start(SID, config)
    pid = int((tmp_path / "pid").read_text())
    try:
        (tmp_path / "pid").unlink()
        why = broken_reason(resource, config)
        assert why == f"{SID}: heartbeat:anything reports that it is not running, but its processes run: {pid} (sleep)"
        resource.stop(SID, config, None)
        assert process_search.find_process(pid) is None
        assert not resource.probe(SID, config)
    finally:
        resource.stop(SID, config, None)


@pytest.fixture
def namespace() -> Iterator[str]:
    name = f"hacore-{os.getpid()}"
    subprocess.run(["ip", "netns", "add", name], check=True)
    try:
        for words in (
            "link set lo up",
            "link add eth0 type veth peer eth1",
            "link set eth1 up",
            "address add 192.0.2.1/24 dev eth0",
            "link set eth0 up",
        ):
            subprocess.run(["ip", "-n", name, *words.split()], check=True)
        yield name
    finally:
        subprocess.run(["ip", "netns", "delete", name], check=True)


@needs_dummy_agent
@needs_namespace
def test_ip_address(resource: ServiceCalls, agent: "FakeAgent", namespace: str) -> None:
    """Run IPaddr2 in a network namespace, through an agent that only enters it."""
    (agent.root / "lib").symlink_to(f"{ocf.DEFAULT_OCF_ROOT}/lib")
    agent.write(f'exec ip netns exec {namespace} {AGENTS}/IPaddr2 "$@"')
    parameters = {"ip": "192.0.2.7", "cidr_netmask": 24}
    config = agent.config | {"parameters": parameters}

    def addresses() -> str:
        return subprocess.run(["ip", "-n", namespace, "address"], check=True, capture_output=True, text=True).stdout

    validate(SID, config)
    check_parameters(SID, config)
    assert not resource.probe(SID, config)
    resource.start(SID, config)
    assert "192.0.2.7/24" in addresses()
    assert resource.probe(SID, config)
    subprocess.run(["ip", "-n", namespace, "address", "delete", "192.0.2.7/24", "dev", "eth0"], check=True)
    assert not resource.probe(SID, config)
    resource.start(SID, config)
    resource.stop(SID, config, None)
    assert "192.0.2.7" not in addresses()
    with pytest.raises(ServiceError, match=r"failed to start it: .*\(exit code \d\)"):
        resource.start(SID, agent.config | {"parameters": {"ip": "203.0.113.9"}})


# ------------------------------------------------------------------------------------------------- what is configured


@needs_dummy_agent
@pytest.mark.parametrize(
    ("config", "message"),
    [
        ({"agent": "heartbeat:IPaddr2"}, "heartbeat:IPaddr2 requires the parameter 'ip'"),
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


@pytest.mark.parametrize(
    ("config", "message"),
    [
        ({}, "'agent' is missing; it must be PROVIDER:AGENT"),
        ({"agent": "Dummy"}, "'agent' must be PROVIDER:AGENT"),
        ({"agent": "..:Dummy"}, "'agent' must be PROVIDER:AGENT"),
        ({"agent": "a:b/c"}, "'agent' must be PROVIDER:AGENT"),
        ({"agent": "a:b", "parameter": {}}, "unknown key 'parameter' (known: agent, parameters, start_timeout"),
        ({"agent": "a:b", "parameters": ["x"]}, "'parameters' must be a map of names to values"),
        ({"agent": "a:b", "parameters": {"x=": 1}}, "'parameters': the name 'x=' must be"),
        ({"agent": "a:b", "parameters": {"x": [1]}}, "'parameters': x must be a string or a number"),
        ({"agent": "a:b", "parameters": {"x": "a\0b"}}, "'parameters' contains a zero byte"),
        ({"agent": "a:b", "monitor_timeout_s": "soon"}, "'monitor_timeout' must be a number of seconds"),
    ],
)
def test_invalid_configuration_is_reported_in_one_line(config: dict[str, Any], message: str) -> None:
    with pytest.raises(ServiceError) as error:
        validate(SID, config)
    assert message in str(error.value)
    assert "\n" not in str(error.value)


def test_configuration_is_valid_without_the_agent(resource: ServiceCalls) -> None:
    config = {"agent": "test:NoSuch", "parameters": {"any": 1}}
    validate(SID, config)
    check_parameters(SID, config)
    asked: tuple[Callable[[], object], ...] = (
        lambda: resource.probe(SID, config),
        lambda: resource.start(SID, config),
        lambda: resource.stop(SID, config, None),
    )
    for ask in asked:
        with pytest.raises(ServiceError, match=r"^ocf:it: cannot run /.*/test/NoSuch: No such file"):
            ask()


# ---------------------------------------------------------------------------------------------------- with stand-ins


class FakeAgent:
    """A fake agent: a shell script, whose ``$1`` is the action."""

    def __init__(self, root: Path) -> None:
        self.config: dict[str, Any] = {"agent": "test:it"}
        self.root = root
        self.path = root / "resource.d" / "test" / "it"
        self.path.parent.mkdir(parents=True)

    def write(self, script: str) -> None:
        self.path.write_text(f"#!/bin/sh\n{script}\n")
        self.path.chmod(0o755)


@pytest.fixture
def agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeAgent:
    monkeypatch.setenv("OCF_ROOT", str(tmp_path / "ocf"))
    return FakeAgent(tmp_path / "ocf")


def read_log(home: Path) -> str:
    log = Path(str(ocf.OcfDriver(home, "node1").read_details(SID, {}).output))
    assert isinstance(log, Path)
    return log.read_text() if log.exists() else ""


def test_log_has_the_whole_output_but_no_parameters(resource: ServiceCalls, agent: FakeAgent, tmp_path: Path) -> None:
    agent.write("echo checking; echo 'cannot create error.log' >&2; echo 'check your installation' >&2; exit 6")
    with pytest.raises(ServiceError):
        resource.start(SID, {**agent.config, "parameters": {"password": "5ecret"}})
    header, *lines = read_log(tmp_path).splitlines()
    assert header.endswith(" test:it validate-all: exit code 6")
    assert lines == ["checking", "cannot create error.log", "check your installation"]
    assert "5ecret" not in header


def test_log_has_the_output_before_a_timeout(resource: ServiceCalls, agent: FakeAgent, tmp_path: Path) -> None:
    agent.write("echo connecting >&2; exec sleep 1000")
    with pytest.raises(ServiceError):
        resource.probe(SID, {**agent.config, "monitor_timeout_s": 0.3})
    assert read_log(tmp_path).endswith("monitor: timed out after 0.3 s\nconnecting\n")


def test_log_omits_successful_and_repeated_monitors(agent: FakeAgent, tmp_path: Path) -> None:
    driver = ocf.OcfDriver(tmp_path, "node1")
    for script in ("echo well", "exit 7", "echo no disk $$; exit 1", "echo no disk $$; exit 1", "echo ill; exit 1"):
        agent.write(script)
        driver.glance(SID, agent.config)
    assert re.fullmatch(r".*monitor: exit code 1\nno disk \d+\n.*monitor: exit code 1\nill\n", read_log(tmp_path))


def test_log_that_cannot_be_written_is_no_failure(resource: ServiceCalls, agent: FakeAgent, tmp_path: Path) -> None:
    ServiceProcesses(tmp_path, SID).file(".log").mkdir(parents=True)
    agent.write("echo stopped; exit 7")
    assert not resource.probe(SID, agent.config)


def test_only_exit_code_7_means_not_running(resource: ServiceCalls, agent: FakeAgent) -> None:
    agent.write("exit $OCF_RESKEY_code")
    codes_by_answer: dict[object, list[int]] = {}
    for code in (*range(12), 77, 126, 127, 137, *range(189, 193), 255):
        try:
            answer: object = resource.probe(SID, {**agent.config, "parameters": {"code": code}})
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
        ("exec sleep 1000", "it monitor' timed out after 0.3 s"),
    ],
)
def test_unclear_state_is_an_error(
    resource: ServiceCalls, agent: FakeAgent, monkeypatch: pytest.MonkeyPatch, script: str, message: str
) -> None:
    monkeypatch.setattr(helper_process, "GRACE_S", 0.1)
    agent.write(script)
    config = {**agent.config, "monitor_timeout_s": 0.3}
    with pytest.raises(ServiceError, match=f"^ocf:it: .*{message}"):
        resource.probe(SID, config)


@pytest.mark.parametrize(
    "failure",
    [("echo no >&2; exit 1", 60, r"no \(exit code 1\)"), ("sleep 1000", 0.3, "0.3 s")],
)
def test_failed_actions_are_reported(
    resource: ServiceCalls, agent: FakeAgent, monkeypatch: pytest.MonkeyPatch, failure: tuple[str, float, str]
) -> None:
    script, timeout_s, message = failure
    monkeypatch.setattr(helper_process, "GRACE_S", 0.1)
    agent.write(f"[ $1 = monitor ] && exit 7; {script}")
    config = {**agent.config, "start_timeout_s": timeout_s, "stop_timeout_s": timeout_s}
    with pytest.raises(ServiceError, match=f"^ocf:it: .*{message}"):
        resource.start(SID, config)
    with pytest.raises(ServiceError, match=f"^ocf:it: .*{message}"):
        resource.stop(SID, config, None)


@needs_control_groups
def test_daemon_that_was_moved_to_another_group_is_moved_back(
    resource: ServiceCalls, agent: FakeAgent, tmp_path: Path
) -> None:
    """As ``su -`` does under systemd: PAM moves the daemon to a session, and its environment is cleared."""
    leave = f"echo 0 > {find_cgroup('self')}/cgroup.procs; echo $$ > {tmp_path}/pid; exec env -i sleep 1000"
    agent.write(
        f"""case $1 in
start) setsid sh -c '{leave}' > /dev/null 2>&1 &
    while ! [ -s {tmp_path}/pid ]; do sleep 0.01; done; exit 3;;
monitor) exit 7;;
esac"""
    )
    with pytest.raises(ServiceError, match=r"failed to start it: not implemented: exit code 3$"):
        resource.start(SID, agent.config)
    pid = int((tmp_path / "pid").read_text())
    assert broken_reason(resource, agent.config).endswith(f"its processes run: {pid} (sleep)")
    resource.stop(SID, agent.config, None)
    assert process_search.find_process(pid) is None


def test_agent_has_a_minimum_time_to_stop(resource: ServiceCalls, agent: FakeAgent, tmp_path: Path) -> None:
    agent.write(f"[ $1 = monitor ] && exit 7; sleep 0.3; echo $OCF_RESKEY_CRM_meta_timeout > {tmp_path}/stopped")
    resource.stop(SID, agent.config, 0)
    assert (tmp_path / "stopped").read_text() == "20000\n"


def test_environment_of_the_agent(resource: ServiceCalls, agent: FakeAgent, tmp_path: Path) -> None:
    agent.write(f"env > {tmp_path}/environment; [ $1 = monitor ]; exit 0")
    (tmp_path / "password").write_text("s3cret\n")
    parameters = {"a": "b c", "n": 3, "yes": True, "password": {"file": f"{tmp_path}/password"}}
    config = {**agent.config, "parameters": parameters, "monitor_timeout_s": 2}
    assert resource.probe(SID, config)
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
        "OCF_RESKEY_CRM_meta_interval": "10000",
    }


def test_start_by_an_earlier_process_counts_as_running(
    resource: ServiceCalls, agent: FakeAgent, tmp_path: Path
) -> None:
    agent.write(f"[ $1 = start ] && touch {tmp_path}/began && sleep 1000; exit 7")
    starter = f"""
from pathlib import Path
from hacore_lab.testing import ServiceCalls
ServiceCalls(Path("{resource.home}"), "node1").start("{SID}", {dict(agent.config)!r})
"""
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[3])}
    child = subprocess.Popen([sys.executable, "-c", starter], env=environment)
    try:
        while not (tmp_path / "began").exists():  # limited by the test's timeout
            time.sleep(0.02)
    finally:
        child.kill()
        child.wait()
    try:
        assert resource.probe(SID, agent.config)
        assert not resource.probe("ocf:another", agent.config)
        assert not ServiceCalls(tmp_path / "node2", "node2").probe(SID, agent.config)
    finally:
        found = subprocess.run(
            ["pgrep", "--oldest", "-f", f"{agent.path} start"], check=True, capture_output=True, text=True
        )
        os.killpg(int(found.stdout), signal.SIGKILL)
    while resource.probe(SID, agent.config):
        time.sleep(0.02)


@needs_root
@needs_control_groups
def test_process_of_another_user_does_not_pass_for_a_start(resource: ServiceCalls, agent: FakeAgent) -> None:
    """Not even with the environment of the service, which a service may disclose."""
    agent.write("[ $1 = monitor ] && exit 7; exit 0")
    resource.start(SID, agent.config)
    ServiceProcesses(resource.home, SID).file(".starting").touch()  # as after a start whose LRM was killed
    mark = ServiceProcesses(resource.home, SID).read_mark()
    words = ["sh", "-c", "echo; sleep 1000; true", str(agent.path), "start"]
    for user, passes in ((0, True), (NOBODY_UID, False)):
        with subprocess.Popen(
            words, env=mark, cwd="/", start_new_session=True, user=user, stdout=subprocess.PIPE
        ) as process:
            try:
                assert process.stdout
                process.stdout.readline()  # Popen returns before the kernel shows the new arguments and environment
                assert resource.probe(SID, agent.config) is passes
            finally:
                os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.parametrize("meta_data", ["", "<resource-agent", "exit 1"])
def test_invalid_meta_data_is_reported(agent: FakeAgent, meta_data: str) -> None:
    agent.write(f"printf '{meta_data}'")
    with pytest.raises(ServiceError, match=r"^ocf:it: cannot parse the meta-data of test:it"):
        check_parameters(SID, agent.config)

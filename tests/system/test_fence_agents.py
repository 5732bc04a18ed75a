"""Fence agents: a node counts as off only if its devices report so after a power-off."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hacore.admin.machine.fence_devices import find_agents
from hacore.core.documents.settings_document import FenceDevice
from hacore.core.membership.machine_requests import QueryDevices
from hacore.linux.clock import now_s
from hacore.linux.procfs import descendants, is_alive, read_process
from hacore.node.fence_agents import REFUSED_AGENTS, PowerError, power_off, power_on, query_status, read_metadata
from hacore.node.runtime.takeover_host import _query_devices
from tests.support.bmc import PASSWORD, PowerSwitch, needs_ipmi, serve_bmcs
from tests.support.fence_agent import write_fence_agent
from tests.support.needs import needs
from tests.support.processes import python_words
from tests.support.waiting import ends_within, wait_for
from tools.pages.fence_agents import PAGE_PATH, render_page

AGENT_SCRIPT = """
# Its parameters say what it does: $off, $on and $status are commands. $before replaces $status until the first `off`.
echo "$action $name" >> "$log"
if [ "$before" ] && [ ! -e "$log.$name$plug.switched" ]; then status=$before; fi
if [ "$action" = off ]; then touch "$log.$name$plug.switched"; fi
case $action in off) eval "$off" ;; on) eval "$on" ;; status) eval "$status" ;; *) exit 1 ;; esac
"""
AGENT_PARAMETERS = (
    *("before", "off", "on", "status"),
    *("log", "name", "password", "plug", "plug_separator", "power_timeout"),
)
STATUS_OFF, STATUS_ON = "echo Status: OFF; exit 2", "echo Status: ON; exit 0"
HANG_SCRIPT = 'sleep 1000 & echo $! > "$log.child"; wait'
OUTLET_ON, OUTLET_OFF = "1", "2"
SNMP_TOOL = """#!/bin/sh
# snmpget, snmpset and snmpwalk for an APC power switch whose outlets are files.
for last; do :; done
outlet() { echo "$0" | sed "s/snmp[a-z]*$/outlet${1##*.}/"; }
case $0 in
*walk) echo .1.3.6.1.2.1.1.2.0 .1.3.6.1.4.1.318.1.3.4.5 ;;
*get) echo "$last $(cat "$(outlet "$last")")" ;;
*set) object=$(echo "$*" | grep -o "[.]1[.]3[.0-9]*"); echo "$last" > "$(outlet "$object")" ;;
esac
"""
SSH = """#!/bin/bash
PATH=$(dirname "$0"):/usr/bin exec bash -c "${!#}" # the last argument is the command for the host
"""
VIRSH = """#!/bin/sh
# The file `state` has the answer to `virsh domstate guest --reason`, and `next` the one after `virsh destroy`.
cd "$(dirname "$0")"
case $* in
"destroy guest") cp next state ;;
"domstate guest") sed 's/ (.*//' state ;;
"domstate guest --reason") cat state ;;
*) echo "error: failed to get domain" ;;
esac
"""
SBIN = Path("/usr/sbin")
MAX_WAIT_S = 30.0
"""Longer than any working agent takes, even on a busy machine."""


@pytest.fixture
def log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The log of the requests to the agent fence_test."""
    write_fence_agent(tmp_path / "fence_test", AGENT_SCRIPT, AGENT_PARAMETERS)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    return tmp_path / "log"


def device(log: Path, off: str = "exit 0", status: str = STATUS_OFF, **more: Any) -> dict[str, Any]:
    """Return a device that reports on until it is switched."""
    parameters = {"before": STATUS_ON, "off": off, "status": status, "log": str(log), "name": "a", **more}
    return {"agent": "fence_test", "parameters": parameters}


def logged_calls(log: Path) -> list[str]:
    return log.read_text().split("\n")[:-1]


def is_running(pid: int) -> bool:
    process = read_process(pid)
    return process is not None and is_alive(process)


def switch_off(*levels: list[dict[str, Any]], within_s: float = MAX_WAIT_S) -> str:
    return power_off([*levels], now_s() + within_s).text


def read_power(switch: dict[str, Any]) -> str:
    return query_status(switch, now_s() + MAX_WAIT_S)


def power_off_error(*levels: list[dict[str, Any]], **options: float) -> str:
    with pytest.raises(PowerError) as problem:
        switch_off(*levels, **options)
    return str(problem.value)


def test_status_off_after_power_off_is_evidence(log: Path) -> None:
    switch_off([device(log)])
    assert logged_calls(log) == ["status a", "off a", "status a"]


@pytest.mark.parametrize(
    ("before", "because"),
    [(STATUS_OFF, "had nothing to switch off"), ("exit 1", "status exited with 1"), (HANG_SCRIPT, "timed out")],
)
def test_off_counts_only_directly_after_an_on(log: Path, before: str, because: str) -> None:
    """fence_virt switches a guest "off" that is shut off already, and prints nothing."""
    switch = device(log, before=before)
    with pytest.raises(PowerError, match=because):
        power_off([[switch]], now_s() + 5, were_on=[switch])
    assert logged_calls(log) == ["status a"]


def test_outlet_that_is_off_lets_the_next_level_try(log: Path) -> None:
    assert switch_off([device(log, before=STATUS_OFF)], [device(log, name="b")]).endswith("(level 2) switched it off")


def test_each_plug_must_be_on(log: Path) -> None:
    switch = device(log, before=f'if [ "$plug" = 1 ]; then {STATUS_ON}; fi; {STATUS_OFF}', plug="1,2")
    assert "nothing to switch off" in power_off_error([switch])
    assert logged_calls(log) == ["status a", "status a"]


def test_device_that_fails_for_a_while_does_not_spoil_the_next_attempt(log: Path) -> None:
    assert "status exited with 1" in power_off_error([device(log), device(log, name="b", before="exit 1")])
    assert switch_off([device(log), device(log, name="b")]).endswith("switched it off")


def test_retry_after_a_lost_answer_is_no_evidence(log: Path) -> None:
    assert "off exited with 1" in power_off_error([device(log, off="exit 1")])
    assert "nothing to switch off" in power_off_error([device(log)])


def test_agent_that_covers_a_crash_is_not_asked_first(log: Path) -> None:
    write_fence_agent(log.parent / "fence_redfish", AGENT_SCRIPT, AGENT_PARAMETERS)
    switch_off([{**device(log), "agent": "fence_redfish"}])
    assert logged_calls(log) == ["off a", "status a"]


def test_agent_that_changes_security_groups_is_refused(log: Path) -> None:
    write_fence_agent(log.parent / "fence_aws_vpc_net", AGENT_SCRIPT, AGENT_PARAMETERS)  # a stand-in
    assert "although it still runs" in power_off_error([{**device(log), "agent": "fence_aws_vpc_net"}])
    assert not log.exists()


@pytest.mark.parametrize("attribute", ["automatic", "on_target"])
@pytest.mark.parametrize("value", ["1", "true", "Yes"])
def test_agent_whose_node_unfences_itself_is_refused(log: Path, attribute: str, value: str) -> None:
    agent = log.parent / "fence_test"
    agent.write_text(agent.read_text().replace('<action name="on"', f'<action name="on" {attribute}="{value}"'))
    assert "leaves the node running" in power_off_error([device(log)])


def test_outlets_are_queried_one_after_the_other(log: Path) -> None:
    slow = device(log, status=f'sleep 0.3; echo answered >> "$log"; {STATUS_OFF}')
    switch_off([slow, device(log, name="b")])
    assert logged_calls(log)[4:] == ["status a", "answered", "status b"]


def test_outlets_are_switched_on_one_after_the_other(log: Path) -> None:
    power_on([device(log, status=STATUS_ON, on="exit 0", name=name) for name in "ab"], now_s() + MAX_WAIT_S)
    assert logged_calls(log) == ["on a", "status a", "on b", "status b"]


@pytest.mark.parametrize(("on", "because"), [("exit 1", "on exited with 1"), ("exit 0", "the status is off")])
def test_power_on_ends_at_an_outlet_whose_command_may_still_arrive(log: Path, on: str, because: str) -> None:
    with pytest.raises(PowerError, match=because):
        power_on([device(log, on=on, before=STATUS_OFF), device(log, on="exit 0", name="b")], now_s() + MAX_WAIT_S)
    assert "on b" not in logged_calls(log)


@pytest.mark.parametrize(
    ("off", "status", "because"),
    [
        ("echo no such plug; exit 1", STATUS_OFF, "fence_test off exited with 1: no such plug"),
        ("exit 0", STATUS_ON, "switched off, but the status is on"),
        ("exit 0", "exit 1", "fence_test status exited with 1"),
        ("exit 0", "echo Status: OFF", "fence_test status exited with 0: Status: OFF"),
        ("exit 0", "exit 2", "fence_test status exited with 2"),
        ("exit 0", "echo usage: fence_test >&2; exit 2", "fence_test status exited with 2: usage: fence_test"),
        ("exit 0", "echo Status: OFFLINE; exit 2", "fence_test status exited with 2: Status: OFFLINE"),
        (
            "echo Success: Already OFF",
            STATUS_OFF,
            "fence_test had nothing to switch off; it may control another machine",
        ),
    ],
)
def test_nothing_else_is_evidence(log: Path, off: str, status: str, because: str) -> None:
    assert power_off_error([device(log, off, status)]) == f"level 1: {because}"
    assert logged_calls(log)[:2] == ["status a", "off a"]


@pytest.mark.parametrize(
    ("agent", "plug", "status", "because"),
    [
        ("fence_vmware_rest", "a", STATUS_OFF, "nothing to switch off"),
        ("fence_redfish", "a,b", STATUS_OFF, "nothing to switch off"),
        ("fence_redfish", "a", STATUS_ON, "the status is on"),
    ],
)
def test_recent_on_is_not_enough(log: Path, agent: str, plug: str, status: str, because: str) -> None:
    write_fence_agent(log.parent / agent, AGENT_SCRIPT, AGENT_PARAMETERS)
    switch = {**device(log, "echo Success: Already OFF", status, plug=plug), "agent": agent}
    with pytest.raises(PowerError, match=because):
        power_off([[switch]], now_s() + MAX_WAIT_S, [switch])


@pytest.mark.parametrize(
    ("agent", "given", "used"),
    [("fence_ipmilan", {}, "0"), ("fence_ipmilan", {"power_wait": "3"}, "3"), ("fence_apc", {}, "")],
)
def test_agent_of_a_bmc_does_not_sleep_by_default(log: Path, agent: str, given: dict[str, str], used: str) -> None:
    script = f'test $action = off && echo "$power_wait" > {log} && exit; '
    script += f"test -e {log} && {{ {STATUS_OFF}; }}; {STATUS_ON}"
    write_fence_agent(log.parent / agent, script, ["power_wait"])
    switch_off([{"agent": agent, "parameters": given}])
    assert logged_calls(log) == [used]


def test_metadata_is_cached_until_the_agent_changes(log: Path) -> None:
    metadata = read_metadata("fence_test", now_s() + MAX_WAIT_S)
    assert read_metadata("fence_test", now_s() + MAX_WAIT_S) is metadata
    write_fence_agent(log.parent / "fence_test", "", ["other"])
    assert list(read_metadata("fence_test", now_s() + MAX_WAIT_S).parameters) == ["other"]


@pytest.mark.thorough
def test_hanging_agent_is_killed_with_its_children(log: Path) -> None:
    with ends_within(MAX_WAIT_S / 2):
        assert power_off_error([device(log, HANG_SCRIPT)], within_s=1.0) == "level 1: fence_test off timed out"
    child = int((log.parent / "log.child").read_text())
    wait_for("its child to end", lambda: not is_running(child))


def test_agent_is_killed_in_time_even_if_its_starter_died(log: Path) -> None:
    levels, child = [[device(log, HANG_SCRIPT)]], log.parent / "log.child"
    imports = "from hacore.node.fence_agents import power_off; from hacore.linux.clock import now_s"
    script = f"{imports}; power_off({levels!r}, now_s() + 2)"
    with subprocess.Popen(python_words(script)) as starter:
        wait_for("the agent to hang", lambda: child.exists() and child.read_text().endswith("\n"))
        starter.kill()
    wait_for("it to end", lambda: not is_running(int(child.read_text())))


def test_no_agent_is_started_after_the_deadline(log: Path) -> None:
    assert power_off_error([device(log)], within_s=0.0) == "level 1: no time left to run fence_test metadata"
    assert not log.exists()


def test_levels_are_tried_in_order_until_one_works(log: Path) -> None:
    first, second = device(log, "exit 1"), device(log, name="b")
    switch_off([first], [second], [device(log, name="c")])
    assert logged_calls(log) == ["status a", "off a", "status b", "off b", "status b"]


def test_hanging_level_leaves_time_for_the_next(log: Path) -> None:
    switch_off([device(log, HANG_SCRIPT)], [device(log, name="b")], within_s=4.0)
    assert logged_calls(log) == ["status a", "off a", "status b", "off b", "status b"]


def test_slow_level_gets_the_larger_share_of_the_time(log: Path) -> None:
    slow = device(log, "sleep 3", power_timeout="2400")
    assert "(level 1)" in switch_off([slow], *[[device(log)]] * 19)


def test_all_devices_of_a_level_are_off_before_their_status_is_queried(log: Path) -> None:
    slow = device(log, 'sleep 0.5; echo "slow done" >> "$log"', name="slow")
    switch_off([slow, device(log)])
    calls = logged_calls(log)[2:]
    assert sorted(calls[:2]) == ["off a", "off slow"]
    assert calls[2] == "slow done"
    assert sorted(calls[3:]) == ["status a", "status slow"]


@pytest.mark.parametrize("first", [True, False])
def test_level_fails_if_one_device_is_still_on(log: Path, first: bool) -> None:
    both = [device(log, status=STATUS_ON), device(log, name="b")]
    assert "the status is" in power_off_error(both if first else both[::-1])


@pytest.mark.parametrize("stuck", ["1", "2"])
def test_level_fails_if_one_plug_is_still_on(log: Path, stuck: str) -> None:
    switch = device(log, status=f'if [ "$plug" = {stuck} ]; then {STATUS_ON}; fi; {STATUS_OFF}', plug="1,2")
    assert "the status is on" in power_off_error([switch])


def test_secret_is_read_from_its_file(log: Path, tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.write_text("s3cret\n")
    switch = device(log, status=f'test "$password" = s3cret && {STATUS_OFF}', password={"file": str(secret)})
    switch_off([switch])
    secret.write_text("two\nlines\n")
    assert power_off_error([switch]) == f"level 1: {secret}: more than one line"
    secret.unlink()
    assert power_off_error([switch]) == f"level 1: {secret}: No such file or directory"


@pytest.mark.parametrize(("password", "printed"), [("Tr0ub@dor", "Tr0ub%40dor"), ("q7", "q7")])
def test_password_is_masked_in_the_output(log: Path, password: str, printed: str) -> None:
    switch = device(log, before=f"echo Failed: pw={printed}; exit 1", password=password)
    assert power_off_error([switch]).endswith("Failed: pw=***")


def test_device_with_one_outlet_on_and_one_failing_is_broken_but_blocks_a_recovery(log: Path) -> None:
    switch = device(log, before=f'if [ "$plug" = 1 ]; then {STATUS_ON}; fi; exit 1', plug="1,2")
    with pytest.raises(PowerError, match="status exited with 1"):
        read_power(switch)
    assert _query_devices(QueryDevices([FenceDevice(**switch)])) == ["on"]


def test_device_with_one_outlet_off_and_one_failing_is_not_off(log: Path) -> None:
    switch = device(log, before=f'if [ "$plug" = 1 ]; then {STATUS_OFF}; fi; exit 1', plug="1,2")
    with pytest.raises(PowerError, match="status exited with 1"):
        read_power(switch)


def test_agent_is_not_run_with_a_parameter_that_it_does_not_know(log: Path) -> None:
    """It would ignore the parameter and use the default, which may be another machine."""
    switch = device(log, stauts=STATUS_ON)
    assert "there is no parameter 'stauts'; did you mean 'status'?" in power_off_error([switch])
    with pytest.raises(PowerError, match="stauts"):
        read_power(switch)
    assert not log.exists()


def test_missing_agent_is_reported() -> None:
    assert power_off_error([{"agent": "fence_nothing"}]).startswith("level 1: fence_nothing is not installed")


# --------------------------------------------------------------------------------------------------- real agents


def real_device(agent: str, **parameters: str) -> dict[str, Any]:
    return {"agent": agent, "parameters": parameters}


@needs("fence_dummy")
def test_refused_agent_is_not_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It would report off. The settings may contain it: written by hand, or by an earlier version."""
    plug = tmp_path / "plug"
    plug.write_text("on")
    dummy = real_device("fence_dummy", status_file=str(plug))
    assert "fence_dummy cannot be used: it switches nothing" in power_off_error([dummy])
    assert plug.read_text() == "on"
    (tmp_path / "fence_renamed").symlink_to(SBIN / "fence_dummy")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    assert "fence_renamed cannot be used" in power_off_error([{**dummy, "agent": "fence_renamed"}])
    assert plug.read_text() == "on"


@needs("fence_ipmilan")
def test_boolean_parameter_can_be_false(tmp_path: Path) -> None:
    """fence_ipmilan itself takes use_sudo=0 for yes."""
    tool = tmp_path / "ipmitool"
    tool.write_text("#!/bin/sh\necho Chassis Power is on\n")
    tool.chmod(0o755)
    bmc = real_device("fence_ipmilan", ip="192.0.2.1", ipmitool_path=str(tool), use_sudo="0", sudo_path="/bin/false")
    assert read_power(bmc) == "on"


@needs("fence_apc_snmp")
def test_every_plug_of_a_list_is_switched_off(tmp_path: Path) -> None:
    """Left to itself, fence_apc_snmp switches the first one only, and reports off."""
    for tool in ("snmpget", "snmpset", "snmpwalk"):
        (tmp_path / tool).write_text(SNMP_TOOL)
        (tmp_path / tool).chmod(0o755)
    outlets = [tmp_path / f"outlet{number}" for number in (1, 2, 3)]
    for outlet in outlets:
        outlet.write_text(OUTLET_ON)
    tools = {f"{tool}_path": str(tmp_path / tool) for tool in ("snmpget", "snmpset", "snmpwalk")}
    pdu = real_device("fence_apc_snmp", ip="192.0.2.1", port="1,2", power_wait="0", **tools)
    assert read_power(pdu) == "on"
    switch_off([pdu])
    assert [outlet.read_text().strip() for outlet in outlets] == [OUTLET_OFF, OUTLET_OFF, OUTLET_ON]
    assert "nothing to switch off" in power_off_error([pdu])


def test_device_is_on_while_any_of_its_outlets_is(log: Path) -> None:
    status = f'if [ "$plug" = 1 ]; then {STATUS_OFF}; else {STATUS_ON}; fi'
    assert read_power(device(log, before=status, plug="1,2")) == "on"


@needs("fence_virsh")
@pytest.mark.parametrize(
    ("before", "after", "outcome"),
    [
        ("running (booted)", "shut off (destroyed)", "switched it off"),
        ("paused (user)", "shut off (destroyed)", "switched it off"),
        ("shut off (crashed)", "", "found it off"),
        ("shut off (shutdown)", "", "found it off"),
        ("paused (migrating)", "shut off (migrated)", ""),
        ("shut off (migrated)", "", ""),
        ("shut off (saved)", "", ""),
        ("shut off (unknown)", "", ""),
        ("in shutdown (user)", "", ""),
        ("pmsuspended (unknown)", "", ""),
        ("bash: virsh: command not found", "", ""),
    ],
)
def test_guest_is_off_only_if_libvirt_states_that_it_has_ended(
    tmp_path: Path, before: str, after: str, outcome: str
) -> None:
    """fence_virsh itself reports off in all these cases."""
    for name, text in {"ssh": SSH, "virsh": VIRSH, "state": f"{before}\n", "next": f"{after}\n"}.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    ssh = str(tmp_path / "ssh")
    guest = real_device("fence_virsh", ip="192.0.2.1", username="root", identity_file=ssh, ssh_path=ssh, port="guest")
    if outcome:
        assert power_off([[guest]], now_s() + MAX_WAIT_S, [guest]).text == f"fence_virsh (level 1) {outcome}"
    else:
        with pytest.raises(PowerError, match="libvirt does not state that guest was shut down"):
            power_off([[guest]], now_s() + MAX_WAIT_S, [guest])


@pytest.fixture
def node() -> Iterator[subprocess.Popen[bytes]]:
    """A node: a PID namespace with processes, which ends with its first process."""
    unshare = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
    with subprocess.Popen([*unshare, "sh", "-c", "sleep 1000 & setsid sleep 1000 & wait"]) as process:
        yield process
        process.kill()


@needs_ipmi
@needs(namespaces=True)
def test_fence_ipmilan_switches_a_node_off(node: subprocess.Popen[bytes]) -> None:
    wait_for("the node to boot", lambda: len(descendants(node.pid)) == 3)
    inside = descendants(node.pid)
    switch = PowerSwitch(node.kill, lambda: node.poll() is None)
    with serve_bmcs(switch):
        ipmi = real_device("fence_ipmilan", **switch.parameters)
        wrong = {**ipmi, "parameters": {**switch.parameters, "password": f"not {PASSWORD}"}}
        assert read_power(ipmi) == "on"
        assert "fence_ipmilan off exited with 1" in power_off_error([wrong])
        assert node.poll() is None
        switch_off([wrong], [ipmi])
        assert [pid for pid in inside if is_running(pid)] == []
        assert switch.commands == ["off"]
        assert read_power(ipmi) == "off"
    assert "fence_ipmilan off" in power_off_error(
        [{**ipmi, "parameters": {**switch.parameters, "login_timeout": "1"}}], within_s=4.0
    )


def test_page_of_the_agents_is_fresh() -> None:
    assert PAGE_PATH.read_text(encoding="utf8") == render_page(), "run make pages"


@needs("fence_ipmilan")
@pytest.mark.thorough
def test_documentation_lists_the_agents_that_can_be_used() -> None:
    rows = re.findall(
        r"^\| (`fence_.*`) \| (?:yes|no: (.*?))(?: \(\[source\].*)? \|$", PAGE_PATH.read_text(), re.MULTILINE
    )
    documented = {agent: reason for agents, reason in rows for agent in re.findall(r"`(\w+)`", agents)}
    assert documented.keys() >= REFUSED_AGENTS.keys()
    installed = find_agents(MAX_WAIT_S)
    assert {agent: documented[agent] for agent in installed if agent in documented} == {
        agent: reason for agent, reason in installed.items() if agent in documented
    }

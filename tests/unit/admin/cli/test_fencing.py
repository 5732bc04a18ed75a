"""hacore node device, and hacore node fence."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import msgspec
import pytest

from hacore.admin.api.node_queries import DeviceStatus
from hacore.core.documents.document_keys import PAIR_KEY, SETTINGS, STATUS
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.interlock.locks import agent_lock_key
from tests.support.fence_agent import write_fence_agent
from tests.support.needs import needs
from tests.unit.admin.cli.fake_cluster import FakeCluster, run_hacore
from tests.unit.admin.cli.installed_agents import agents
from tests.unit.admin.cli.transcript import compare_with_golden

__all__ = ["agents"]

BMC = "fence_bmc --set ip=10.0.0.11 --set lanplus=1"
PDU = "fence_pdu --set ip=10.0.0.9"


def stored_devices(cluster: FakeCluster) -> Any:
    return cluster.value(SETTINGS).get("fencing")


def test_levels_are_added_shown_and_removed(cluster: FakeCluster) -> None:
    cluster.put(SETTINGS, {"shutdown_policy": "freeze"})
    cluster.run_ok(f"node device node1 {BMC} --secret password=/etc/hacore/bmc")
    cluster.run_ok(f"node device node1 {PDU}")
    cluster.run_ok(f"node device node1 {PDU} --set port=2 --level 2")
    cluster.run_ok("node device node2 fence_pdu --level 1 --set port=a=b")
    bmc = {
        "agent": "fence_bmc",
        "parameters": {"ip": "10.0.0.11", "lanplus": "1", "password": {"file": "/etc/hacore/bmc"}},
    }
    both = [{"agent": "fence_pdu", "parameters": it} for it in ({"ip": "10.0.0.9"}, {"ip": "10.0.0.9", "port": "2"})]
    assert stored_devices(cluster) == {
        "node1": [[bmc], both],
        "node2": [[{"agent": "fence_pdu", "parameters": {"port": "a=b"}}]],
    }
    assert cluster.run_json("node device") == stored_devices(cluster)
    assert cluster.change("node device node1 --remove --level 1").changed
    assert stored_devices(cluster)["node1"] == [both]
    cluster.run_ok("node device node1 --remove")
    cluster.run_ok("node device node2 --remove --level 1")
    assert cluster.value(SETTINGS) == {"shutdown_policy": "freeze"}


def test_change_of_a_device_has_its_difference(cluster: FakeCluster) -> None:
    for words, action in ((BMC, "add"), ("--remove", "remove")):
        answer = cluster.change(f"node device node1 {words}")
        (difference,) = answer.differences
        assert (answer.changed, difference.action, difference.section) == (True, action, "fence_devices")


def test_pair_is_warned_until_a_device_covers_a_crash(cluster: FakeCluster, agents: Path) -> None:
    write_fence_agent(agents / "fence_redfish", "exit 1", ["ip"])
    assert cluster.change(f"node device node1 {BMC}").warnings == []
    cluster.put(PAIR_KEY, True)
    (warning,) = cluster.change(f"node device node1 {PDU}").warnings
    assert (warning.code, warning.subject) == (WarningCode.PAIR_WITHOUT_FENCE_DEVICE, "node1")
    assert cluster.change("node device node1 fence_redfish --set ip=10.0.0.12").warnings == []


@pytest.mark.parametrize("node", ["node1", "node2"])
def test_device_of_another_node_is_refused(cluster: FakeCluster, node: str) -> None:
    """As after copying the command for the first node. The second device of a level has nothing to switch off."""
    cluster.run_ok(f"node device node1 {BMC} --secret password=/etc/hacore/bmc1")
    again = f"node device {node} {BMC} --secret passwd=/etc/hacore/bmc2"
    assert "node1 already has this device: fence_bmc ip=10.0.0.11 lanplus=1" in cluster.run_refused(again)
    cluster.run_ok(f"{again} --set port=2")


def test_other_settings_keep_the_devices(cluster: FakeCluster) -> None:
    cluster.run_ok("node device node1 fence_pdu")
    cluster.run_ok("cluster set shutdown_policy=freeze")
    assert list(stored_devices(cluster)) == ["node1"]


def test_password_on_the_command_line_is_refused(cluster: FakeCluster) -> None:
    error = cluster.run_usage_error(f"node device node1 {BMC} --set password=s3cret")
    assert "pass --secret password=FILE" in error
    assert "s3cret" not in error


def test_reports_the_status_of_each_device(cluster: FakeCluster, agents: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.admin.api.node_queries.HEARTBEAT_POLL_S", 0.01)
    cluster.put(SETTINGS, {"timing": {"round_s": 0.02, "call_timeout_s": 0.01}})  # the wait for a heartbeat is short
    for name, script in (("on", "echo Status: ON"), ("off", "echo Status: OFF; exit 2"), ("deaf", "exec sleep 1000")):
        write_fence_agent(agents / f"fence_{name}", script)
        cluster.run_ok("node device", "node1" if name == "deaf" else "node2", f"fence_{name}")
    answers = msgspec.convert(cluster.run_json("node device node2"), list[DeviceStatus])
    states = [(answer.level, answer.agent, answer.state) for answer in answers]
    assert states == [(1, "fence_on", "on"), (2, "fence_off", "off")]
    result = cluster.run_expecting(1, "node device node1 --timeout 0.1 --json")
    (deaf,) = msgspec.json.decode(result.stdout, type=list[DeviceStatus])
    assert deaf.state == "unknown"
    assert "timed out" in deaf.problem


def test_device_that_reports_a_running_node_off_has_a_problem(cluster: FakeCluster, agents: Path) -> None:
    write_fence_agent(agents / "fence_wrong", "echo Status: OFF; exit 2")
    cluster.run_ok("node device node2 fence_wrong")
    heartbeats = SimpleNamespace(sleep=lambda _: cluster.put(heartbeat_key("node2"), {}))
    with patch("hacore.services.execution.time", heartbeats):
        assert "reports off, but node2 is running" in cluster.run_expecting(1, "node device node2").stdout


def test_output_of_node_device(cluster: FakeCluster, agents: Path) -> None:
    write_fence_agent(agents / "fence_bmc", "echo Status: ON", ("ip", "lanplus", "password"))
    with compare_with_golden("node device", cluster.directory) as transcript:
        transcript.run_each(
            "node device", "", f"node1 {BMC} --secret password=/etc/hacore/ipmi-password", "node1 fence_pdu", ""
        )
        transcript.run("node device node1", (r"\d+\.\d s", "0.1 s"))
        transcript.run_refused(
            "node device",
            "node1 --set ip=10.0.0.9",
            "node1 fence_pdu --set ip",
            "node1 fence_pdu --remove",
            "node9 fence_pdu",
            "node1 /bin/sh",
            "node1 fence_pdu --set action=on",
            "node1 fence_pdu --level 4",
            "node2 --remove",
            "node1 --remove --level 3",
            "node2",
        )
        transcript.run("node device node1 --remove")
        transcript.run("node device node1")


def test_agents_are_listed_without_a_cluster(tmp_path: Path) -> None:
    assert "usable agents: fence_bmc, fence_pdu" in run_hacore(tmp_path, "node device").stdout


def test_node_fence(cluster: FakeCluster) -> None:
    """A confirmation that a node is off applies to the current revision of its lock only."""
    cluster.put(agent_lock_key("node1"), {"owner": "", "token": 3})
    revision = cluster.snapshot()[agent_lock_key("node1")].revision
    with compare_with_golden("node fence", cluster.directory) as transcript:
        transcript.run("node fence node1", stdin="n\n")
        transcript.run("node fence node1 --already-off", stdin="\n")
        transcript.run_refused("node fence node9 --yes", "", "--already-off")
        transcript.run("node fence node1 --yes --no-wait")
        transcript.run("node fence node1 --already-off --yes --no-wait")
        cluster.put(STATUS, {"disarm": {"mode": "freeze", "state": "disarmed"}})
        transcript.run_refused("node fence node1 --yes", "", "--already-off")
    assert cluster.queued_commands() == ["fence node1", f"confirm-off node1 {revision}"]


def give_devices(cluster: FakeCluster, agents: Path, *scripts: str) -> None:
    """Give node1 one level per script, which is how its device answers."""
    for number, script in enumerate(scripts):
        write_fence_agent(agents / f"fence_own{number}", script)
    levels = [[{"agent": f"fence_own{number}"}] for number in range(len(scripts))]
    cluster.put(SETTINGS, {"fencing": {"node1": levels}})


@pytest.mark.parametrize("first", ["echo Status: OFF; exit 2", "exit 1"])
def test_confirmation_is_refused_while_a_device_reports_on(cluster: FakeCluster, agents: Path, first: str) -> None:
    give_devices(cluster, agents, first, "echo Status: ON")
    refusal = cluster.run_expecting(1, "node fence node1 --already-off --yes --no-wait").stderr
    assert "fence_own1 (level 2) reports on" in " ".join(refusal.split())
    assert cluster.queued_commands() == []


@pytest.mark.parametrize("script", ["echo Status: OFF; exit 2", "exit 1", "sleep 1000"])
def test_device_without_an_on_does_not_block_a_confirmation(cluster: FakeCluster, agents: Path, script: str) -> None:
    give_devices(cluster, agents, script)
    with patch("hacore.admin.api.node_queries.QUERY_TIMEOUT_S", 2.0):
        cluster.run_ok("node fence node1 --already-off --yes --no-wait")
    (command,) = cluster.queued_commands()
    assert command.startswith("confirm-off node1")


@pytest.mark.parametrize("plug", [1, 2])
def test_confirmation_is_refused_if_one_outlet_is_on_and_one_fails(
    cluster: FakeCluster, agents: Path, plug: int
) -> None:
    write_fence_agent(agents / "fence_own", f'[ "$plug" = {plug} ] && echo Status: ON', ["plug", "plug_separator"])
    cluster.put(SETTINGS, {"fencing": {"node1": [[{"agent": "fence_own", "parameters": {"plug": "1,2"}}]]}})
    refusal = cluster.run_expecting(1, "node fence node1 --already-off --yes --no-wait").stderr
    assert "fence_own (level 1) reports on" in " ".join(refusal.split())
    assert cluster.queued_commands() == []


def test_confirmation_warns_of_each_device_without_an_answer(cluster: FakeCluster, agents: Path) -> None:
    give_devices(cluster, agents, "echo Failed: no route; exit 1", "", "echo Status: OFF; exit 2")
    (agents / "fence_own1").unlink()
    printed = " ".join(cluster.run_expecting(0, "node fence node1 --already-off --yes --no-wait").stderr.split())
    assert printed.count("warning: ") == 2
    assert "Failed: no route" in printed
    assert "fence_own1 is not installed" in printed
    assert len(cluster.queued_commands()) == 1


# --------------------------------------------------------------------------------------------------- real agents

IPMI = "fence_ipmilan --set ip=10.0.0.11"


@needs("fence_ipmilan")
@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("fence_sbd --set devices=/dev/sdx --set plug=node1", "even if no sbd on the node reads it"),
        ("fence_crosslink --set crosscableip=10.0.0.1 --set plug=a", "may have lost only its network"),
        ("fence_scsi --set devices=/dev/sdx --set plug=a", "leaves the node running"),
        ("fence_ifmib --set ip=10.0.0.1 --set plug=3", "leaves the node running"),
        ("fence_kdump --set nodename=node1", "cannot report whether a node is off"),
        ("fence_ack_manual", "hacore node fence NODE --already-off"),
        ("fence_impilan --set ip=10.0.0.11", "fence_impilan is not installed; did you mean fence_ipmilan?"),
        (f"{IPMI} --set ipprt=6230", "there is no parameter 'ipprt'; did you mean 'ipport'?"),
        (f"{IPMI} --set port=6230", "'port' is not the network port of the device; that is 'ipport'"),
        (f"{IPMI} --set ipaddr=10.0.0.12", "'ip' and 'ipaddr' are the same parameter"),
        (f"{IPMI} --set ipport=6.5", "'ipport' must be a whole number"),
        (f"{IPMI} --set lanplus=maybe", "'lanplus' must be 1 or 0"),
        (f"{IPMI} --set method=fast", "'method' must be one of: onoff, cycle"),
        (f"{IPMI} --set port_as_ip=1", "'port_as_ip' cannot be used"),
        ("fence_ipmilan --set ip=", "'ip' has no value"),
        ("fence_ipmilan --set username=admin", "You have to enter fence address"),
        ("fence_redfish --set ip=10.0.0.11 --set username=admin", "You have to enter password"),
        ("fence_ibm_vpc --set plug=a --set region=b", "'apikey' is missing"),
        ("fence_virsh --set ip=10.0.0.1 --set plug=a --set missing_as_off=1", "'missing_as_off' cannot be used"),
        ("fence_azure_arm --set plug=a --set network-fencing=1", "'network-fencing' cannot be used"),
    ],
)
def test_device_that_cannot_work_is_refused(cluster: FakeCluster, words: str, reason: str) -> None:
    assert reason in cluster.run_refused(f"node device node1 {words}")


@needs("fence_ipmilan")
def test_valid_parameters_of_a_real_agent_are_accepted(cluster: FakeCluster) -> None:
    plain = "--set ipport=6230 --set lanplus=yes --set method=ONOFF --set power_wait=0"
    cluster.run_ok(f"node device node1 {IPMI} {plain} --secret password=/not/on/this/machine")
    cluster.run_ok("node device node1 fence_apc_snmp --set ip=10.0.0.9 --set port=1,2")
    assert [devices[0]["agent"] for devices in stored_devices(cluster)["node1"]] == ["fence_ipmilan", "fence_apc_snmp"]


@needs("fence_virsh")
def test_message_names_the_cause_of_a_failure(cluster: FakeCluster) -> None:
    """The last line of an agent's output often only refers to its help."""
    plain = "--set ip=127.0.0.1 --set plug=a --set username=a --set identity_file=/etc/hostname"
    cluster.run_ok(f"node device node1 fence_virsh {plain} --set ssh_path=/bin/false")
    assert "Unable to connect/login to fencing device" in cluster.run("node device node1").stdout


def test_parameter_that_is_not_utf8_is_refused_with_its_option(cluster: FakeCluster) -> None:
    """It once ended all daemons, because it could not be written to their traces."""
    error = cluster.run_usage_error(f"node device node1 {BMC} --set", "port=M\udcfcller")
    assert "--set" in error
    assert "is not UTF-8 text" in error

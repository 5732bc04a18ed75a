"""Types docs/install.md#three-nodes on empty machines, and then operates the cluster."""

import re
import socket
from collections.abc import Iterator
from itertools import chain
from pathlib import Path

import pytest

from hacore import __version__
from hacore.admin.explain.vocabulary import NodeState
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import quote
from tests.support.waiting import wait_for
from tests.system.deploy.machines import (
    DEPLOY_MARKS,
    FETCH_METRICS,
    MAX_WAIT_S,
    MONITORING,
    NAMES,
    THREE,
    THREE_NODES,
    UPDATES,
    DeployedCluster,
    each_release,
    read_block,
    read_steps,
)
from tests.unit.admin.cli.transcript import check_golden

pytestmark = DEPLOY_MARKS

MAX_COMMANDS = 12
SHOWN_COMMANDS = ("hacore cluster create", "hacore node join", "hacore status")


@each_release
@pytest.mark.once
def test_deployment_guide(cluster: DeployedCluster) -> None:
    steps = chain.from_iterable(read_steps(guide) for guide in (THREE_NODES, UPDATES, MONITORING, "install.md"))
    building, copying = len(read_block(THREE_NODES, "The package").splitlines()), len(cluster.machines)
    typed = cluster.follow(steps, "The other nodes")
    wait_for_reporters(cluster)
    assert building + copying + typed + cluster.follow(steps, "The result") <= MAX_COMMANDS
    check_empty_cluster(cluster)
    cluster.follow(steps, "A service")
    cluster.add_empty_machine("delta")
    cluster.follow(steps, "A fourth node")
    cluster.settle()
    check_cluster_file(cluster)
    check_power_loss_of_the_master(cluster)
    expired = cluster.reset_machines() | {"alpha"}
    move_web_service(cluster, "alpha")
    cluster.follow(steps, "A reset")
    check_reset_recovery(cluster)
    assert cluster.reset_machines() == expired
    check_upgrades(cluster, steps)
    cluster.follow(steps, "Metrics")
    check_metrics(cluster)
    check_outputs(cluster)
    check_orderly_shutdown(cluster)
    cluster.check_traces()
    cluster.follow(steps, "Removal")
    assert cluster.find_web_service() == {}
    assert cluster.run_ok("alpha", "ls /usr/lib | grep hacore || true") == ""
    assert cluster.reset_machines() == expired
    assert not list(steps)


def wait_for_reporters(cluster: DeployedCluster) -> None:
    """Wait for the first findings of each node, because its reporter starts after it is online."""
    operator = cluster.operate("alpha")
    wait_for("the findings", lambda: operator.warnings(WarningCode.WATCHDOG_UNTESTED).keys() == {*THREE}, MAX_WAIT_S)


def check_outputs(cluster: DeployedCluster) -> None:
    """Compare the output that the page shows, without the warning that depends on this computer."""
    shown = (block for block in cluster.outputs if block.startswith(SHOWN_COMMANDS))
    text = "\n".join(f"$ {block}\n{cluster.outputs[block]}" for block in shown)
    check_golden(Path(__file__).with_name("golden") / "deploy.txt", re.sub("warning: this is a virtual.*\n", "", text))


def check_empty_cluster(cluster: DeployedCluster) -> None:
    status = cluster.operate("gamma").status()
    assert status.node_states == dict.fromkeys(THREE, NodeState.ONLINE)
    untested = [(WarningCode.WATCHDOG_UNTESTED, name) for name in THREE]
    assert [(warning.code, warning.subject) for warning in status.warnings] == untested
    for name in cluster.machines:
        codes = {finding.code for finding in cluster.operate(name).doctor()}
        assert codes - {WarningCode.WATCHDOG_PAUSES} == {WarningCode.WATCHDOG_UNTESTED}
    assert "hacore node join root@alpha --replace" in cluster.run_ok("beta", "man hacore")
    complete = "COMP_LINE='hacore node jo' COMP_POINT=14 _hacore_completion hacore jo; echo ${COMPREPLY[@]}"
    assert cluster.run_ok("beta", f". /usr/share/bash-completion/completions/hacore; {complete}") == "join\n"


def check_cluster_file(cluster: DeployedCluster) -> None:
    service = '[services."proc:job"]\ncommand = "exec sleep 86400"'
    cluster.run_ok("delta", f"hacore export > /srv/shared/cluster.toml; echo '{service}' >> /srv/shared/cluster.toml")
    assert [is_changed_by_file(cluster, name) for name in ("delta", "beta")] == [True, False]
    cluster.operate("delta").start("proc:job", timeout=60)


def is_changed_by_file(cluster: DeployedCluster, name: str) -> bool:
    return cluster.operate(name).apply("/srv/shared/cluster.toml", no_wait=True).changed


def move_web_service(cluster: DeployedCluster, name: str) -> None:
    if name not in cluster.find_web_service():
        cluster.operate(name).move("proc:web", name, timeout=60)


def check_power_loss_of_the_master(cluster: DeployedCluster) -> None:
    master = cluster.operate("alpha").status().master.node
    assert master
    move_web_service(cluster, master)
    cluster.power_off(master)
    (heir,) = cluster.wait_for_web_service()
    operator = cluster.operate(heir)
    for sid in ("proc:web", "proc:job"):
        operator.start(sid, timeout=60)
    assert not is_changed_by_file(cluster, heir)
    check_explanations(cluster, master, heir)
    cluster.boot_and_settle(master)
    assert cluster.reset_machines() <= {master}, "its emulated watchdog keeps counting without power"

    def has_boot_as_evidence() -> bool:
        answer = operator.why(master)
        return any(quote("whole machine") in text for text in (answer.text, *(step.text for step in answer.timeline)))

    wait_for("the new boot as evidence", has_boot_as_evidence, MAX_WAIT_S)


def check_explanations(cluster: DeployedCluster, lost: str, heir: str) -> None:
    """Check that every survivor gives the same, right answers."""
    operators = [machine.operator for machine in cluster.running_machines().values()]
    reason = quote("was fenced") + "[^,]*, after it " + quote("stopped answering") + " at "

    def has_recorded_start() -> bool:
        starts = operators[0].history("proc:web", event="service_started")
        return [entry.nodes for entry in starts[-1:]] == [[heir]]

    wait_for("the record of the start", has_recorded_start, MAX_WAIT_S)
    for subject, pattern in {"proc:web": f"It moved from {lost} to {heir} at .*: {lost} ", lost: "It "}.items():
        answers = [operator.why(subject).text for operator in operators]
        (past,) = {tuple(re.findall(f"{pattern}{reason}[^.]*", answer)) for answer in answers}
        assert past
    for operator in operators:
        assert any(quote("the records of") + f" {lost} " in missing for missing in operator.why(lost).missing)
    history, *others = (operator.history("proc:job") for operator in operators)
    assert others == [history] * len(others)
    assert ("added", "root", "delta") in [(entry.event, entry.user, entry.host) for entry in history]


def check_reset_recovery(cluster: DeployedCluster) -> None:
    wait_for("the reset", lambda: not cluster.machines["alpha"].is_on(), MAX_WAIT_S)
    cluster.wait_for_web_service()
    cluster.boot_and_settle("alpha")
    assert "to=fence" in "".join(cluster.run_on_all("journalctl -u hacore -p err"))


def check_upgrades(cluster: DeployedCluster, steps: Iterator[tuple[str, list[str]]]) -> None:
    """Upgrade alpha, then all machines, and then the service's machine with an ordinary `apt upgrade`."""
    web = cluster.find_web_service()
    (where,) = web
    cluster.set_version("99.1")
    cluster.follow(steps, "Update one")
    assert cluster.running_versions() == dict.fromkeys(NAMES, __version__) | {"alpha": "99.1"}
    cluster.set_version("99.2")
    cluster.follow(steps, "Update all")
    assert cluster.running_versions() == dict.fromkeys(NAMES, "99.2")

    cluster.set_version("99.3")
    freezes = count_freezes(cluster)
    assert f"{where} " + quote("is back to its previous state") in cluster.upgrade(where)
    assert (cluster.running_versions()[where], count_freezes(cluster)) == ("99.3", freezes + 1)
    cluster.set_version("99.0")
    cluster.run_ok(where, "apt-get install -y --allow-downgrades ./hacore_*.deb")
    assert cluster.running_versions()[where] == "99.0"

    daemons = "pgrep -f 'hacore .* daemon (crm|lrm|watchdog) ' || true"
    old = set(cluster.run_ok(where, daemons).split())
    cluster.run_ok(where, "systemctl reload hacore")
    wait_for("new daemons", lambda: len(set(cluster.run_ok(where, daemons).split()) - old) == len(old), MAX_WAIT_S)
    cluster.settle()
    assert cluster.find_web_service() == web, "the service was not interrupted"


def count_freezes(cluster: DeployedCluster) -> int:
    journals = "".join(cluster.run_on_all("journalctl -u hacore"))
    return len(re.findall("sid=proc:web .*to=freeze", journals))


def check_metrics(cluster: DeployedCluster) -> None:
    """Each machine serves its metrics, but only to itself."""
    for number, name in enumerate(NAMES):
        metrics = cluster.machines[name].run_ok(FETCH_METRICS).splitlines()
        assert {"hacore_node_up 1.0", "hacore_store_up 1.0", 'hacore_peer_paths{node="beta"} 1.0'} <= set(metrics)
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((cluster.net.address(number), 9650), MAX_WAIT_S)


def check_orderly_shutdown(cluster: DeployedCluster) -> None:
    """Take down the machine with the service: the service runs on another one meanwhile, and then returns."""
    (where,) = cluster.find_web_service()
    for command in ("systemctl reboot", "systemctl poweroff"):
        cluster.take_down(where, command)
        cluster.wait_for_web_service()
        cluster.boot_and_settle(where)
        cluster.wait_for("the return of the service", lambda: list(cluster.find_web_service()) == [where])
        cluster.settle()

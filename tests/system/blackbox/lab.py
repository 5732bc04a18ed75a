"""A real cluster as a black box: commands and faults go in, and the checker judges what comes out.

Each method that injects a fault or changes a request also records that in ``world``. :meth:`Lab.settle` then checks all
properties, so a test needs assertions only for what is special about its case. Faults last until they are repaired.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import tomli_w

from hacore.admin.api.status_reader import ClusterStatus
from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.findings.codes import WarningCode
from hacore.core.membership.machine_requests import CLIENT_PORT, PEER_PORT
from tests.support.cluster_operator import CommandError, Operator, has_warning
from tests.support.processes import run_command
from tests.system.blackbox import checker
from tests.system.blackbox.checker import Fault, Node, Run, Service, World
from tests.system.blackbox.machines import LabMachines
from tests.system.blackbox.programs import read_runs

NODES = ("node1", "node2", "node3")
LIMIT_S = 120
"""Truth and Availability must hold within this time after a fault or a command, even on a busy machine."""
MAX_PARALLEL_COMMANDS = 32
EXPIRY_S = 30
"""For how long a service that is down may be shown as running: the 19 s of docs/troubleshoot.md, and time to report."""
TIMING = {
    "outage_s": 5,
    "pause_s": 3,
    "heartbeat_s": 1,
    "call_timeout_s": 0.3,
    "offline_s": 5,
    "monitor_s": 2,
    "max_start_pause_s": 4,
    "failback_delay_s": 2,
    "reboot_s": 10 * LIMIT_S,
}
"""A lock lives for 13 s. A service that waits for ``reboot_s`` exceeds the limit."""


def finish(process: subprocess.Popen[str]) -> subprocess.CompletedProcess[str]:
    """Wait for a command, which may fail, but must not crash."""
    output, errors = process.communicate(timeout=2 * LIMIT_S)
    assert "Traceback" not in errors, errors
    return subprocess.CompletedProcess(process.args, process.returncode, output, errors)


def make_report(status: ClusterStatus) -> checker.Report:
    """Return what `hacore status` states."""
    return checker.Report(
        "status",
        status.node_states,
        {sid: service.node for sid, service in status.services.items()},
        {sid for sid, state in status.service_states.items() if state is ServiceState.RUNNING},
        {(warning.code, warning.subject) for warning in status.warnings},
    )


class Lab:
    """Nodes in ``path``, which are off until :meth:`start`."""

    def __init__(self, path: Path, node_count: int, timing: dict[str, float]) -> None:
        self.path, self.machines = path, LabMachines(path, node_count)
        self.nodes, self._timing = self.machines.nodes, timing
        self.world = World({name: Node() for name in self.nodes}, {})
        self._repairs = {name: ExitStack() for name in self.nodes}
        self.background = ThreadPoolExecutor(MAX_PARALLEL_COMMANDS)
        """Runs commands while the test continues."""
        self._began_s = time.monotonic()
        self._settled_runs: list[Run] = []
        self._settled_reset_count = 0
        self._outages: dict[str, tuple[list[Run], float]] = {}
        """For each service that is down: its runs, and since when they have been so."""
        self.past_faults: dict[str, set[Fault]] = {name: set() for name in self.nodes}
        # These collect what has happened since the cluster has last settled.
        self._allowed_stops: set[tuple[str, str]] = set()
        self._allowed_resets: set[str] = set()
        self._failed_nodes: set[str] = set()
        self._sick_programs: set[str] = set()
        self._fault_count = self._step_count = 0

    def add_file_server(self) -> None:
        """Let each node mount a file server, from its first boot."""
        (self.path / "flags/file-server").touch()

    def start(self, *services: Service, **timing: float) -> None:
        """Create a cluster with these services, and wait until `hacore status` shows them as they run."""
        self.machines.settings = self._timing | timing
        self.machines.create_cluster()
        for node in self.nodes:
            self.machines.wait_for_boot(node)
        self.wait_until("all nodes are online", lambda: not self._check_status([], self.operator.try_status()))
        self.world.services = {service.sid: service for service in services}
        definitions = {service.sid: self._define(service) for service in services}
        rules = {name: rule for service in services for name, rule in _define_rules(service)}
        (self.path / "cluster.toml").write_text(tomli_w.dumps({"services": definitions, "rules": rules}))
        self.operator.apply(self.path / "cluster.toml", no_wait=True)
        self.settle(is_thorough=False)

    def _define(self, service: Service) -> dict[str, Any]:
        def configure(program: str) -> dict[str, Any]:
            if program.startswith("ocf:"):
                actions = ("start", "monitor", "stop") if service.agent_timeout_s else ()
                timeouts = {f"{action}_timeout": service.agent_timeout_s for action in actions}
                return {"agent": "lab:agent", "parameters": {"name": program, "lab": str(self.path)}, **timeouts}
            if service.uses_file_server:
                directory = f"/run/nas/root{self.path}"
                return {"command": f"exec {directory}/service.sh {program}", "directory": directory}
            return {"command": f"exec {self.path}/service.sh {program}"}

        parts = {member.partition(":")[2]: configure(member) for member in service.members}
        config = {"members": service.members, **parts} if parts else configure(service.sid)
        definition = {"node": service.node, "shared_storage": False, **config, **service.settings}
        if service.memory_percent:
            node_mib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // 2**20
            definition["memory"] = f"{node_mib * service.memory_percent // 100}M"
        if service.has_health_check:
            own_home = self.machines.home("$(uname -n)")
            command = "stat /run/nas" if service.uses_file_server else f"touch {own_home}"
            definition["health"] = {"command": command, "interval": 2, "timeout": 5, "retries": 2}
        return definition

    def close(self) -> None:
        with ExitStack() as cleanup:
            cleanup.callback(self.background.shutdown)  # its commands end with their nodes
            cleanup.callback(self.machines.close)
            for repairs in self._repairs.values():
                cleanup.push(repairs)

    def _log(self, text: str) -> None:
        print(f"{time.monotonic() - self._began_s:6.1f} {text}")

    # ---------------------------------------------------------------------------------------------------- commands

    @property
    def operator(self) -> Operator:
        """An operator on the first node that has not failed."""
        return self.operate(self._choose_node())

    def operate(self, node: str) -> Operator:
        return Operator(partial(self._run_hacore, node))

    def _choose_node(self) -> str:
        return next((name for name in self.nodes if not self.world.nodes[name].has_failed), self.nodes[0])

    def _run_hacore(self, node: str, words: Sequence[str]) -> subprocess.CompletedProcess[str]:
        if words[0] not in {"status", "why", "history"} and "metrics" not in words:  # these run all the time
            self._log(f"hacore {' '.join(words)}")
        return finish(self.machines.spawn(node, *self.machines.hacore_command(node, *words)))

    def check_status_without_store(self, node: str) -> None:
        """Check that `hacore status` fails on the node, and that its text denies no service."""
        done = self._run_hacore(node, ["status"])
        assert done.returncode == 1
        assert list(checker.check_status_without_store(self.read_runs(), done.stdout)) == []

    def request(self, sid: str, state: str) -> None:
        self.world.services[sid].requested = state
        self._note_step()
        if state == "disabled":  # `stop` stores this only after a failed stop
            self.operator.replace_document("resources", sid, "state", value="disabled")
        elif state == "started":
            self.operator.start(sid, no_wait=True)
        else:
            self.operator.stop(sid, no_wait=True)

    def relocate(self, sid: str, node: str) -> None:
        self._allowed_stops.add((sid, self.locate(sid)))
        self._note_step()
        self.operator.move(sid, node, no_wait=True)

    def begin_maintenance(self, node: str) -> None:
        self.world.nodes[node].is_in_maintenance = True
        for sid, service in self.world.services.items():
            if self.locate(sid) == node:
                service.drained_from.add(node)
        self._note_step()
        self.operator.drain(node, no_wait=True)

    def end_maintenance(self, node: str) -> None:
        self.world.nodes[node].is_in_maintenance = False
        self._note_step()
        self.operator.resume_node(node, no_wait=True)

    def disarm(self) -> None:
        self.world.is_disarmed = True
        self.operator.pause(timeout=LIMIT_S)

    def arm(self) -> None:
        self.world.is_disarmed = False
        self.operator.resume(timeout=LIMIT_S)

    # ------------------------------------------------------------------------------------------------------ faults

    def _add_fault(self, node: str, fault: Fault) -> None:
        self._log(f"{node}: {fault.name}")
        self.world.nodes[node].faults.add(fault)
        self.past_faults[node].add(fault)
        self._fault_count += 1
        self._note_step()

    def _run_shell(self, node: str, script: str) -> None:
        self._log(f"{node}: {script}")
        done = finish(self.machines.spawn(node, "sh", "-ec", script))
        assert done.returncode == 0, done

    def power_off(self, node: str) -> None:
        self._add_fault(node, Fault.OFF)
        self.machines.power_off(node)

    def power_on(self, node: str) -> None:
        self._log(f"{node}: power on")
        self.world.nodes[node].faults -= {Fault.OFF, Fault.SHUTTING_DOWN}
        self._note_step()
        self.machines.set_power(node, "on")
        self.machines.wait_for_boot(node)

    def begin_shutdown(self, node: str, *, for_reboot: bool = False) -> None:
        self._add_fault(node, Fault.SHUTTING_DOWN)
        self.machines.power[node].prevent_boot()
        deaths = self.machines.machines[node].deaths
        deaths.expect(signal.SIGUSR1 if for_reboot else signal.SIGTERM)  # a starting main process has no handler yet
        target = "reboot" if for_reboot else "poweroff"
        self._run_shell(node, f"systemctl start --no-block --job-mode replace-irreversibly {target}.target")

    def shut_down(self, node: str, *, for_reboot: bool = False) -> None:
        """Shut a node down in order. It stays off until :meth:`power_on`."""
        self.begin_shutdown(node, for_reboot=for_reboot)
        self.wait_until(f"{node} is off", lambda: self.machines.host_status()[node]["power"] == "off")
        self.world.nodes[node].faults.add(Fault.OFF)

    def unplug(self, node: str) -> None:
        self._drop_packets(node, "iif eth0", "oif eth0")

    def block_store(self, node: str) -> None:
        """Block etcd's ports in the node's firewall. The nodes still reach each other."""
        ports = f"{{ {CLIENT_PORT}, {PEER_PORT} }}"
        self._drop_packets(node, f"tcp dport {ports}", f"tcp dport {ports}")

    def _drop_packets(self, node: str, incoming: str, outgoing: str) -> None:
        self._add_fault(node, Fault.NO_STORE)
        nft = [*self.machines.net.command_prefix(self.nodes.index(node)), "nft"]
        for hook, match in {"input": incoming, "output": outgoing}.items():
            chain = f"chain {hook} {{ type filter hook {hook} priority 0; {match} drop; }}"
            run_command(*nft, f"table inet lab {{ {chain}; }}")
        self._repairs[node].callback(run_command, *nft, "delete table inet lab")

    def remove_watchdog(self, node: str) -> None:
        """Let a node that is off boot without a watchdog."""
        self._add_fault(node, Fault.NO_WATCHDOG)
        self.machines.remove_watchdog(node)
        self._repairs[node].callback(self.machines.connect_watchdog, node)

    def freeze_disk(self, node: str) -> None:
        """Let the node's disk hang. A reset ends its processes, but the node boots only after the repair."""
        self.operator.set_settings({"hang_limit": "2s"})
        self._add_fault(node, Fault.FROZEN_DISK)
        self._repairs[node].enter_context(self.machines.freeze_disk(node))

    def fill_disk(self, node: str) -> None:
        self._add_fault(node, Fault.FULL_DISK)
        self._repairs[node].enter_context(self.machines.fill_disk(node))

    def exhaust_processes(self, node: str) -> None:
        """Let hacore start neither threads nor processes on the node, until its next boot."""
        self.operator.set_settings({"hang_limit": "2s"})
        self._add_fault(node, Fault.NO_PROCESSES)
        self._repairs[node].enter_context(self.machines.limit_processes(node))

    def stall_file_server(self, node: str) -> None:
        """Let each access to the file server hang on the node, also after a reset."""
        self._add_fault(node, Fault.STALLED_MOUNT)
        flag = self.path / f"flags/stalls.{node}"
        flag.touch()
        self._run_shell(node, "kill -STOP $(cat /run/nas.pid)")
        self._repairs[node].callback(self._resume_file_server, node, flag)

    def _resume_file_server(self, node: str, flag: Path) -> None:
        flag.unlink()
        if self.machines.find_init(node):
            finish(self.machines.spawn(node, "sh", "-c", "kill -CONT $(cat /run/nas.pid)"))

    def repair(self, node: str) -> None:
        """End all faults of a node."""
        self._log(f"{node}: repaired")
        self._repairs[node].close()
        self.world.nodes[node].faults.clear()
        self.power_on(node)

    @contextmanager
    def stop_etcd(self) -> Iterator[None]:
        """Keep all members of etcd down, which is no reason to stop a service."""
        flag = self.path / "flags/no-etcd"
        flag.touch()
        for node in self.machines.members:
            self._run_shell(node, "systemctl kill --signal KILL etcd")
        yield
        flag.unlink()

    # ------------------------------------------------------------------------------------------- faults of services

    def crash(self, sid: str) -> None:
        """Kill the main process of a service, or of a group's last member, but not its helper process."""
        node, program = self.locate(sid), self.world.services[sid].programs[-1]
        number = max(number for number, run in enumerate(self.read_runs()) if run.program == program)
        self._allowed_stops.add((sid, node))
        self._note_step()
        self._run_shell(node, f"kill -KILL $(cat /run/{program}.pid)")
        self.wait_until(f"{program} has ended", lambda: not self.read_runs()[number].is_alive)

    def begin_crash_loop(self, sid: str) -> None:
        """Like :meth:`crash`, and let each later run of that program exit after 2 s, on every node."""
        service = self.world.services[sid]
        service.is_crashing = True
        (self.path / f"flags/crashes.{service.programs[-1]}").touch()
        self.crash(sid)

    def break_action(self, action: str, sid: str, node: str, *, hangs: bool = False) -> None:
        """Let each start, stop or monitor of a service, or of a group's first member, fail on the node.

        Only the actions of an OCF agent can hang. A monitor that fails does not answer whether the program runs.
        """
        service = self.world.services[sid]
        fails_on = {"start": service.start_fails_on, "stop": service.stop_fails_on, "monitor": service.monitor_fails_on}
        fails_on[action].add(node)
        program, effect = service.programs[0], "hangs" if hangs else "fails"
        self._log(f"{node}: each {action} of {program} {effect}")
        self._note_step()
        (self.path / f"flags/{action}-{effect}.{program}.{node}").touch()

    def repair_service(self, sid: str) -> None:
        """End all faults of a service."""
        self._log(f"{sid}: repaired")
        service = self.world.services[sid]
        for flag in (self.path / "flags").iterdir():
            if set(flag.name.split(".")).intersection(service.programs):
                flag.unlink()
        service.start_fails_on, service.stop_fails_on, service.monitor_fails_on = set(), set(), set()
        service.is_crashing = False
        self._note_step()

    # ------------------------------------------------------------------------------------------------ observations

    def read_runs(self) -> list[Run]:
        """Return all runs so far, in the order of their starts."""
        return read_runs(self.path)

    def list_starts(self, program: str) -> list[str]:
        """Return the node of each start."""
        return [run.node for run in self.read_runs() if run.program == program]

    def locate(self, sid: str) -> str:
        """Return the node on which the service really runs; "" if it is down."""
        return checker.locate(self.world.services[sid], self.read_runs()) or ""

    def wait_for_warning(self, subject: str, *codes: WarningCode, words: str = "") -> None:
        """Wait until `hacore status` shows one of these warnings, with these words in its text."""

        def is_shown() -> bool:
            status = self.operator.try_status()
            return status is not None and any(has_warning(status, code, subject, words) for code in codes)

        self.wait_until(f"{subject} has one of the warnings {', '.join(codes)} {words}", is_shown)

    # ---------------------------------------------------------------------------------------------------- verdicts

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        self._wait(lambda _: [] if condition() else [f"timed out waiting until {what}"])
        self._log(what)

    def observe(self, duration_s: float) -> None:
        """Let time pass. Safety, Calm and the expiry of "running" must hold meanwhile."""
        until_s = time.monotonic() + duration_s
        self._wait(lambda _: ["the time has not passed"] if time.monotonic() < until_s else [], duration_s + LIMIT_S)

    def settle(self, *, is_thorough: bool = True) -> None:
        """Wait until Availability and Truth hold. Unless ``is_thorough``, only `hacore status` is asked.

        Afterwards, faults and commands that are over are no longer a reason to stop a service.
        """

        def find_violations(runs: list[Run]) -> list[str]:
            if violations := list(checker.check_availability(self.world, runs)):
                return violations
            status = self.operator.try_status()
            violations = self._check_status(runs, status)
            if status and is_thorough and not violations:
                violations = list(self._check_other_answers(runs, make_report(status)))
            if self._select_steady(self.read_runs()) != self._select_steady(runs):
                violations.append("Calm: services keep starting or stopping")
            return violations

        self._settled_runs = self._wait(find_violations)
        self._settled_reset_count = len(self.machines.list_resets())
        for reasons in (self._allowed_stops, self._allowed_resets, self._failed_nodes, self._sick_programs):
            reasons.clear()
        self._fault_count = self._step_count = 0
        self._note_reasons()
        self._log(f"settled: { ({sid: self.locate(sid) for sid in self.world.services}) }")
        for node, faults in self.past_faults.items():
            crash = re.search("Traceback|round_interrupted", log := self.machines.read_log(node))
            if crash and Fault.NO_PROCESSES not in faults:
                pytest.fail(f"a daemon on {node} has crashed: {log[crash.start() :][:3000]}")

    def _select_steady(self, runs: list[Run]) -> list[Run]:
        crashing = {program for it in self.world.services.values() if it.is_crashing for program in it.programs}
        return [run for run in runs if run.program not in crashing]

    def _check_status(self, runs: list[Run], status: ClusterStatus | None) -> list[str]:
        if not status:
            return ["Availability: the store does not answer"]
        if status.commands or (status.services and not status.master.active):
            return ["Availability: no master is active, or commands stay queued"]
        return list(checker.check_report(self.world, runs, make_report(status)))

    def _check_other_answers(self, runs: list[Run], status: checker.Report) -> Iterator[str]:
        try:
            yield from self._check_metrics_and_reasons(runs, status)
        except CommandError as error:
            yield f"Availability: {error}"

    def _check_metrics_and_reasons(self, runs: list[Run], status: checker.Report) -> Iterator[str]:
        operator = self.operator
        metrics = self.background.submit(operator.metrics)
        steady = {sid: service for sid, service in self.world.services.items() if not service.is_crashing}
        answers = {sid: self.background.submit(operator.why, sid) for sid in steady}
        yield from checker.check_report(self.world, runs, checker.parse_metrics(metrics.result()))
        moved = {}
        for sid, service in steady.items():
            answer = answers[sid].result()
            yield from checker.check_why(service, runs, answer.obstacles, answer.text, status)
            before, now = checker.locate(service, self._settled_runs), checker.locate(service, runs)
            if before and now and before != now:
                moved[sid] = now
        if moved and self._fault_count <= 1:  # a second fault may end the master before it has recorded a move
            yield from checker.check_history(moved, "\n".join(entry.text for entry in operator.history()))

    def _note_step(self) -> None:
        """Record that a fault or a command has changed ``world``."""
        self._step_count += 1
        self._note_reasons()

    def _note_reasons(self) -> None:
        self._allowed_stops |= checker.find_allowed_stops(self.world)
        self._allowed_resets |= checker.find_allowed_resets(self.world)
        self._sick_programs |= checker.find_sick_programs(self.world)
        self._failed_nodes |= {name for name, node in self.world.nodes.items() if node.has_failed}

    def _check_calm(self, runs: list[Run]) -> Iterator[str]:
        judged = {number for number, run in enumerate(self._settled_runs) if not run.is_alive}
        ended = [run for number, run in enumerate(runs) if not run.is_alive and number not in judged]
        resets = self.machines.list_resets()[self._settled_reset_count :]
        yield from checker.check_calm(self.world, ended, self._allowed_stops)
        yield from checker.check_resets(resets, self._allowed_resets, self._failed_nodes)
        yield from checker.check_repetitions(ended, self._sick_programs, resets, self._step_count)

    def _list_long_down(self, runs: list[Run]) -> set[str]:
        """Return the services that are requested to run, but have been down without a start for EXPIRY_S."""
        now_s, before, self._outages = time.monotonic(), self._outages, {}
        for sid, service in self.world.services.items():
            if service.requested == "started" and not checker.locate(service, runs):
                own = [run for run in runs if run.program in service.programs]
                earlier, since_s = before.get(sid, (own, now_s))
                self._outages[sid] = own, since_s if len(earlier) == len(own) else now_s
        return {sid for sid, (_, since_s) in self._outages.items() if now_s - since_s > EXPIRY_S}

    def _check_expiry(self, runs: list[Run]) -> Iterator[str]:
        if (long_down := self._list_long_down(runs)) and (status := self.operator.try_status()):
            long_down &= self._list_long_down(self.read_runs())  # one may have started during the command
            yield from checker.check_expiry(long_down, make_report(status))

    def _wait(self, find_violations: Callable[[list[Run]], list[str]], within_s: float = LIMIT_S) -> list[Run]:
        """Return the runs once they have no violations. Safety, Calm and the expiry must hold meanwhile."""
        self._note_reasons()
        until_s = time.monotonic() + within_s
        while True:
            began_s, runs = time.monotonic(), self.read_runs()
            if fatal := [*checker.check_safety(runs), *self._check_calm(runs), *self._check_expiry(runs)]:
                self._fail(fatal)
            if not (violations := find_violations(runs)):
                return runs
            if began_s > until_s:
                self._fail(violations)
            time.sleep(min(0.2 + time.monotonic() - began_s, 2.0))  # commands must not take all CPU

    def _fail(self, violations: list[str]) -> None:
        print(*self.read_runs(), self.machines.format_timeline(), sep="\n")
        for command in ("status", "history"):
            print(self._run_hacore(self._choose_node(), [command]).stdout)
        pytest.fail("\n".join(violations))


def _define_rules(service: Service) -> Iterator[tuple[str, dict[str, Any]]]:
    name, rule = service.sid.partition(":")[2], {"services": [service.sid]}
    if service.is_pinned or service.prefers_node:
        yield f"{name}-node", {**rule, "prefer": [service.node], "strict": service.is_pinned}
    if service.after:
        kind = "requires" if service.restarts_with_earlier else "after"
        yield f"{name}-order", {**rule, kind: [service.after], "strict": True}
    if service.companion:
        yield f"{name}-together", {"services": [service.sid, service.companion], "together": True}
    if service.avoids:
        yield f"{name}-apart", {"services": [service.sid, *service.avoids], "apart": True, "if_possible": True}

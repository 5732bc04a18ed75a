"""One fault of the machines that hold the store, with the default timing, and perhaps a crash in what follows.

1. The fault happens. If a machine could serve, all services must then run without an operator (Availability).
   Otherwise an operator runs `cluster recover` or `cluster restore`, and makes the confirmation true first.
2. The other machines return, some of them while they are cut off. All must rejoin, by `hacore node join` if need be.
   After the command and after the return, the faults rest, and Truth, Availability and Calm must hold.
3. A machine loses its power for a moment, which shows what was not synced. The cluster must converge again.

The crash comes after one of the calls by which the steps change something. It ends the process or its machine, or it
pauses the process while lost machines return.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from random import Random
from typing import Any, NamedTuple, TypeAlias

from hacore.core.daemons.takeover import QueryPeerPower
from hacore.core.documents.node_list import PAIR_SIZE
from hacore.core.documents.replica_records import record_key
from hacore.core.errors import RefusedError
from hacore.core.manager.dry_run import check_node_can_leave
from hacore.core.membership.etcd_member import HOLD_FILE, PROBE_FILE
from hacore.core.membership.machine_requests import (
    AddLearner,
    CallStore,
    CopyPath,
    FindListening,
    PromoteLearner,
    RemoveEtcdMember,
    RemovePath,
    RenamePath,
    ResetMachine,
    SwitchOff,
    SyncDirectory,
    Systemctl,
    WriteFile,
)
from hacore.core.protocol.job_requests import WORKED_FILE, Facility
from hacore.core.protocol.properties import AVAILABILITY, CALM
from hacore.core.protocol.requests import Request
from hacore.core.protocol.store_requests import Transact
from hacore_lab.sim.faults.fault_actions import COIN_FLIP
from hacore_lab.sim.faults.fault_injection import Fault, FaultRun
from hacore_lab.sim.faults.local_faults import DEFAULT_TIMING
from hacore_lab.sim.faults.workload import draw_defaults
from hacore_lab.sim.members.machine_handlers import Wait
from hacore_lab.sim.members.machine_simulator import MachineSimulator, OperatorCommand
from hacore_lab.sim.node_links import DEVICE_BEHAVIOURS
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.simulator_core import Args
from hacore_lab.sim.state_checker import ConvergenceError

PAIR_FAULTS = (
    "power_loss",
    "cut_link",
    "late_repair",
    "switch_outage",
    "stalled_disk",
    "full_disk",
    "slow_reboot",
    "both_reboot",
    "lost_during_reboot",
    "lost_with_device",
    "lone_boot",
    "lost_data",
    "lost_all",
    "new_addresses",
)
CLUSTER_FAULTS = ("lost_majority", "lost_all", "lost_data", "shape_change", "new_addresses")
"""Their number must not be a multiple of the campaign's DISASTER_PERIOD, or else some never occur."""
POWER_LAGS_S = ((0.0, 1.5), (5.0, 5.0), (9.0, 15.0))
"""Each run draws one. A Redfish device has needed 11 s, and the agents allow 20 s."""
JOIN_S = 6.0
"""Longer than a join takes."""
OUTAGE_S = (10.0, 90.0)
FIRMWARE_S = (60.0, 300.0)
SECOND_REBOOT_S = (0.1, 10.0, 300.0)
"""Each run draws the limit for how much later the second machine reboots."""
PATIENCE_S = 400.0
"""How long anything may take, a failover after a hang included."""
RETURN_S = 30.0
"""For how long old machines run before an operator attends to them."""
POLL_INTERVAL_S = 1.0
MAX_ATTEMPTS = 3
CRASH_PROBABILITY = 0.8
MEAN_CRASH_CALLS = 15
CRASH_EFFECTS = ("kill", "power", "pause")
PAUSE_S = 12.0
CHANGING_REQUESTS = (
    *(WriteFile, RemovePath, RenamePath, SyncDirectory, Systemctl),
    *(AddLearner, PromoteLearner, RemoveEtcdMember, SwitchOff, CopyPath),
    ResetMachine,
    *(FindListening, QueryPeerPower),  # these change only what the process believes
)
REPLICA_KEY = record_key("mirror:unused")
"""A record that a store must not keep if it has lost writes."""


RunCommand: TypeAlias = Callable[[], OperatorCommand]


class Crash(NamedTuple):
    """One of CRASH_EFFECTS, after this many changing calls since the fault."""

    calls: int
    effect: str


class MemberFaultRun(FaultRun):
    """``kind`` selects the fault; by default, consecutive seeds take the kinds in turn. Two nodes are a pair.

    ``crash`` replaces the crash that the seed draws; None is none.
    """

    sim: MachineSimulator
    crash: Crash | None = None
    calls = 0
    """The changing calls since the fault."""
    _is_excused = False
    """Whether a second machine has lost its power, so that an operator may be needed."""
    _old_machines: Sequence[str] = ()
    """The machines whose data an operator has given up, so that they cannot rejoin by themselves."""
    _last_call: Request[Any] | None = None

    def __init__(self, seed: int, services: Mapping[str, str], kind: str = "", nodes: int = PAIR_SIZE, **options: Any):
        super().__init__(seed, services, make_simulator=MachineSimulator, nodes=nodes, timing=DEFAULT_TIMING, **options)
        sim = self.sim
        self.nodes = sim.nodes
        kinds = PAIR_FAULTS if sim.is_pair else CLUSTER_FAULTS
        self.kind = kind or kinds[seed % len(kinds)]
        rng = self._rng = Random(f"{seed} members")
        self._survivor, *self._others = rng.sample(sorted(self.nodes), nodes)
        if rng.random() < CRASH_PROBABILITY:
            self.crash = Crash(1 + int(rng.expovariate(1 / MEAN_CRASH_CALLS)), rng.choice(CRASH_EFFECTS))
        self._is_harsh = seed % 2 == 0 if kind else seed // len(kinds) % 2 == 0
        """Whether the run takes the worse case where the moment of a cut or of a power loss matters."""
        self._last_requests: dict[SimProcess, Request[Any]] = {}
        sim.max_off_time_s = 0.0
        sim.fence_devices.behaviours = ["works"]
        sim.fence_devices.power_on_behaviours = DEVICE_BEHAVIOURS
        sim.power_lag_s = rng.choice(POWER_LAGS_S)

    def _run_phases(self, *, converge: bool) -> None:
        sim = self.sim
        self.nodes[self._survivor].ignores_stops = self._rng.random() < 1 / 4
        if self.kind == "shape_change":
            sim.require_devices()
        sim.start_cluster(self.services, timing=sim.timing.settings(), **draw_defaults(sim.seed))
        sim.write(REPLICA_KEY, {"current": list(self.nodes)})
        self._await_convergence()
        self._run_between(1, 3)
        sim.before_request = self._count_call
        getattr(self, f"_strike_{self.kind}")()
        self.nodes[self._survivor].ignores_stops = False
        self._bring_back()
        self._check_operation()
        if not converge:
            return
        for name in (self._survivor, self._others[0]):
            self._inject(f"{name} loses its power for a moment", self._cycle_power, name)
            self._await_convergence()

    def _inject(self, text: str, action: Callable[[*Args], object], *args: *Args) -> None:
        """Inject a fault that a shrunk run keeps, too."""
        self.injector.faults.append(Fault(text, self.sim.now, text))
        self.sim.log("fault", text)
        action(*args)

    def _count_call(self, process: SimProcess, request: Request[Any]) -> None:
        if process.kind not in {"takeover", "departure", "command"} or isinstance(request, Wait):
            return
        last = self._last_requests.get(process)
        self._last_requests[process] = request
        if last and _is_changing(last) and last != self._last_call:  # a wait repeats its query
            self.calls += 1
            self._last_call = last
            if self.crash and self.calls == self.crash.calls:
                self.injector.inject("crash", self._rng, self._crash, process, last, self.crash.effect)

    def _crash(self, process: SimProcess, request: Request[Any], effect: str) -> str:
        call = f"after {request!s:.100}"
        if effect == "kill":
            self.sim.kill(process)
            return f"{process} is killed {call}"
        if effect == "power":
            self._is_excused = True
            self._cycle_power(process.node.name)
            return f"{process.node.name} loses its power for a moment {call}"
        self.sim.pause(process, PAUSE_S)
        returning = [name for name in self._list_returning() if not self.nodes[name].is_on]
        for name in returning:
            self.sim.boot(name)
        text = f"{process} is paused {call}, and the power of {returning} returns"
        is_confirmed = any(machine.is_confirmed for machine in self.nodes.values())  # a cut would make it untrue
        if is_confirmed or not (returning and self._is_harsh):
            return text
        self.sim.schedule(PAUSE_S - 1, process.node.unreachable_peers.update, returning)
        return f"{text}, until the link is cut"

    def _list_returning(self) -> list[str]:
        """Return as many lost machines as may return. Nothing can stop a majority that never meets the new store."""
        if self.sim.is_pair:
            return self._others
        return self._others[: (len(self.nodes) - 1) // 2]

    def _flip_coin(self) -> bool:
        return self._rng.random() < COIN_FLIP

    def _run_between(self, min_s: float, max_s: float) -> None:
        self.sim.run(self._rng.uniform(min_s, max_s))

    def _list_others(self, name: str) -> list[str]:
        return [other for other in self.nodes if other != name]

    def _list_off(self) -> list[str]:
        return [name for name, machine in self.nodes.items() if not machine.is_on]

    def _cycle_power(self, name: str) -> None:
        self.sim.power_off(name)
        self.sim.reboot(name)

    # ------------------------------------------------------------------------------------------------------ faults

    def _lose_others(self) -> None:
        for name in self._others:
            self._inject(f"{name} loses its power", self.sim.power_off, name)

    def _strike_power_loss(self) -> None:
        self._lose_others()
        self._expect_service()

    def _strike_cut_link(self) -> None:
        peers = self.nodes[self._survivor].unreachable_peers
        self._inject("the link between the machines is cut", peers.update, self._others)
        self._wait_for(lambda: not all(node.powered for node in self.nodes.values()))
        self._expect_service()

    def _strike_late_repair(self) -> None:
        """Cut the link, and repair it when a machine is about to switch the other one off."""
        peers = self.nodes[self._survivor].unreachable_peers
        self._inject("the link between the machines is cut", peers.update, self._others)
        self.sim.run(PATIENCE_S, lambda: any(HOLD_FILE in machine.disk for machine in self.nodes.values()))
        self._inject("the link is repaired", peers.clear)
        self._expect_no_power_off(RETURN_S)
        self._expect_service()

    def _strike_switch_outage(self) -> None:
        duration_s = self._rng.uniform(*OUTAGE_S)
        self._inject(f"the only switch is down for {duration_s:.1f} s", self.sim.cut_switch, duration_s)
        self.sim.run(duration_s + RETURN_S)
        if off := self._list_off():
            self.operation.fail(CALM, f"{off} switched off, although the network has returned")
        self._expect_service()

    def _strike_stalled_disk(self) -> None:
        node = self.nodes[self._others[0]]
        self._inject(f"the disk of {node.name} stalls", node.hanging.add, Facility.STATE_DISK)
        self._expect_service()

    def _strike_full_disk(self) -> None:
        machine = self.nodes[self._others[0]]
        machine.is_full = True
        self._inject(f"etcd ends on the full disk of {machine.name}", machine.stop_etcd, self.sim.now)
        self.sim.start_unit(machine, "etcd")
        self._expect_service()

    def _reboot_slowly(self, *delays_s: float) -> float:
        """Reboot the other machine, and the survivor if there is a second delay. Returns their time in the firmware."""
        sim = self.sim
        usual_s = sim.boot_s
        sim.boot_s = self._rng.uniform(*FIRMWARE_S)
        for name, delay_s in zip((*self._others, self._survivor), delays_s, strict=False):
            sim.run(delay_s)
            self._inject(f"{name} reboots, for {sim.boot_s:.0f} s", sim.shut_down, name, "reboot")
        self._wait_for(lambda: not any(node.powered and node.shutdown_kind for node in self.nodes.values()))
        firmware_s = sim.boot_s
        sim.boot_s = usual_s
        return firmware_s

    def _expect_no_power_off(self, duration_s: float) -> None:
        self.sim.run(duration_s)
        # Exemption "Interrupted departure"
        if not self.crash and (off := self._list_off()):
            self.operation.fail(CALM, f"{off} switched off without need")

    def _strike_slow_reboot(self) -> None:
        sim = self.sim
        firmware_s = self._reboot_slowly(0.0)
        sim.run(RETURN_S)
        # Exemption "Interrupted departure"
        if not (self.crash or sim.can_reach_store(self.nodes[self._survivor])):
            sim.checker.fail(AVAILABILITY, "the store is down during a planned reboot")
        self._expect_no_power_off(firmware_s - RETURN_S)

    def _strike_both_reboot(self) -> None:
        delay_s = self._rng.uniform(0, self._rng.choice(SECOND_REBOOT_S))
        self._expect_no_power_off(self._reboot_slowly(0.0, delay_s))

    def _strike_lost_during_reboot(self) -> None:
        """Let the machine that stays lose its power, for a moment or for good."""
        self._reboot_slowly(0.0)
        self._survivor, self._others = self._others[0], [self._survivor]
        self._lose_others()
        if self.crash or self._flip_coin():  # an interrupted departure may leave data that cannot be forced
            self._inject(f"{self._others[0]} boots", self.sim.boot, self._others[0])
            self._expect(self._is_serving, "no machine serves, although both have returned")
        else:
            self._recover(self._survivor)

    def _strike_lost_with_device(self) -> None:
        self.nodes[self._others[0]].has_device = False
        self._lose_others()
        self._run_between(1, RETURN_S)
        self._recover(self._survivor)

    def _strike_lone_boot(self) -> None:
        """Let the machine that has taken over fail, too. Then the other one boots, with old data."""
        self._strike_power_loss()
        # If the other machine has returned during a pause, it rejoins now, and meanwhile has no data at all.
        if not (self._list_off() or self.nodes[self._survivor].unreachable_peers):
            self._await_convergence()
        self._survivor, self._others = self._others[0], [self._survivor]
        self._lose_others()
        self._inject(f"{self._survivor} boots", self.sim.boot, self._survivor)
        self._run_between(1, RETURN_S)
        self._recover(self._survivor)

    def _strike_lost_majority(self) -> None:
        if self._flip_coin():
            self._inject(f"{self._survivor} is cut off, and falls behind", self.sim.cut, self._survivor)
            self._run_between(0.5, RETURN_S)
        self._lose_others()
        self.sim.heal(self._survivor)
        self._run_between(0.5, RETURN_S)
        self._recover(self._survivor)

    def _strike_lost_data(self) -> None:
        name = self._others[0]
        self._inject(f"{name} fails for good", self.sim.power_off, name)
        self._expect_service()
        self._old_machines = [name]
        self._inject("an empty machine takes its place", self.sim.replace_machine, name)

    def _strike_lost_all(self) -> None:
        sim = self.sim
        name = self._survivor
        backup = sim.save_backup()
        self._run_between(1, 3)
        self._lose_others()
        self._inject(f"{name} is replaced by an empty machine", sim.replace_machine, name)
        self._old_machines = self._others
        self._repeat_command(name, self._confirm, partial(sim.restore, name, backup))
        self._expect(lambda: bool(self.nodes[name].daemons), f"{name} has not started after `hacore cluster restore`")
        self._check_operation()

    def _strike_shape_change(self) -> None:
        """Remove the last machine, which makes a pair of three. Another one is cut off while a new one joins."""
        sim = self.sim
        *remaining, last = sorted(self.nodes)
        self._survivor, other = self._rng.sample(remaining, 2)
        self._others = self._list_others(self._survivor)
        self._inject(f"{last} is replaced by an empty machine", sim.replace_machine, last)
        self._expect(lambda: self._is_serving() and self._can_remove(last), f"{last} cannot be removed")
        self._repeat_command(self._survivor, sim.remove_member, self._survivor, last)
        self._run_between(0, RETURN_S / 4)
        sim.boot(last)  # its fence device may have switched it off
        if (takeover := self.nodes[other].processes.get("takeover")) and self._flip_coin():
            sim.pause(takeover, JOIN_S)  # so it has not read that the pair ends
        command = sim.join(last, self._survivor)
        machine = self.nodes[last]
        limit_s = JOIN_S if self._is_harsh else self._rng.uniform(0, JOIN_S)
        sim.run(limit_s, lambda: bool(machine.open_data and machine.open_data.is_voter))
        if self._is_harsh:  # a machine that could still take over would do so before its watchdog fires
            self._inject(f"{self._survivor} loses its power", sim.power_off, self._survivor)
        peers = self.nodes[other].unreachable_peers
        self._inject(f"{other} reaches only the fence devices", peers.update, {*self.nodes} - {other})
        sim.run(3 * RETURN_S)
        peers.clear()
        self._await_end(command)
        for name in remaining:
            sim.boot(name)
        sim.run(RETURN_S)
        inviter = next((name for name in remaining if sim.is_current(name)), self._survivor)
        self._repeat_command(last, sim.join, last, inviter)
        self._old_machines = [name for name in remaining if name != inviter]  # it may have lost a takeover

    def _strike_new_addresses(self) -> None:
        sim = self.sim
        name = self._survivor
        for machine in self.nodes.values():
            sim.power_off(machine.name, "shutdown")
            machine.address = machine.address.replace("10.0.", "10.1.")
        self._inject(f"all machines have new addresses, and {name} boots", sim.boot, name)
        self._recover(name)

    # ---------------------------------------------------------------------------------------------------- operator

    def _can_remove(self, name: str) -> bool:
        try:
            check_node_can_leave(self.sim.store.read(), name)
        except RefusedError:
            return False
        return True

    def _recover(self, name: str) -> None:
        self._old_machines = self._list_others(name)
        self._repeat_command(name, self._confirm, partial(self.sim.recover, name))
        self._expect(self._is_serving, f"{name} does not serve after `hacore cluster recover`")
        # The takeover records the new store only now, so a power loss after that call may still follow.
        awaits_power_loss = self.crash and self.crash.effect == "power" and not self._is_excused
        if awaits_power_loss and self._wait_for(lambda: self._is_excused, RETURN_S):
            self._expect_service()
        self._check_operation()

    def _confirm(self, run_command: RunCommand) -> OperatorCommand:
        for name in self._old_machines:
            self.sim.power_off(name)
        return run_command()

    def _repeat_command(self, name: str, run_command: Callable[[*Args], OperatorCommand], *args: *Args) -> None:
        """Run a command until it succeeds, as its help advises after an interruption."""
        for _ in range(MAX_ATTEMPTS):
            self._wait_for(lambda: self.nodes[name].powered)
            command = self._await_end(run_command(*args))
            if command.has_succeeded or command.process.alive:
                break
            # A peer that has returned may have newer data. To switch it off during the rejoin is a documented limit.
            if command.error and self.sim.is_pair:
                self.sim.run(JOIN_S)
        if not command.has_succeeded:
            self.operation.fail(AVAILABILITY, f"the command on {name} does not succeed: {command.error}")

    def _await_end(self, command: OperatorCommand) -> OperatorCommand:
        self._wait_for(lambda: not command.process.alive)
        return command

    def _repair(self) -> None:
        for name, machine in self.nodes.items():
            if not self.sim.are_devices_cut:
                self.sim.heal(name)
            machine.unreachable_peers.clear()
            machine.hanging.clear()
            machine.has_device = True
            machine.is_full = False

    def _bring_back(self) -> None:
        """End the faults, and boot the other machines."""
        sim = self.sim
        self._repair()
        self._return_old_machines()
        for name in self.nodes:
            sim.boot(name)
        inviter = next(name for name in self.nodes if name not in self._old_machines)
        for name in self._old_machines:
            if not sim.is_current(name):
                self._wait_for(partial(sim.is_current, inviter))
                sim.boot(name)  # a late takeover may have switched it off again
                self._repeat_command(name, sim.join, name, inviter)
        self._await_convergence()

    def _return_old_machines(self) -> None:
        sim = self.sim
        names = [name for name in self._list_returning() if name in self._old_machines]
        if self.kind == "lost_all":  # as the guide demands
            for name in sorted({*self._old_machines} - {*names}):
                sim.replace_machine(name)
        for name in names:
            if self._flip_coin():
                self._inject(f"{name} is cut off", sim.cut, name)
                sim.are_devices_cut = self._is_harsh
            self._inject(f"the power of {name} returns", sim.boot, name)
        if names:
            sim.run(RETURN_S)
            sim.are_devices_cut = False
            for name in names:
                sim.heal(name)
            sim.run(RETURN_S / 2)

    # ------------------------------------------------------------------------------------------------ expectations

    def _wait_for(self, condition: Callable[[], bool], timeout_s: float = PATIENCE_S) -> bool:
        end_s = self.sim.now + timeout_s
        while not condition() and self.sim.now < end_s:
            self.sim.run(POLL_INTERVAL_S)
        return condition()

    def _expect(self, condition: Callable[[], bool], problem: str) -> None:
        if not self._wait_for(condition):
            self.operation.fail(AVAILABILITY, problem)

    def _is_serving(self) -> bool:
        """Whether all services run, on machines that work, and no step is paused."""
        operator = self.operation
        machines = [self.nodes[name] for sid in self.services for name in operator.find_nodes(sid)]
        can_work = all(self.sim.can_reach_store(it) and it.has_working_disk for it in machines)
        is_paused = any(process.paused for it in self.nodes.values() for process in it.processes.values())
        return operator.is_running(*self.services) and can_work and not is_paused

    def _expect_service(self) -> None:
        """Check that a machine serves without an operator, unless it has lost its power, too."""
        sim = self.sim
        self._wait_for(lambda: self._is_serving() or self._is_excused)
        # Exemption "Second power loss"
        if self._is_excused and not self._wait_for(self._is_serving, 2 * RETURN_S):
            name = next((name for name, it in self.nodes.items() if it.is_on and it.has_working_disk), self._survivor)
            sim.boot(name)
            self._survivor = name
            self._others = self._list_others(name)
            self._recover(name)
        elif not self._is_serving():
            is_dark = self._list_off() == [*self.nodes]
            sim.checker.fail(AVAILABILITY, "both machines are off" if is_dark else "no machine serves")

    def _check_operation(self) -> None:
        """Let the faults rest, and check Calm meanwhile. Then check Truth and Availability without any lag."""
        if not self.checks_operation:
            return
        self.operation.disturbances.begin(0.0)
        self.sim.run(RETURN_S)
        self.operation.disturbances.end()
        self.operation.check_availability()

    def _await_convergence(self) -> None:
        def has_converged() -> bool:
            for name in self._list_off():
                self.sim.boot(name)
            return self._is_serving() and not self.injector.find_problem()

        if not self._wait_for(has_converged):
            problem = self.injector.find_problem() or "a service is missing"
            raise ConvergenceError(f"{problem}, long after the last fault (seed {self.sim.seed})")


def _is_changing(request: Request[Any]) -> bool:
    if isinstance(request, CallStore):
        return isinstance(request.call, Transact)
    is_routine = isinstance(request, WriteFile) and request.path in {WORKED_FILE, PROBE_FILE}
    return isinstance(request, CHANGING_REQUESTS) and not is_routine

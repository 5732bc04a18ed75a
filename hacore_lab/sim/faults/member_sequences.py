"""Random sequences of faults and operators' commands on the machines that hold the store, with the default timing.

The steps follow each other after random times, so they overlap with takeovers, departures, rejoins and commands. Each
confirmation is true until the command has recorded its decision. Besides the simulator's safety properties:

- the machines never switch each other off (Calm);
- whenever the faults rest, and a machine could serve, all services come to run (Availability);
- after the last fault, all machines converge. An operator is needed only for a machine that was given up, or was
  without its vote when its pair ended.

The operator keeps to docs/reference/assumptions.md in one respect: in a larger cluster, no majority of old machines
boots.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import partial
from math import inf
from random import Random
from typing import Any

from hacore.core.documents.document_keys import PAIR_KEY
from hacore.core.documents.generation import GENERATION_FILE, OUTDATED_FILE
from hacore.core.documents.node_list import PAIR_SIZE
from hacore.core.documents.settings_document import SHUTDOWN_POLICIES
from hacore.core.documents.shape import etcd_urls_of
from hacore.core.membership.etcd_member import CURRENT_FILE, DECISION_FILE
from hacore.core.protocol.job_requests import Facility
from hacore.core.protocol.properties import AVAILABILITY
from hacore_lab.sim.faults.member_faults import (
    CRASH_EFFECTS,
    FIRMWARE_S,
    OUTAGE_S,
    RETURN_S,
    Crash,
    MemberFaultRun,
    RunCommand,
)
from hacore_lab.sim.faults.workload import draw_defaults
from hacore_lab.sim.members.fake_systemd import SimMachine
from hacore_lab.sim.members.machine_simulator import OperatorCommand

STEPS = 24
GAPS_S = (1.0, 10.0, 20.0, 20.0, 50.0)
"""Each step draws the limit for the time until the next one. Half of them end earlier, after some changing calls."""
MAX_CRASH_CALLS = 12
STEP_WEIGHTS = {
    "power_loss": 3,
    "power_blip": 2,
    "boot": 5,
    "reboot": 3,
    "shutdown": 1,
    "cut": 2,
    "switch_outage": 1,
    "device": 1,
    "disk": 1,
    "repair": 3,
    "kill": 1,
    "crash": 2,
    "rest": 2,
    "recover": 3,
    "join": 1,
    "restore": 0.3,
    "shape": 6,
}
STEP_KIND_PROBABILITY = 0.7
"""Each run leaves some kinds out, so that the others meet more often."""
SHAPE_MACHINES = 3
"""With this many machines, the last one comes and goes, as a node or as a witness."""


class MemberSequenceRun(MemberFaultRun):
    """Two nodes are a pair. Three also change their shape."""

    step_kinds: Collection[str] = ()
    """The kinds of steps to take; by default the seed draws some."""

    def __init__(self, seed: int, services: Mapping[str, str], nodes: int = PAIR_SIZE, **options: Any) -> None:
        super().__init__(seed, services, "sequence", nodes, **options)
        self.crash = None
        self._unfinished: dict[str, tuple[OperatorCommand, RunCommand]] = {}
        """By machine: its last command, and how to repeat that."""
        self._given_up: set[str] = set()
        """The machines that were confirmed to be off, and have not rejoined."""

    def _run_phases(self, *, converge: bool) -> None:
        sim = self.sim
        rng = self._rng
        sim.before_request = self._count_call
        sim.require_devices()
        settings = draw_defaults(sim.seed) | {"shutdown_policy": rng.choice([*SHUTDOWN_POLICIES])}
        sim.start_cluster(self.services, timing=sim.timing.settings(), **settings)
        self._await_convergence()
        sim.run(3.0)
        kinds = self.step_kinds or [kind for kind in STEP_WEIGHTS if rng.random() < STEP_KIND_PROBABILITY]
        weights = {kind: STEP_WEIGHTS[kind] for kind in kinds}
        if len(self.nodes) != SHAPE_MACHINES:
            weights.pop("shape", None)
        for number in range(STEPS):
            self._take_step(f"step {number}", weights)
        if converge:
            self._finish()

    def _take_step(self, step: str, weights: Mapping[str, float]) -> None:
        rng = self._rng = Random(f"{self.sim.seed} {step}")
        running = [name for name, machine in self.nodes.items() if machine.is_on]
        [kind] = rng.choices([*weights], [*weights.values()]) if running else ["boot"]
        name = rng.choice(running or sorted(self.nodes))
        self.injector.inject(step, rng, getattr(self, f"_step_{kind}"), name)
        if any(fault.name == step and fault.text for fault in self.injector.faults):
            calls = self.calls + rng.choice((rng.randint(1, MAX_CRASH_CALLS), inf))
            self.sim.run(rng.uniform(0, rng.choice(GAPS_S)), lambda: self.calls >= calls)
            self._forget_rejoined()

    def _list_returning(self) -> list[str]:
        return [name for name in self.nodes if self.sim.is_pair and not self._is_confirmation_due()]

    # ------------------------------------------------------------------------------------------------------ faults

    def _step_power_loss(self, name: str) -> str:
        self.sim.power_off(name)
        return f"{name} loses its power"

    def _step_power_blip(self, name: str) -> str:
        self._cycle_power(name)
        return f"{name} loses its power for a moment"

    def _step_boot(self, _: str) -> str:
        off = list(filter(self._may_boot, self._list_off()))
        if not off:
            return ""
        self.sim.boot(name := self._rng.choice(off))
        return f"{name} boots"

    def _step_reboot(self, name: str) -> str:
        self.sim.boot_s = self._rng.choice((self.sim.boot_s, self._rng.uniform(*FIRMWARE_S) / 3))
        self.sim.shut_down(name, "reboot")
        return f"{name} reboots, for {self.sim.boot_s:.0f} s"

    def _step_shutdown(self, name: str) -> str:
        self.sim.shut_down(name, "shutdown")
        return f"{name} shuts down"

    def _step_cut(self, name: str) -> str:
        if self._flip_coin():
            self.sim.cut(name)
            return f"{name} loses its link"
        other = self._rng.choice(self._list_others(name))
        self.nodes[name].unreachable_peers.add(other)
        return f"the link between {name} and {other} is cut"

    def _step_switch_outage(self, _: str) -> str:
        if self.sim.are_devices_cut:
            return ""
        self.sim.cut_switch(duration_s := self._rng.uniform(*OUTAGE_S))
        return f"the only switch is down for {duration_s:.0f} s"

    def _step_device(self, name: str) -> str:
        self.nodes[name].has_device = False
        return f"the fence device of {name} fails"

    def _step_disk(self, name: str) -> str:
        machine = self.nodes[name]
        if self._flip_coin():
            machine.hanging.add(Facility.STATE_DISK)
            return f"the disk of {name} stalls"
        machine.is_full = True
        self._end_etcd(machine)
        return f"the disk of {name} is full"

    def _end_etcd(self, machine: SimMachine) -> None:
        if machine.etcd_job:
            machine.stop_etcd(self.sim.now)
            self.sim.start_unit(machine, "etcd")

    def _step_kill(self, name: str) -> str:
        machine = self.nodes[name]
        kind = self._rng.choice(["etcd", *machine.processes, *machine.daemons.keys() & {"crm"}])
        if kind == "etcd":
            self._end_etcd(machine)
        else:
            self.sim.kill((machine.processes | machine.daemons)[kind])
        return f"{name}/{kind} is killed"

    def _step_crash(self, _: str) -> str:
        self.crash = Crash(self.calls + self._rng.randint(1, MAX_CRASH_CALLS), self._rng.choice(CRASH_EFFECTS))
        return f"a crash is due in {self.crash.calls - self.calls} calls"

    def _step_repair(self, _: str) -> str:
        self._repair()
        return "all links, devices and disks are repaired"

    def _step_rest(self, _: str) -> str:
        self.sim.run(RETURN_S / 3)
        # Exemption "No machine could serve"
        if not self._wait_for(lambda: self._is_serving() or not self._could_serve()):
            self.operation.fail(AVAILABILITY, "a machine could serve, but a service does not run")
        if self.checks_operation and self._is_serving():
            self.operation.check_availability()
        return "the faults rest"

    def _could_serve(self) -> bool:
        """Whether hacore promises to serve: with all voters, or with a current machine of a pair and a device."""
        sim = self.sim
        voters = [self.nodes[name] for name in etcd_urls_of(self.operation.snapshot)]
        is_frozen = "freeze" in map(self.operation.service_state, self.services)
        # After a restore, the services of a node wait until it has joined.
        if self._unfinished or sim.are_devices_cut or is_frozen or len({it.authority for it in voters}) > 1:
            return False
        working = [it for it in voters if it.powered and it.has_working_disk and not it.cut_off]
        if working == voters and not any(it.unreachable_peers for it in working):
            return sim.is_pair or not self._given_up
        can_take_over = (it.peer_history.has_been_on() and CURRENT_FILE in it.disk for it in working)
        return sim.store[PAIR_KEY].value is True and any(can_take_over) and all(it.has_device for it in voters)

    # ---------------------------------------------------------------------------------------------------- operator

    def _type_command(self, name: str, run_command: RunCommand) -> None:
        self._unfinished[name] = run_command(), run_command

    def _is_typing(self) -> bool:
        return any(command.process.alive for command, _ in self._unfinished.values())

    def _can_type(self, name: str) -> bool:
        machine = self.nodes[name]
        return machine.powered and machine.has_working_disk and not (self._is_typing() or machine.shutdown_kind)

    def _give_up_others(self, name: str, run_command: RunCommand) -> OperatorCommand:
        """Switch the other machines off, and run a command that takes a confirmation of that."""
        self._old_machines = self._list_others(name)
        self._given_up.update(self._old_machines)
        self._unfinished.clear()
        self.sim.accepts_old_stores = self.sim.is_pair
        return self._confirm(run_command)

    def _is_confirmation_due(self) -> bool:
        """Whether a command runs that has not recorded its decision yet, or may not have."""
        return bool(self._given_up) and any(
            "command" in it.processes and it.is_confirmed and DECISION_FILE not in it.disk and not it.is_alone
            for it in self.nodes.values()
        )

    def _may_boot(self, name: str) -> bool:
        """Whether the machine cannot complete a majority of old members, which no guard could stop."""
        machine = self.nodes[name]
        if self._is_confirmation_due():
            return False
        if name not in self._given_up or not (data := machine.data):
            return True
        if self.sim.is_pair and machine.authority == max(it.authority for it in self.nodes.values()):
            return True
        old = (self.nodes[other] for other in self._given_up)
        voting = [it for it in old if (it.is_on or it is machine) and OUTDATED_FILE not in it.disk]
        is_forced = DECISION_FILE in machine.disk
        return not is_forced and 2 * len(voting) <= len(data.state.list_voters())

    def _forget_rejoined(self) -> None:
        self._unfinished = {name: it for name, it in self._unfinished.items() if not it[0].has_succeeded}
        if not any(DECISION_FILE in it.disk or "command" in it.processes for it in self.nodes.values()):
            self._given_up = {name for name in self._given_up if not self._has_rejoined(name)}
            self.sim.accepts_old_stores &= bool(self._given_up)

    def _has_rejoined(self, name: str) -> bool:
        return self.sim.is_current(name) and not (self.nodes[name].is_alone and self.sim.is_pair)

    def _step_recover(self, name: str) -> str:
        machine = self.nodes[name]
        can_vote = machine.data and machine.data.is_voter and name in self.operation.node_names
        if not (self._can_type(name) and can_vote) or machine.authority != self._find_inviter().authority:
            return ""
        self._type_command(name, partial(self._give_up_others, name, partial(self.sim.recover, name)))
        return f"the others are switched off, and {name} is recovered"

    def _step_restore(self, name: str) -> str:
        sim = self.sim
        if not self._can_type(name) or self._given_up or len(self.operation.node_names) < len(self.nodes):
            return ""
        restore = partial(self._give_up_others, name, partial(sim.restore, name, sim.save_backup()))
        sim.replace_machine(name)
        self._repeat_command(name, restore)
        self._wait_for(lambda: bool(self.nodes[name].daemons))
        return f"the others are switched off, and a backup is restored on an empty {name}"

    def _find_inviter(self) -> SimMachine:
        """Return a machine with the newest generation, if possible one that serves it."""

        def rank(it: SimMachine) -> tuple[int, int, bool, bool]:
            generation = 0 if OUTDATED_FILE in it.disk else int(it.disk.read(GENERATION_FILE) or 0)
            return it.authority, generation, self.sim.is_current(it.name), bool(it.find_own_serving())

        return max(self.nodes.values(), key=rank)

    def _join(self, name: str, is_witness: bool = False) -> OperatorCommand:
        return self.sim.join(name, self._find_inviter().name, is_witness=is_witness)

    def _step_join(self, name: str) -> str:
        """Join a machine that was given up, if one runs. For the others, the command changes nothing."""
        name = next((other for other in sorted(self._given_up) if self.nodes[other].powered), name)
        inviter = self._find_inviter()
        machine = self.nodes[name]
        can_join = self.sim.is_current(inviter.name) and inviter.authority == machine.authority
        if not (self._can_type(name) and can_join and name in self.operation.node_names) or inviter is machine:
            return ""
        self._type_command(name, partial(self._join, name))
        return f"{name} joins again"

    def _step_shape(self, _: str) -> str:
        sim = self.sim
        [*others, last] = sorted(self.nodes)
        if self._given_up:
            return ""
        if last in etcd_urls_of(self.operation.snapshot) and self._rng.random() < 3 / 4:
            name = self._rng.choice(others)
            sim.shut_down(last, "shutdown")
            self._wait_for(lambda: not self.nodes[last].powered and self._is_serving(), 2 * RETURN_S)
            if not self._can_type(name):
                return f"{last} shuts down"
            self._unfinished.clear()
            self._type_command(name, partial(sim.remove_member, name, last))
            return f"{last} shuts down, and is removed"
        sim.boot(last)
        is_witness = last not in self.operation.node_names and self._flip_coin()
        if not self._can_type(last):
            return f"{last} boots"
        self._unfinished.clear()
        self._type_command(last, partial(self._join, last, is_witness))
        return f"{last} joins as a witness" if is_witness else f"{last} joins as a node"

    # ----------------------------------------------------------------------------------------------------- the end

    def _finish(self) -> None:
        """End the faults, repeat the commands that have not succeeded, and bring all machines back."""
        sim = self.sim
        self.crash = None
        sim.log("", "---- no more faults ----")
        self._wait_for(lambda: not any(node.shutdown_kind and node.powered for node in self.nodes.values()))
        self._wait_for(lambda: not sim.are_devices_cut)
        self._repair()
        self._wait_for(lambda: not self._is_typing())
        self._forget_rejoined()
        self._boot_all()
        for name, (_, run_command) in list(self._unfinished.items()):
            sim.run(RETURN_S)
            sim.boot(name)
            if not self._await_end(run_command()).has_succeeded:
                sim.start_unit(self.nodes[name], "hacore")
        self._unfinished.clear()
        self._boot_all()
        self._rejoin_given_up()
        self._await_convergence()
        self._check_operation()

    def _boot_all(self) -> None:
        for name in filter(self._may_boot, self._list_off()):
            self.sim.boot(name)

    def _rejoin_given_up(self) -> None:
        """Join the machines that cannot rejoin by themselves. One that must not boot is emptied first."""
        sim = self.sim
        if sim.is_pair and len({server.authority for server in self.nodes.values()}) == 1:
            return
        self._expect(lambda: bool(self._find_inviter().find_own_serving()), "no member has a quorum")
        sim.run(RETURN_S)
        self._forget_rejoined()
        voters = etcd_urls_of(self.operation.snapshot)
        self._given_up.discard(self._find_inviter().name)
        for name in sorted(self._given_up):
            machine = self.nodes[name]
            if not machine.is_on or machine.authority != self._find_inviter().authority:
                sim.replace_machine(name)
        for name in sorted(voters):
            needs_operator = name in self._given_up or not sim.store[PAIR_KEY].value
            if needs_operator and not sim.is_current(name):
                is_witness = name not in self.operation.node_names
                sim.boot(name)
                self._repeat_command(name, self._join, name, is_witness)

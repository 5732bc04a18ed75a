"""The faults and operator commands that can be injected into a simulated cluster, with random targets and durations."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, TypeAlias

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RULES, SETTINGS
from hacore.core.documents.hold_names import ContainerName, MountName
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.node_reports import Lack
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import CheckOfNode, NodeCheck
from hacore.core.documents.settings_document import SHUTDOWN_POLICIES
from hacore.core.protocol.job_requests import Facility
from hacore.core.protocol.reasons import Cause, Reason
from hacore_lab.sim.cluster_state import list_parts, name_part
from hacore_lab.sim.faults.real_state import RealState
from hacore_lab.sim.mirror import Mirror
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.part_faults import ANY, SYMPTOMS, Operation, PartFaults, Symptom
from hacore_lab.sim.simulator import Simulator

Action: TypeAlias = Callable[[], str]
"""Injects a fault, and returns its description; "" if it was not applicable."""

DAEMON_KINDS = ("crm", "lrm", "mux")
COIN_FLIP = 0.5
LASTING_PROBABILITY = 0.15
"""The probability that a fault of a part lasts until the repair. The others end within a minute."""
MIN_STORE_MEMBERS = 3
"""Fewer nodes need a witness for their store, or are a pair."""
MIRRORED_SID = "disk:db"
MIRROR_NAME = "mirror:r0"
DISARM_COMMANDS = ("disarm-ha freeze", "disarm-ha ignore", "arm-ha", "arm-ha")
EXTRA_SIDS = ("ct:8", "unit:9.timer")
QUICK_CHECK = {"tcp": "localhost:80", "interval_s": 1, "timeout_s": 1, "retries": 2, "start_period_s": 2}


def _can_hold(sid: str) -> bool:
    """Whether a fault may give the service a container. Others move live, or by hand without a command's checks."""
    return sid.startswith(("ct:", "group:")) and sid not in EXTRA_SIDS


def misspell(sid: str) -> str:
    """Return a hold of the service that never exists."""
    return str(ContainerName(f"typo-{sid.partition(':')[2]}"))


class FaultActions(RealState):
    """Injects faults. ``actions`` has one for each kind."""

    writer_pause_s = 0.0
    """The next CRM that is about to write is paused for this time; 0: none is."""
    has_lasting_faults = False
    """Whether a fault was injected that only :meth:`end_lasting_faults` ends."""

    def __init__(self, sim: Simulator) -> None:
        super().__init__(sim)
        self.rng = Random(f"{sim.seed}")
        self._left_running: set[str] = set()
        """Services that were removed from the configuration while running, and were not yet stopped manually."""
        self.actions = self._make_default_actions()
        self.default_kinds = list(self.actions)
        """The kinds that occur unless others are selected. They do not violate the protocol's assumptions."""
        self.actions |= {
            "copy": self._start_copy,
            "lock": self._lock_service,
            "upgrade": self._upgrade_package,
            "hung": self._stop_answering,
            "node_check": self._fail_node_check,
            "replica_link": self._cut_replica_link,
            "replica_disk": self._fail_replica_disk,
            "replica_primary": self._lose_primary,
            "cluster_shutdown": self._shut_down_cluster,
            "dead": partial(self._disable_node, self._destroy_node),
            "isolated": partial(self._disable_node, self._isolate_node),
            "no_watchdog": partial(self._disable_node, self._remove_watchdog),
            "no_lrm": partial(self._disable_node, self._break_lrm),
            "hanging_disk": partial(self._disable_node, self._hang_disk),
            "hanging_job": partial(self._disable_node, self._hang_jobs),
            "unstoppable": self._block_stops_for_good,
            "unrelated_mount": self._mount_during_start,
            "leak": self._leak_container,
            "dead_container": self._crash_container,
            "container_copy": self._copy_container,
            "silent_engine": self._silence_engine,
            "wrong_hold": self._declare_wrong_hold,
            "stalled_move": self._stall_move,
            "cancel_move": lambda: self._give_command(f"cancel-move {self._pick_sid()}"),
            "missing_image": lambda: self.remove_image(self._pick_node(), self._pick_sid()),
            "bad_monitor": partial(self._break_part, "monitor"),
            "bad_start": partial(self._break_part, "start"),
            "bad_stop": partial(self._break_part, "stop"),
            "crash_loop": self._loop_part,
        }
        self._disabled_nodes: set[str] = set()

    def _make_default_actions(self) -> dict[str, Action]:
        services = self.services
        return {
            "pause": lambda: self._pause_process(self._pick_process()),
            "pause_node": self._pause_node,
            "pause_writer": self._pause_writer,
            "kill": lambda: self._kill_process(self._pick_process()),
            "cut": partial(self._disturb_node, "cut_off", "is cut off"),
            "lost_answers": partial(self._disturb_node, "loses_answers", "receives no answers from the store"),
            "cut_all": partial(self._disturb_all_nodes, "cut_off", "all nodes are cut off"),
            "partition": self._cut_off_peers,
            "no_store": partial(self._disturb_node, "store_fails", "reaches its peers, but not the store,"),
            "outage": self._hang_store,
            "quota": partial(self._disturb_all_nodes, "store_is_full", "the store refuses every write"),
            "refusal": partial(self._disturb_all_nodes, "store_refuses", "the store refuses every call"),
            "power": lambda: self._switch_off(self._pick_node(), self.rng.uniform(0.5, 20)),
            "shutdown": self._shut_down_node,
            "update": self._restart_for_update,
            "failing": partial(self._disturb_service, (services.failing, "cannot be started")),
            "stuck": partial(
                self._disturb_service,
                (services.stuck, "can neither be stopped nor moved"),
                (services.hidden, "seems not to run, and cannot be stopped"),
            ),
            "hanging": partial(self._disturb_service, (services.hanging, "hangs when it is started, stopped or moved")),
            "crash": self._crash_service,
            "migrate": lambda: self._move_service("migrate"),
            "relocate": partial(self._move_service, "relocate"),
            "stop": lambda: self._give_command(f"stop {self._pick_sid()} 5"),
            "request": self._request_state,
            "maintenance": self._toggle_maintenance,
            "disarm": lambda: self._give_command(self.rng.choice(DISARM_COMMANDS)),
            "policy": self._change_settings,
            "configure": self._configure,
            "shared_storage": partial(self._require_reset, services.on_shared_storage, "uses shared storage"),
            "uncontained": partial(self._require_reset, services.uncontained, "survives a kill unnoticed"),
        }

    def end_lasting_faults(self) -> None:
        """Repair the hardware."""
        services = self.services
        for name, node in self.nodes.items():
            node.side_effects.upcoming.clear()
            if name in self._disabled_nodes:
                node.is_defective = False
                node.has_watchdog = True
                node.repair()
        for sid, resource in self.resources.items():
            if misspell(sid) in resource.holds:
                resource.holds.remove(misspell(sid))
                self.configure(sid, resource)
        for sid in [*services.leaking]:
            self.sim.end_leak(sid)
        services.lacks.clear()
        for faults in (self._disabled_nodes, services.never_healthy, services.stalling, services.missing_images):
            faults.clear()
        services.faults = PartFaults()
        self.has_lasting_faults = False
        self.sim.ends_slow_shutdowns = True

    def break_operation(self, key: tuple[str, str, str, Operation], symptom: Symptom) -> str:
        """Add an entry to :attr:`PartFaults.operations`."""
        node, sid, part, operation = key
        self.services.faults.operations[key] = symptom
        return f"each {operation} of {name_part(sid, part)} {symptom.replace('_', ' ')} on {node}"

    def crash(self, sid: str, part: str, node: str = ANY) -> str:
        """Let a service, or a part of a group, exit by itself."""
        for name in self.find_nodes(sid):
            if node in {name, ANY}:
                self.services.crash(name, sid, part)
        return f"{part} crashes" if part == sid else f"{part} of {sid} crashes"

    def begin_crash_loop(self, node: str, sid: str, part: str) -> str:
        """Let a part crash now, and soon after each start."""
        uptime_s = self.services.faults.crash_loops[node, sid, part] = self.rng.uniform(0.5, 8)
        self.crash(sid, part, node)
        return f"{name_part(sid, part)} crashes {uptime_s:.2f} s after each start on {node}"

    def _pick_part(self) -> tuple[str, str, str]:
        """Return a service's node or all nodes, the service, and one of its parts."""
        sid = self._pick_sid()
        nodes = self.find_nodes(sid) or [self._pick_node()]
        return self.rng.choice([nodes[0], ANY]), sid, self.rng.choice(list_parts(sid))

    def _break_part(self, operation: Operation) -> str:
        key = (*self._pick_part(), operation)
        text = self.break_operation(key, self.rng.choice(SYMPTOMS))
        return self._end_later(text, self.services.faults.operations, key)

    def _loop_part(self) -> str:
        key = self._pick_part()
        return self._end_later(self.begin_crash_loop(*key), self.services.faults.crash_loops, key)

    def _end_later(self, text: str, faults: dict[Any, Any], key: object) -> str:
        """Schedule the end of a fault, or let it last. Returns its description with the duration."""
        self.has_lasting_faults = True  # the others, too, may outlast the phase
        if self.rng.random() < LASTING_PROBABILITY:
            return f"{text}, for good"
        self.sim.schedule(duration_s := self.rng.uniform(1, 30), faults.pop, key, None)
        return f"{text}, for {duration_s:.2f} s"

    def _mount_during_start(self) -> str:
        name = self._pick_node()
        mount = str(MountName(f"/mnt/{self.sim.next_number()}"))
        self.nodes[name].side_effects.upcoming.append(mount)
        self.has_lasting_faults = True
        text = f"the unrelated {mount} appears during the next start on {name}"
        resource = self.resources.get(sid := self._pick_sid())
        if resource is None or self._flip_coin():
            return text
        resource.dismissed = [*resource.dismissed, mount]
        self.configure(sid, resource)
        return f"{text}; it is dismissed for {sid}"

    def _leak_container(self) -> str:
        """Let the starts of a service create a container that nothing ends. Every second one is declared."""
        sid = self._pick_sid()
        container = str(ContainerName(str(self.sim.next_number())))
        if not _can_hold(sid) or sid in self.services.leaking:
            return ""
        self.has_lasting_faults = True
        if self._flip_coin() and sid not in self.services.containers:
            self.services.leaking[sid] = container
            return f"each start of {sid} leaves {container}"
        container = self.give_container(sid)
        reports = (lrm_of(self.snapshot, node).get_report(sid).holds for node in self.find_nodes(sid))
        if not any(container in report.states for report in reports):  # a stop under way would lack the declaration
            return f"{sid} has declared {container}"
        self.services.leaking[sid] = container
        return f"each start of {sid} leaves {container}, which it has declared"

    def give_container(self, sid: str) -> str:
        """Return the declared container of a service. A service that has none gets one, as if it had always had it."""
        if sid not in self.services.containers:
            container = self.services.containers[sid] = str(ContainerName(str(self.sim.next_number())))
            for name in self.find_nodes(sid):
                if list_parts(sid)[-1] in self.services.running_parts(name, sid):
                    self.nodes[name].side_effects.present[container] = sid
            self._declare(sid, container)
        return self.services.containers[sid]

    def _declare(self, sid: str, hold: str) -> None:
        resource = self.resources[sid]
        resource.holds = sorted({*resource.holds, hold})
        self.configure(sid, resource)

    def _crash_container(self) -> str:
        sid = self._pick_sid()
        return self.crash_container(sid) if _can_hold(sid) else ""

    def crash_container(self, sid: str) -> str:
        """Let the container of a service end, while its processes keep running."""
        container = self.give_container(sid)
        for name in self.find_nodes(sid):
            effects = self.nodes[name].side_effects
            if effects.present.pop(container, None):
                effects.crashed.add(container)
        return f"{container} of {sid} crashes"

    def _copy_container(self) -> str:
        node = self._draw_node()
        sid = self._pick_sid()
        if not (_can_hold(sid) and node.powered) or sid in node.running:
            return ""
        container = self.give_container(sid)
        node.side_effects.present.setdefault(container, "")
        return f"{container} of {sid} is started on {node.name} by hand"

    def _silence_engine(self) -> str:
        node = self._draw_node()
        duration_s = self.rng.uniform(1, 30)
        node.side_effects.is_engine_silent = True
        self.sim.schedule(duration_s, setattr, node.side_effects, "is_engine_silent", False)
        return f"the engine of {node.name} does not answer for {duration_s:.2f} s"

    def _declare_wrong_hold(self) -> str:
        sid = self._pick_sid()
        if not _can_hold(sid):
            return ""
        self._declare(sid, misspell(sid))
        self.has_lasting_faults = True
        return f"{sid} declares {misspell(sid)}, which does not exist"

    def _disable_node(self, inject: Callable[[str], str]) -> str:
        """Inject a lasting fault, unless it would hit the last healthy node."""
        name = self._pick_node()
        if self._disabled_nodes | {name} == self.nodes.keys():
            return ""
        self._disabled_nodes.add(name)
        self.has_lasting_faults = True
        return inject(name)

    def _destroy_node(self, name: str) -> str:
        self.nodes[name].is_defective = True
        self.sim.power_off(name)
        return f"{name} fails for good"

    def _isolate_node(self, name: str) -> str:
        self.sim.cut(name)
        return f"{name} is cut off for good"

    def _remove_watchdog(self, name: str) -> str:
        """Let the next attempt to open the watchdog fail, as after a boot with a kernel that lacks its module."""
        self.nodes[name].has_watchdog = False
        return f"the watchdog of {name} can no longer be opened"

    def _break_lrm(self, name: str) -> str:
        self.nodes[name].can_start_lrm = False
        return f"no new LRM starts on {name}"

    def _hang_disk(self, name: str) -> str:
        self.nodes[name].hanging.add(Facility.STATE_DISK)
        return f"the disk of {name} no longer answers"

    def _hang_jobs(self, name: str) -> str:
        sid = self._pick_sid()
        self.nodes[name].hanging.add(sid)
        return f"each job for {sid} hangs on {name}, until that node is reset"

    def _block_stops_for_good(self) -> str:
        sid = self._pick_sid()
        self.services.stuck.add(sid)
        self.has_lasting_faults = True
        self.sim.ends_slow_shutdowns = False
        return f"{sid} can no longer be stopped or moved"

    def _shut_down_cluster(self) -> str:
        self.has_lasting_faults = True
        return self._give_command(self.rng.choice(["shutdown-cluster", "resume-cluster"]))

    def _stall_move(self) -> str:
        sid = self._pick_sid()
        self.services.stalling.add(sid)
        command = self._give_command(f"migrate {sid} {self._pick_node()}")
        return f"{command}; its next live move makes no progress"

    def remove_image(self, name: str, sid: str) -> str:
        """Let the service's starts fail on a node, which reports that after a while."""
        missing = self.services.missing_images

        def report() -> None:
            if (name, sid) in missing:
                lack = Lack(
                    Reason(Cause.OTHER, "", "no image"), is_per_node=True, has_earlier_parts=sid.startswith("group:")
                )
                self.services.lacks[name, sid] = lack

        missing.add((name, sid))
        self.sim.schedule(self._draw_duration_s(), report)
        self.has_lasting_faults = True
        return f"{name} loses the image of {sid}"

    def _lock_service(self) -> str:
        sid = self._pick_sid()
        duration_s = self._draw_duration_s()
        self.services.with_local_data.add(sid)
        self.change_service(sid, "lock")
        self.sim.schedule(duration_s, self.change_service, sid, "unlock")
        return f"{sid} has local data, and is locked for {duration_s:.2f} s"

    def _upgrade_package(self) -> str:
        """Let a package's scripts stop a service, and perhaps start it again, wherever it belongs by then."""
        sid = self._pick_sid()
        duration_s = self.rng.uniform(1, 30)
        services = self.services
        names = self.find_nodes(sid)
        if not names or sid.startswith(("vm:", "guest:")) or (names[0], sid) in services.upgrades:
            return ""
        node = self.nodes[names[0]]
        part = list_parts(sid)[-1]
        restarts = self._flip_coin()

        def finish() -> None:
            services.upgrades.remove((node.name, sid))
            if restarts and sid in self.resources:
                services.start(node.name, sid, part)
            if sid in node.running:
                self.sim.checker.on_service_running(node, sid)

        services.upgrades.add((node.name, sid))
        services.stop(node.name, sid, part)
        self.sim.schedule_in_boot(node, duration_s, finish)
        return f"the package of {sid} is upgraded on {node.name} for {duration_s:.2f} s"

    def _pause_process(self, process: SimProcess | None) -> str:
        if not process:
            return ""
        duration_s = self._draw_pause_s()
        self.sim.pause(process, duration_s)
        return f"{process} is paused for {duration_s:.2f} s"

    def _kill_process(self, process: SimProcess | None) -> str:
        if not process:
            return ""
        self.sim.kill(process)
        return f"{process} is killed"

    def _draw_pause_s(self) -> float:
        return self.rng.choice([self.rng.uniform(0, limit_s) for limit_s in (1, 6, 20)])

    def _flip_coin(self) -> bool:
        return self.rng.random() < COIN_FLIP

    def _pick_node(self) -> str:
        return self.rng.choice(list(self.nodes))

    def _draw_node(self) -> Node:
        return self.nodes[self._pick_node()]

    def _pick_sid(self) -> str:
        return self.rng.choice([*self.resources, "vm:none"])

    def _pick_process(self) -> SimProcess | None:
        return self._draw_node().daemons.get(self.rng.choice(DAEMON_KINDS))

    def _pause_node(self) -> str:
        name = self._pick_node()
        duration_s = self._draw_pause_s()
        for process in list(self.nodes[name].daemons.values()):
            self.sim.pause(process, duration_s)
        return f"all daemons of {name} are paused for {duration_s:.2f} s"

    def _pause_writer(self) -> str:
        self.writer_pause_s = self._draw_pause_s()
        return f"the next CRM that is about to write or to fence is paused for {self.writer_pause_s:.2f} s"

    def _draw_duration_s(self) -> float:
        return self.rng.choice([1.0, 4.0, 15.0]) * self.rng.random()

    def _cut_off_peers(self) -> str:
        """Break the link between two nodes, in one direction or in both. Their links to the store still work."""
        name = self._pick_node()
        duration_s = self.rng.uniform(1, 20)
        if not (others := self.list_others(name)):
            return ""
        peer = self.rng.choice(others).name
        links = self.rng.sample([(name, peer), (peer, name)], self.rng.randint(1, 2))
        for source, target in links:
            unreachable = self.nodes[source].unreachable_peers
            unreachable.add(target)
            self.sim.schedule(duration_s, unreachable.discard, target)
        directions = " and ".join(f"from {source} to {target}" for source, target in links)
        return f"messages {directions} are lost for {duration_s:.2f} s"

    def _hang_store(self) -> str:
        """Let all calls time out. One node may need longer than the others to reach the store again."""
        late = self._draw_node()
        delay_s = self._draw_duration_s()
        duration_s = self._draw_duration_s()
        self._set_fault("store_fails", duration_s, *(node for node in self.nodes.values() if node is not late))
        self._set_fault("store_fails", duration_s + delay_s, late)
        return f"the store hangs for {duration_s:.2f} s, and {delay_s:.2f} s longer for {late.name}"

    def _disturb_node(self, flag: str, description: str) -> str:
        node = self._draw_node()
        duration = self._set_fault(flag, self._draw_duration_s(), node)
        return f"{node.name} {description} {duration}"

    def _disturb_all_nodes(self, flag: str, description: str) -> str:
        duration = self._set_fault(flag, self._draw_duration_s(), *self.nodes.values())
        return f"{description} {duration}"

    def _set_fault(self, flag: str, duration_s: float, *targets: object) -> str:
        """Set a flag of the targets for some time, and return the words for that time."""
        for target in targets:
            setattr(target, flag, True)
            self.sim.schedule(duration_s, setattr, target, flag, False)
        return f"for {duration_s:.2f} s"

    def _switch_off(self, name: str, off_s: float) -> str:
        self.sim.power_off(name)
        self.sim.schedule(off_s * 0.9, self._confirm_off, name)
        self.sim.schedule(off_s, self.sim.boot, name)
        return f"{name} loses its power for {off_s:.2f} s"

    def _boot_clone(self) -> str:
        name = self._pick_node()
        duration_s = self.rng.uniform(1, 60)
        self.sim.clones.boot_clone(self.nodes[name], duration_s)
        return f"a clone of {name} runs for {duration_s:.2f} s"

    def _confirm_off(self, name: str) -> None:
        if not self.nodes[name].powered:
            self.confirm_off(name)

    def _shut_down_node(self) -> str:
        name = self._pick_node()
        how = self.rng.choice(["shutdown", "reboot"])
        self.sim.shut_down(name, how)
        return f"{name}: {how}"

    def _restart_for_update(self) -> str:
        name = self._pick_node()
        kind = self.rng.choice(["lrm", "lrm", "crm"])
        self.sim.send_signal(self.nodes[name], kind, "restart")
        return f"a package update restarts {name}'s {kind}"

    def _disturb_service(self, *faults: tuple[set[str], str]) -> str:
        """Inject one of these faults: the set of the affected services, and a description."""
        sid = self._pick_sid()
        duration_s = self.rng.uniform(1, 20)
        affected, description = self.rng.choice(faults)
        affected.add(sid)
        self.sim.schedule(duration_s, affected.discard, sid)
        return f"{sid} {description} for {duration_s:.2f} s"

    def _require_reset(self, affected: set[str], description: str) -> str:
        """Put a service into ``affected``, so that its node needs a reset instead of a kill."""
        # A service does not change between its examination and its kill: the assumption "Pending writes".
        lrms = [node.daemons["lrm"] for node in self.nodes.values() if "lrm" in node.daemons]
        if any(lrm.machine.state == "lost.kill_answered" for lrm in lrms):
            return ""
        return self._disturb_service((affected, description))

    def _crash_service(self) -> str:
        """Let a running service, or a part of a group, exit by itself."""
        node = self._draw_node()
        if not node.running:
            return ""
        sid = self.rng.choice(sorted(node.running))
        part = self.rng.choice(self.services.running_parts(node.name, sid))
        return f"{self.crash(sid, part, node.name)} on {node.name}"

    def _stop_answering(self) -> str:
        """Let a running service, or a part of a group, hang until it is stopped. It gets a health check, too."""
        node = self._draw_node()
        if not (sids := sorted(node.running & self.resources.keys())):
            return ""
        sid = self.rng.choice(sids)
        part = self.rng.choice(self.services.running_parts(node.name, sid))
        resource = self.resources[sid]
        if part == sid:
            resource.health = QUICK_CHECK
        else:
            resource.member_health = {**resource.member_health, part.partition(":")[2]: QUICK_CHECK}
        self.configure(sid, resource)
        self.services.hung.add((node.name, name_part(sid, part)))
        return f"{name_part(sid, part)} stops answering on {node.name}"

    def _start_copy(self) -> str:
        """Start a second copy, at once or at the next boot. Proxmox prevents that for its guests."""
        node = self._draw_node()
        sid = self._pick_sid()
        if sid.startswith(("vm:", "guest:")) or sid in node.running:
            return ""
        at_boot = self._flip_coin()
        (node.autostart if at_boot else node.copies).add(sid)
        how = "at its next boot" if at_boot else "by hand"
        return f"a copy of {sid} is started on {node.name} {how}"

    def _fail_node_check(self) -> str:
        """Let all services need a check, and let it fail on some nodes."""
        rule = NodeCheck([*self.resources, "vm:none"], CheckOfNode("true", interval_s=1, timeout_s=3))
        if "gateway" not in (rules := self.sim.store.get(RULES)):
            self.sim.write(RULES, {**rules, "gateway": dump(rule)})
        names = self.rng.sample(sorted(self.nodes), self.rng.randint(1, len(self.nodes)))
        fault = self.rng.choice(["failed", "stopped", "hangs", "unknown"])
        duration_s = self.rng.uniform(1, 30)
        outcomes = {(name, "gateway"): fault for name in names}
        self.services.check_outcomes |= outcomes
        self.sim.schedule(duration_s, self.services.check_outcomes.update, dict.fromkeys(outcomes, "passed"))
        return f"a check on {', '.join(names)} has the fault '{fault}' for {duration_s:.2f} s"

    def _provide_mirror(self) -> Mirror | None:
        """Return the cluster's replicated device, if it has two nodes. The first call adds it, with a service."""
        mirrors = self.sim.mirrors
        if not mirrors and len(self.node_names) > 1:
            first, second = self.rng.sample(sorted(self.node_names), 2)
            self.sim.add_mirror(MIRROR_NAME, first, second)
            self.configure(MIRRORED_SID, Resource(first, config={"device": MIRROR_NAME}))
        return next(iter(mirrors.values()), None)

    def _cut_replica_link(self) -> str:
        if (mirror := self._provide_mirror()) is None:
            return ""
        duration = self._set_fault("is_cut", self._draw_duration_s(), mirror)
        return f"the link of {mirror.name} is down {duration}"

    def _fail_replica_disk(self) -> str:
        """Let a disk fail until it is replaced. Only a mirror that is in sync can survive that."""
        mirror = self._provide_mirror()
        if not (mirror and mirror.is_in_sync):
            return ""
        replica = self.rng.choice(list(mirror.replicas.values()))
        duration_s = self._draw_duration_s()
        replica.is_up_to_date = False
        replica.version = 0
        self._set_fault("has_failed_disk", duration_s, replica)
        return f"the disk of {mirror.name} on {replica.node.name} fails, and is replaced after {duration_s:.2f} s"

    def _lose_primary(self) -> str:
        """Take the link and the store from a primary, and then its power: it must not have written alone meanwhile."""
        mirror = self._provide_mirror()
        if not (mirror and mirror.is_in_sync):
            return ""
        if not (names := [name for name, replica in mirror.replicas.items() if replica.is_primary]):
            return ""
        flag = self.rng.choice(["store_fails", "store_is_full", "loses_answers"])
        mirror.is_cut = True
        duration_s = self._draw_duration_s()
        off_s = self.rng.uniform(0.5, 20)
        self._set_fault(flag, duration_s, *map(self.nodes.get, names))

        def switch_off() -> None:
            self._switch_off(names[0], off_s)
            mirror.is_cut = False

        self.sim.schedule(duration_s, switch_off)
        return f"{names[0]} has no link and the fault {flag} for {duration_s:.2f} s, then no power for {off_s:.2f} s"

    def _give_command(self, text: str) -> str:
        self.give_command(text)
        return f"an operator runs {text}"

    def _move_service(self, verb: str) -> str:
        return self._give_command(f"{verb} {self._pick_sid()} {self._pick_node()}")

    def _request_state(self) -> str:
        sid = self._pick_sid()
        state = self.rng.choice(["started", "started", "stopped", "disabled"])
        self.request(sid, state)
        return f"an operator requests {sid} {state}"

    def _toggle_maintenance(self) -> str:
        return self._give_command(f"{self.rng.choice(['enable', 'disable'])}-node-maintenance {self._pick_node()}")

    def _change_settings(self) -> str:
        policy = self.rng.choice(list(SHUTDOWN_POLICIES))
        rebalance = self._flip_coin()
        self.sim.write(
            SETTINGS, self.sim.store.get(SETTINGS) | {"shutdown_policy": policy, "rebalance_on_start": rebalance}
        )
        rebalancing = ", with rebalancing on start" if rebalance else ""
        return f"an operator sets the shutdown policy {policy}{rebalancing}"

    def _configure(self) -> str:
        """Add a service, which may already be running, or move or remove a stopped one."""
        sid = self._pick_extra_sid()
        node = self._pick_node()
        restarts = self.rng.randint(0, 2)
        rare = self._flip_coin()
        if node not in self.node_names or self.find_nodes(sid):
            return ""
        state = self.service_state(sid)
        if sid in self.resources:
            if state == "stopped":
                self.configure(sid, Resource(node, "stopped", max_restart=restarts) if rare else None)
                return f"an operator moves {sid} to {node} manually" if rare else f"an operator removes {sid}"
        elif not state and sid not in self._left_running:
            remark = ""
            if rare and self.nodes[node].powered:
                self.nodes[node].running.add(sid)
                remark = ", where it is already running"
            self.configure(sid, Resource(node, max_restart=restarts))
            return f"an operator adds {sid} on {node}{remark}"
        return ""

    def _pick_extra_sid(self) -> str:
        """Return a service that is added and removed during the run."""
        return self.rng.choice(EXTRA_SIDS)

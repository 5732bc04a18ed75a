"""The CRM's process on a real node: power fencing, and the answers to peers."""

from __future__ import annotations

from pathlib import Path

from hacore.core.daemons.crm import Crm
from hacore.core.documents.node_list import index_addresses, listeners_of
from hacore.core.documents.service_facts import collect_facts
from hacore.core.protocol.description_requests import DescribeServices
from hacore.core.protocol.power_requests import (
    CollectPowerOnOutcomes,
    CollectPowerOutcomes,
    CollectPowerReports,
    PowerOff,
    PowerOn,
    QueryPower,
)
from hacore.core.protocol.store_requests import CountVotes, Snapshot
from hacore.interlock.locks import Lock
from hacore.linux.clock import boot_id, now_s
from hacore.node.history.observer import DaemonObserver
from hacore.node.reports.vote_counter import VoteCounter
from hacore.node.runtime.daemon_host import DaemonHost, become_daemon
from hacore.node.runtime.fencing_workers import FencingWorkers
from hacore.node.runtime.generation_watch import GenerationWatch
from hacore.node.runtime.lease_messages import LeaseServer
from hacore.node.runtime.notify_process import NotifyProcess
from hacore.node.runtime.shape_keeper import ShapeKeeper
from hacore.node.runtime.timing_watch import TimingWatch
from hacore.services.registry import describe_service

GATHER_S = 1.0
"""For how long a CRM that is not needed as master lets changes of the documents accumulate."""


def run_crm(directory: Path, node: str, init_pid: int) -> None:
    """Run a node's CRM until it exits. It dies with ``init_pid``."""
    with become_daemon("crm", directory, node, init_pid) as timing:
        CrmHost(Crm(node, timing), directory, init_pid).run()


class CrmHost(DaemonHost[Crm]):
    """Runs a CRM on real devices. It exits after an unexpected exception, so that its lock can pass to another CRM."""

    def __init__(self, crm: Crm, directory: Path, init_pid: int) -> None:
        super().__init__(crm, directory, init_pid, DaemonObserver(crm.node, boot_id()))
        self.history.record_saved_entries()
        self.fencing = FencingWorkers(self.wake, self.home)
        self.peers = LeaseServer(
            crm.node,
            self.config,
            self.home,
            self.store,
            wake=self.wake,
            watchdog_s=crm.timing.watchdog_s,
            warn=self.warn,
        )
        self.generations = GenerationWatch(directory, crm.node, self.store, self.fencing.list_powered)
        self.peers.receive_notice = self.generations.receive_notice
        self.safety_tasks |= self.generations.safety_tasks
        self.timing_watch = TimingWatch(directory, crm.node, crm.timing, init_pid)
        self.shape = ShapeKeeper(directory)
        self.notify_process = NotifyProcess(directory, crm.node)
        self.votes = VoteCounter(
            lambda: self.config.store.count_votes(directory, index_addresses(listeners_of(crm.snapshot)))
        )
        self.handlers |= self.peers.handlers
        self.handlers |= {
            DescribeServices: lambda request: collect_facts(request.snapshot, describe_service),
            CountVotes: lambda _: self.votes.get_recent(),
            QueryPower: self.fencing.query_power,
            CollectPowerReports: self.fencing.collect_reports,
            PowerOff: self.fencing.power_off,
            CollectPowerOutcomes: self.fencing.collect_outcomes,
            PowerOn: self.fencing.power_on,
            CollectPowerOnOutcomes: self.fencing.collect_power_ons,
        }

    def observe_documents(self, snapshot: Snapshot) -> None:
        self.peers.observe(snapshot)
        self.fencing.monitor_devices(self.daemon.node, snapshot)
        self.generations.observe(snapshot)
        self.timing_watch.observe(snapshot)
        self.shape.observe(snapshot)

    def follow_round(self) -> None:
        self.notify_process.keep_running()
        master = Lock.from_document(self.daemon.lock).owner
        is_standby = master != self.daemon.node and master in self.daemon.watch.observations.online
        self.sleeper.gather_until_s = now_s() + GATHER_S if is_standby and not self.daemon.signals else 0.0

"""A CRM writes only as master, and fences a node only on evidence about the current revision of the node's lock.

The real CRM of n1 meets random faults. It exits after an exception, so ``kill_process`` stands for both. The histories
at the end need too many coincidences for a short search.
"""

from collections.abc import Sequence

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import initialize, rule

from hacore.core.daemons.crm import Crm
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, RESOURCES, SETTINGS, STATUS
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.resources import Resource
from hacore.core.documents.service_facts import collect_facts
from hacore.core.protocol.description_requests import DescribeServices
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.lease_requests import CollectLeaseRequests, LeaseMessage, SendAgreement
from hacore.core.protocol.power_requests import CollectPowerOutcomes, PowerOff, PowerOutcome
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import CountVotes
from hacore.services.registry import describe_service
from tests.unit.core.daemons.faulty_host import (
    ROUNDING_S,
    Fault,
    FaultyStoreHost,
    ProcessEndedError,
    fault_lists,
    run_random_histories,
)

TIMING = Timing()
NODES = ("n1", "n2", "n3")
SID, LOCK, MANAGER_LOCK = "proc:web", "lock/agent/n2", "lock/manager"
LEASES: dict[str, dict[str, JSON]] = {
    "listed": {"lifetime_s": TIMING.lock_ttl_s, "peers": list(NODES)},
    "unlisted": {"lifetime_s": TIMING.lock_ttl_s, "peers": ["n2", "n3"]},
    "with grace": {"lifetime_s": TIMING.lock_ttl_s, "peers": ["n2"], "grace_s": 8.0},
    "longer": {"lifetime_s": 2 * TIMING.lock_ttl_s},
}
"""The locks that n2 may write, by what they mean for n1."""
EVENTS = ("", "renew", "request_lease", "report_expiry", "confirm_power_off", "fail_power_off", "commit_delayed")
FAULTS = fault_lists(
    points=("Read", "PowerOff", "crm.master.write", "crm.master.take_agent_lock", "crm.master.take_powered_off_lock"),
    events=(*EVENTS, "renew", "replace_master", "kill_process"),
    pauses_s=(0.0, 0.25, 4.0),
    round_length=25,
)


class CrmMachine(FaultyStoreHost):
    """The node n2 has a service, a fence device and no heartbeats. The CRM of n3 is its peer, and a rival master."""

    def __init__(self) -> None:
        super().__init__()
        self.lease = LEASES["listed"]
        self.agreed_s: dict[str, float] = {}
        self.collected_s = 0.0
        self.ended_revisions: set[int] = set()
        """The revisions of n2's lock for which a device or a peer has reported the end of the service."""
        self.recoveries = 0
        self.put({MEMBERS: list(NODES), SETTINGS: {"fencing": {"n2": [[{"agent": "fence_test"}]]}}})
        self.put_lock(MANAGER_LOCK, "")
        self._start_crm()
        self.handlers |= {
            DescribeServices: lambda request: collect_facts(request.snapshot, describe_service),
            CountVotes: lambda _: None,
            PowerOff: lambda request: self.power_offs.append((request, self.store[LOCK].revision)),
            CollectPowerOutcomes: self._collect_power_outcomes,
            CollectLeaseRequests: self._collect_lease_requests,
            SendAgreement: self._agree,
        }

    def _start_crm(self) -> None:
        self.crm = Crm("n1", TIMING)
        self.power_offs: list[tuple[PowerOff, int]] = []
        """The unanswered requests, each with the true revision of the lock when the device received it."""
        self.power_outcomes: list[PowerOutcome] = []
        self.lease_requests: tuple[LeaseMessage, ...] = ()

    @initialize(lease=st.sampled_from(list(LEASES)))
    def start_service(self, lease: str) -> None:
        self.lease = LEASES[lease]
        self._assign_service()

    def _assign_service(self) -> None:
        status = Status("n1", dict.fromkeys(NODES, "online"), {SID: ServiceRecord("started", "n2", "1")})
        status.last_request_id = 1
        self.put({STATUS: dump(status), RESOURCES: dump({SID: Resource("n2", config={"command": "true"})})})
        self.put_lock(LOCK, "n2", **self.lease)

    @rule(
        rounds=st.sampled_from([1, 1, 3]),
        event=st.sampled_from(EVENTS),
        store=st.sampled_from(["works", "works", "works", "works", "down", "loses answers", "delays"]),
        faults=FAULTS,
        sleep_s=st.sampled_from([1.0, 2.0]),
    )
    def run(
        self, rounds: int, event: str = "", store: str = "works", faults: Sequence[Fault] = (), sleep_s: float = 1.0
    ) -> None:
        """Run rounds after an event. Once the service is recovered, it returns to n2."""
        self.store_mode = store
        self.faults += faults
        if event:
            getattr(self, event)()
        for _ in range(rounds):
            try:
                self.serve(self.crm.run_round())
            except ProcessEndedError:
                self._start_crm()
            if not self.get_owner(LOCK):
                self.recoveries += 1
                self._assign_service()
            self.wait(sleep_s)

    # ---------------------------------------------------------------------------------------------------- checks

    def check_write(self, key: str, value: JSON) -> None:
        if key in {STATUS, RESOURCES, LOCK}:
            assert self.get_owner(MANAGER_LOCK) == "n1", "a former master writes"
        if key in {MANAGER_LOCK, LOCK} and value["owner"] not in {"", self.get_owner(key)}:
            assert value["token"] > self.store[key].value["token"], "a new owner has an old token"
        if key == MANAGER_LOCK and self.get_owner(key) == "n3":
            assert self.now_s + ROUNDING_S >= self.written_s[key] + TIMING.lock_ttl_s, "a master is replaced too early"
        if self.get_owner(LOCK) == "n2":
            self._check_write_before_fencing(key, value)

    def _check_write_before_fencing(self, key: str, value: JSON) -> None:
        revision = self.store[LOCK].revision
        has_ended = revision in self.ended_revisions or self._has_expired()
        if key == LOCK:
            assert self.store[STATUS].value["nodes"]["n2"] == "fence", "the lock of an unmarked node is taken"
            assert has_ended, "the lock is taken while the service may run"
        elif key == STATUS:
            record = value["services"][SID]
            assert (record["node"], record["state"]) in {("n2", "started"), ("n2", "fence")}, "recovery without fencing"
        elif key == "expiry/n1" and value.get("n2") == revision:
            assert has_ended, "an expiry is reported too early"

    def _has_expired(self) -> bool:
        lifetime_s: float = self.store[LOCK].value["lifetime_s"]
        return self.now_s + ROUNDING_S >= self.find_count_start_s(LOCK, self.agreed_s, ["n1"]) + lifetime_s

    # ---------------------------------------------------------------------------------------------------- events

    def renew(self) -> None:
        """Let n2 write its lock, after which its service may run again, whatever was reported before."""
        if self.get_owner(LOCK) == "n2":
            self.put_lock(LOCK, "n2", **self.lease)

    def replace_master(self) -> None:
        self.put_lock(MANAGER_LOCK, "n3", TIMING.lock_ttl_s)

    def request_lease(self) -> None:
        self.lease_requests = (LeaseMessage("n2", 1),)

    def report_expiry(self) -> None:
        """Let n3 report that the lock has expired. That is evidence only if the lock lists n3."""
        lock = self.store[LOCK]
        self.put({"expiry/n3": {"n2": lock.revision}})
        if "n3" in lock.value.get("peers", ()):
            self.ended_revisions.add(lock.revision)

    def confirm_power_off(self) -> None:
        """Answer the oldest request. The node was off when the device received it, and may have booted since."""
        if self.power_offs:
            request, revision = self.power_offs.pop(0)
            self.ended_revisions.add(revision)
            self.power_outcomes.append(PowerOutcome(request.target, request.revision, off=True, number=request.number))

    def fail_power_off(self) -> None:
        """Answer the newest request, which overtakes the others."""
        if self.power_offs:
            request, _ = self.power_offs.pop()
            failure = PowerOutcome(
                request.target, request.revision, off=False, reason="injected", number=request.number
            )
            self.power_outcomes.append(failure)

    # --------------------------------------------------------------------------------------------------- answers

    def _collect_power_outcomes(self, _: CollectPowerOutcomes) -> tuple[PowerOutcome, ...]:
        outcomes, self.power_outcomes = self.power_outcomes, []
        return tuple(outcomes)

    def _collect_lease_requests(self, _: CollectLeaseRequests) -> tuple[LeaseMessage, ...]:
        self.collected_s = self.now_s
        collected, self.lease_requests = self.lease_requests, ()
        return collected

    def _agree(self, _: SendAgreement) -> None:
        if not self._has_expired():  # otherwise the watchdog has reset n2 already
            self.agreed_s["n1"] = self.collected_s


@pytest.mark.thorough
@pytest.mark.hypothesis
def test_node_is_never_fenced_without_current_evidence() -> None:
    run_random_histories(CrmMachine)


@pytest.mark.parametrize("evidence", ["confirm_power_off", "report_expiry"])
def test_evidence_about_an_earlier_lock_does_not_count(evidence: str) -> None:
    host = CrmMachine()
    host.start_service("unlisted")
    host.run(5, "report_expiry")
    host.run(1, "renew")
    assert len(host.power_offs) == 2
    host.run(12, "confirm_power_off")
    assert host.recoveries == 0
    host.run(1, evidence)
    assert host.recoveries == 1


@pytest.mark.parametrize(
    "fault", [Fault("CollectLeaseRequests", "request_lease", pause_s=2.0), Fault("Read", "renew", pause_s=2.0)]
)
def test_count_begins_after_a_late_answer(fault: Fault) -> None:
    host = CrmMachine()
    host.start_service("listed")
    host.run(12, faults=[fault])
    assert host.recoveries == 1

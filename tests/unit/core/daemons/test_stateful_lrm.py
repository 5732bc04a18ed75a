"""While a service may run, the watchdog resets its node before any CRM may take the node's lock.

The real LRM of n1 meets random faults. The histories at the end need too many coincidences for a short search.
"""

from collections.abc import Sequence
from math import inf

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import initialize, rule

from hacore.core.daemons.lrm import Lrm
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, RESOURCES, STATUS
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.resources import Resource
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import (
    CollectOutcomes,
    EndOrphans,
    FindResetReasons,
    KillServices,
    Outcome,
    Spawn,
)
from hacore.core.protocol.lease_requests import AskPeers, CollectAgreements, LeaseMessage
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.watchdog_requests import (
    NO_ANSWER,
    NO_DEADLINE,
    Accepted,
    CloseWatchdog,
    KeepAlive,
    OpenWatchdog,
    Refused,
    ResumeWatchdog,
)
from tests.support.lrm_reports import list_results
from tests.unit.core.daemons.faulty_host import (
    ROUNDING_S,
    Fault,
    FaultyStoreHost,
    InjectedError,
    ProcessEndedError,
    fault_lists,
    run_random_histories,
)

TIMING = Timing(reboot_s=2.0)
RESET_S = 2 * TIMING.hardware_s + TIMING.margin_s
NODES = ("n1", "n2", "n3")
LOCK = "lock/agent/n1"
FAULTS = fault_lists(
    points=("Transact", "KeepAlive", "AskPeers", "Spawn", "KillServices", "lrm.active.job", "lrm.active.spawn"),
    events=("", "raise_error", "raise_error", "kill_process", "fence", "commit_delayed", "escape", "lose_mux_answer"),
    pauses_s=(0.0, 0.25, 0.25, 2.0, 6.0),
    round_length=30,
)


class LrmMachine(FaultyStoreHost):
    """The node n1 with one service and a watchdog, its peers, and a master that fences it as early as it may."""

    def __init__(self) -> None:
        super().__init__()
        self.agreed_s: dict[str, float] = {}
        self.reachable: Sequence[str] = NODES
        self.are_agreements_late = self.is_mux_answer_lost = self.is_marked = False
        self.can_kill = True
        self.fencings = 0
        self.put_lock(LOCK, "")
        self._assign_service()
        self._boot()
        self._start_lrm()
        self.handlers |= {
            OpenWatchdog: self._open,
            ResumeWatchdog: self._resume,
            KeepAlive: self._keep_alive,
            CloseWatchdog: self._close,
            AskPeers: self._ask_peers,
            CollectAgreements: self._collect_agreements,
            Spawn: self._spawn,
            CollectOutcomes: self._collect_outcomes,
            FindResetReasons: self._find_reset_reasons,
            KillServices: self._kill_services,
            EndOrphans: self._end_orphans,
        }

    def _boot(self) -> None:
        self.deadline_s = inf
        self.is_running = self.has_escaped = False
        self.reset_reasons: tuple[str, ...] = ()

    def _start_lrm(self) -> None:
        self.lrm = Lrm("n1", TIMING)
        self.is_connected, self.has_orphans = False, self.is_running
        self.agreements: list[LeaseMessage] = []
        self.outcomes: list[Outcome] = []

    @initialize()
    def start_service(self) -> None:
        self.run(2)
        assert self.is_running

    @rule(
        rounds=st.sampled_from([1, 1, 2, 4]),
        store=st.sampled_from(["works", "works", "down", "down", "loses answers", "delays"]),
        faults=FAULTS,
        reachable=st.sampled_from([NODES, ("n1", "n2"), ("n1",), ()]),
        departed=st.sampled_from([(), ("n3",), ("n2", "n3")]),
        late=st.booleans(),
    )
    def run(
        self,
        rounds: int,
        store: str = "works",
        faults: Sequence[Fault] = (),
        *,
        reachable: Sequence[str] = (),
        departed: Sequence[str] = (),
        late: bool = False,
    ) -> None:
        """Run rounds. ``reachable`` peers agree to extensions; if ``late``, their answers wait for a later call."""
        self.store_mode, self.reachable, self.are_agreements_late = store, reachable, late
        self.faults += faults
        for _ in range(rounds):
            self.put({f"heartbeat/{node}": {"departed": node in departed} for node in {*reachable, *departed}})
            try:
                self.wait(TIMING.round_s)
                self._run_round()
            except (ProcessEndedError, InjectedError):
                self._start_lrm()

    def _run_round(self) -> None:
        try:
            self.serve(self.lrm.run_round())
        except InjectedError as problem:
            if not self.is_connected:  # as in the real host
                raise
            self.serve(self.lrm.abandon_round(problem))
        if self.is_marked:
            self.fence()

    @initialize(can_kill=st.booleans())
    def choose_result_of_kills(self, *, can_kill: bool) -> None:
        self.can_kill = can_kill

    # ---------------------------------------------------------------------------------------------------- checks

    def check_safety(self) -> None:
        if self.is_running:
            assert self.get_owner(LOCK) == "n1", "a service runs without the lock"
            assert self.deadline_s + RESET_S <= self._find_expiry_s() + ROUNDING_S, "a service may outlive the lock"

    def _find_expiry_s(self) -> float:
        """Return when the lock expires if this node's clock is slow, and the others are fast."""
        lifetime_s: float = self.store[LOCK].value["lifetime_s"] * (1 - TIMING.drift) / (1 + TIMING.drift)
        return self.find_count_start_s(LOCK, self.agreed_s, NODES) + lifetime_s

    def check_write(self, key: str, value: JSON) -> None:
        if key == LOCK:
            assert self.get_owner(LOCK) != "fencing", "the evidence of fencing is overwritten"
            token = self.store[LOCK].value["token"]
            is_kept = value["token"] == token and self.get_owner(LOCK) == "n1"
            is_taken = value["token"] > token and not self.is_marked
            assert is_kept or is_taken, "the lock is taken despite a mark, or with an old token"

    # ---------------------------------------------------------------------------------------------------- events

    def wait(self, duration_s: float) -> None:
        super().wait(duration_s)
        if self.now_s >= self.deadline_s + RESET_S:
            self._boot()
            raise ProcessEndedError

    def raise_error(self) -> None:
        raise InjectedError

    def lose_mux_answer(self) -> None:
        self.is_mux_answer_lost = True

    def escape(self) -> None:
        """Let the service hand work to another daemon: an examination finds that, but a kill does not."""
        self.has_escaped = self.is_running

    def fence(self) -> None:
        """Take the master's next step: mark the node, take its lock, or free it and assign another service."""
        if not self.is_marked:
            self.is_marked = True
            self.put({STATUS: self.store[STATUS].value | {"nodes": {"n1": "fence"}}})
        elif self.get_owner(LOCK) == "fencing":
            self.is_marked = False
            self.fencings += 1
            self.put_lock(LOCK, "")
            self._assign_service()
        elif not self.get_owner(LOCK) or self.now_s >= self._find_expiry_s():
            self.put_lock(LOCK, "fencing")

    def _assign_service(self) -> None:
        self.sid = f"proc:{self.fencings}"
        status = Status(services={self.sid: ServiceRecord("started", "n1", str(self.fencings + 1))})
        resources = {self.sid: Resource("n1", if_isolated="kill")}
        self.put({MEMBERS: list(NODES), STATUS: dump(status), RESOURCES: dump(resources)})

    # ----------------------------------------------------------------------------------------- watchdog and peers

    def _open(self, request: OpenWatchdog) -> Accepted | Refused:
        if self.deadline_s < inf or request.deadline_s <= self.now_s:
            return Refused("armed, or too late")
        self.is_connected, self.deadline_s = True, request.deadline_s
        return Accepted()

    def _resume(self, _: ResumeWatchdog) -> Accepted | Refused:
        if self.deadline_s == inf:
            return NO_DEADLINE
        if self.is_connected or self.deadline_s <= self.now_s:
            return NO_ANSWER
        assert not self.has_orphans, "commands of the killed LRM may still start services"
        assert not self.reset_reasons, "a reset that is due may be prevented"
        self.is_connected = True
        return Accepted(self.deadline_s)

    def _keep_alive(self, request: KeepAlive) -> Accepted | Refused:
        if not self.is_connected or min(self.deadline_s, request.deadline_s) <= self.now_s:
            return NO_ANSWER
        self.deadline_s = request.deadline_s
        is_lost, self.is_mux_answer_lost = self.is_mux_answer_lost, False
        return NO_ANSWER if is_lost else Accepted()

    def _close(self, _: CloseWatchdog) -> Accepted | Refused:
        was_connected, self.is_connected = self.is_connected, False
        if not was_connected or self.deadline_s <= self.now_s:
            return NO_ANSWER
        self.deadline_s = inf
        return Accepted()

    def _ask_peers(self, request: AskPeers) -> None:
        for peer in request.peers:
            if peer in self.reachable:
                self.agreed_s[peer] = self.now_s
                self.agreements.append(LeaseMessage(peer, request.number))

    def _collect_agreements(self, _: CollectAgreements) -> tuple[LeaseMessage, ...]:
        """Return all agreements so far, because the network may repeat any of them."""
        return () if self.are_agreements_late else tuple(self.agreements)

    # -------------------------------------------------------------------------------------------------- services

    def _spawn(self, request: Spawn) -> None:
        assert request.job.sid == self.sid, "a service is started after its recovery on another node"
        self.outcomes.append(Outcome(request.job.request_id, self.sid, "success"))
        self.is_running = True

    def _collect_outcomes(self, _: CollectOutcomes) -> tuple[Outcome, ...]:
        outcomes, self.outcomes = self.outcomes, []
        return tuple(outcomes)

    def _find_reset_reasons(self, request: FindResetReasons) -> tuple[str, ...]:
        found = [f"{job.sid} is not contained" for job in request.jobs if self.has_escaped]
        self.reset_reasons = self.reset_reasons or (*request.known, *found)
        return self.reset_reasons

    def _kill_services(self, request: KillServices) -> bool:
        self.outcomes = []
        if self.can_kill and any(job.sid == self.sid for job in request.jobs):
            self.is_running = self.has_escaped
        return self.can_kill

    def _end_orphans(self, _: EndOrphans) -> bool:
        self.has_orphans = self.has_orphans and not self.can_kill
        return not self.has_orphans


@pytest.mark.thorough
@pytest.mark.hypothesis
def test_service_never_outlives_the_lock() -> None:
    run_random_histories(LrmMachine)


@pytest.fixture
def host() -> LrmMachine:
    host = LrmMachine()
    host.start_service()
    return host


def test_service_runs_without_the_store_until_a_peer_is_lost(host: LrmMachine) -> None:
    host.run(20, "down", reachable=NODES)
    assert host.is_running
    host.run(5, "down", reachable=("n1", "n2"))
    assert (host.is_running, host.deadline_s) == (False, inf)


def test_earlier_grant_does_not_count_for_an_interrupted_renewal(host: LrmMachine) -> None:
    deadline_s = host.deadline_s
    host.run(2, "down", [Fault("Transact", "raise_error")])
    assert host.deadline_s == deadline_s


def test_peer_of_an_unanswered_renewal_must_agree(host: LrmMachine) -> None:
    host.run(1, reachable=NODES, departed=["n3"])
    host.run(1, "loses answers", reachable=NODES, late=True)
    host.run(8, "down", reachable=("n1", "n2"))
    assert not host.is_running


def test_grace_period_of_an_unanswered_renewal_limits_extensions(host: LrmMachine) -> None:
    host.run(1, "loses answers", departed=["n2", "n3"])
    host.run(8, "down", reachable=NODES)
    assert not host.is_running


@pytest.mark.parametrize("second_examination", ["", "raise_error"])
def test_escape_just_before_the_kill_requires_a_reset(host: LrmMachine, second_examination: str) -> None:
    faults = [Fault("FindResetReasons", "escape", is_after=True), Fault("FindResetReasons", second_examination)]
    host.run(7, "down", faults)
    assert host.reset_reasons


def test_next_lrm_does_not_take_over_a_deadline_if_a_reset_is_due(host: LrmMachine) -> None:
    host.fence()
    host.run(3, faults=[Fault("KillServices", "kill_process")])
    assert host.reset_reasons
    assert not host.is_connected


def test_lrm_without_documents_cannot_verify_a_kill(host: LrmMachine) -> None:
    deadline_s = host.deadline_s
    host.run(7, "down", [Fault(0, "kill_process")])
    assert (host.is_connected, host.deadline_s) == (True, deadline_s)


def test_job_of_an_interrupted_round_is_not_spawned_after_a_recovery() -> None:
    host = LrmMachine()
    host.run(1, faults=[Fault("lrm.active.spawn", "raise_error")])
    host.run(12, "down", [Fault("CloseWatchdog", "fence")])
    assert host.fencings == 1
    host.run(3, faults=[Fault("lrm.active.job", "raise_error")])
    assert host.is_running


def test_outcome_of_a_forgotten_worker_does_not_block_the_lrm() -> None:
    host = LrmMachine()
    host.run(8, faults=[Fault("Spawn", "raise_error", is_after=True)])
    assert list_results(lrm_of(host.store.read(("",)), "n1")) == {"1": "success"}

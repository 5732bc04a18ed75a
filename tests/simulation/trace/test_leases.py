"""Forged extensions, takeovers, kills and resumed deadlines violate safety properties, not only the replay."""

from __future__ import annotations

from collections.abc import Callable
from copy import deepcopy
from pathlib import Path

import pytest

from hacore.interlock.locks import agent_lock_key, expiry_key
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.trace_writer import write_traces
from hacore_lab.trace_check.checker import check
from tests.simulation.trace.forgeries import Lines, TraceFiles, load, write

LOCK = agent_lock_key("n2")
EXTEND, FENCE, KILL = "lrm.lost.extend", "crm.master.fence", "lrm.lost.kill"
REPLACE = "watchdog.armed.replace_client"
Forgery = Callable[[Lines, int], None]
"""Alters the lines around a row."""


@pytest.fixture(scope="module")
def traces(tmp_path_factory: pytest.TempPathFactory) -> TraceFiles:
    """The LRM of n2 is killed and resumes, survives an outage, and kills its service when it is cut off."""
    sim, directory = Simulator(1), tmp_path_factory.mktemp("leases")
    with write_traces(sim, directory):
        sim.start_cluster({"vm:2": "n2"}, if_isolated="kill")
        sim.run(5.0)
        sim.kill(sim.nodes["n2"].daemons["lrm"])
        sim.run(4.0)
        defer_write, sim.defer_write = sim.defer_write, lambda *_: lambda _: None
        sim.run(6.0)
        sim.defer_write = defer_write
        sim.cut("n2")
        sim.run(15.0)
    assert check([directory]).problems == ()
    return load(directory)


def requests(lines: Lines, kind: str) -> Lines:
    return [line for line in lines if line.get("request") == kind]


def drop_agreement(lines: Lines, at: int) -> None:
    for line in requests(lines[:at], "CollectAgreements"):
        line["answer"] = [entry for entry in line["answer"] if entry["node"] != "n1"]


def outdate_agreements(lines: Lines, at: int) -> None:
    for line in requests(lines[at:], "CollectAgreements"):
        line["answer"] = [{**entry, "number": entry["number"] - 1} for entry in line["answer"]]


def list_peer_in_unanswered_request(lines: Lines, at: int) -> None:
    [entry for entry in requests(lines[:at], "Transact") if LOCK in entry["writes"]][-1]["writes"][LOCK][
        "peers"
    ].append("n4")


def postpone_deadline(lines: Lines, at: int) -> None:
    requests(lines[at:], "KeepAlive")[0]["deadline_s"] += 0.01


def agree_before_takeover(lines: Lines, at: int) -> None:
    collected = requests(lines[:at], "CollectLeaseRequests")[-1]
    lines.insert(at, {**collected, "request": "SendAgreement", "peer": "n2", "number": 9})


def unlist_master(lines: Lines, _: int) -> None:
    for line in requests(lines, "Read"):
        if lock := line["answer"].get("Snapshot", {"documents": {}})["documents"].get(LOCK):
            lock["value"]["peers"] = ["n2", "n4"]


def unlist_master_with_report(peer: str, age: int) -> Forgery:
    def forge(lines: Lines, at: int) -> None:
        unlist_master(lines, at)
        documents = requests(lines[:at], "Read")[-1]["answer"]["Snapshot"]["documents"]
        documents[expiry_key(peer)] = {"value": {"n2": documents[LOCK]["revision"] - age}, "revision": 1}

    return forge


def report_early(lines: Lines, at: int) -> None:
    revision = requests(lines[at:], "Transact")[0]["checks"][LOCK]
    early = [entry for entry in requests(lines, "Transact") if entry["t"] < lines[at]["t"] - 1.0][-1]
    early["writes"][expiry_key(early["node"])] = {"n2": revision}


def fail_kill(lines: Lines, at: int) -> None:
    requests(lines[at:], "KillServices")[0]["answer"] = False


def spare_service(lines: Lines, at: int) -> None:
    requests(lines[at:], "KillServices")[0]["jobs"] = []


def leave_orphans(lines: Lines, at: int) -> None:
    requests(lines[:at], "EndOrphans")[-1]["answer"] = False


def resume_with_later_deadline(lines: Lines, at: int) -> None:
    requests(lines[at:], "Reply")[0]["reply"]["Accepted"]["deadline_s"] += 1.0


def find_violations(traces: TraceFiles, row: str, forge: Forgery, directory: Path) -> list[tuple[str, str]]:
    """Forge the file in which the row fires, and return the names and texts of its problems."""
    path, at = next(
        (path, n) for path, lines in traces.items() for n, entry in enumerate(lines) if entry.get("row") == row
    )
    lines = deepcopy(traces[path])
    forge(lines, at)
    write(directory / path.name, lines)
    return [(problem.name, problem.text) for problem in check([directory / path.name]).problems]


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("row", "forge", "violated", "text"),
    [
        (EXTEND, drop_agreement, "ResetBeforeTakeover", "without the agreement of n1"),
        (EXTEND, outdate_agreements, "ResetBeforeTakeover", "without the agreement of n1, n2, n3"),
        (EXTEND, list_peer_in_unanswered_request, "ResetBeforeTakeover", "without the agreement of n4"),
        (EXTEND, postpone_deadline, "ResetBeforeTakeover", "the deadline is moved"),
        (FENCE, agree_before_takeover, "ResetBeforeTakeover", "s before its lease ends"),
        (FENCE, unlist_master, "ResetBeforeTakeover", "no peer has reported"),
        (FENCE, unlist_master_with_report("n4", 1), "ResetBeforeTakeover", "no peer has reported"),
        (FENCE, unlist_master_with_report("n5", 0), "ResetBeforeTakeover", "no peer has reported"),
        (FENCE, report_early, "ResetBeforeTakeover", "reported as expired"),
        (KILL, fail_kill, "SafeWatchdogClose", "not verified"),
        (KILL, spare_service, "SafeWatchdogClose", "while vm:2 runs"),
        ("lrm.wait.resumed", leave_orphans, "SafeWatchdogClose", "commands of a killed LRM"),
        (REPLACE, resume_with_later_deadline, "ClientConformance", "resumes with the deadline"),
    ],
)
def test_forgery_is_a_violation(
    *, row: str, forge: Forgery, violated: str, text: str, traces: TraceFiles, tmp_path: Path
) -> None:
    found = find_violations(traces, row, forge, tmp_path)
    assert any(name == violated and text in details for name, details in found), found


def test_unlisted_master_may_rely_on_a_report(traces: TraceFiles, tmp_path: Path) -> None:
    assert "ResetBeforeTakeover" not in dict(
        find_violations(traces, FENCE, unlist_master_with_report("n4", 0), tmp_path)
    )

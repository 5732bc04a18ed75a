"""The beginning of a counterexample in which the daemons only start up, and which reports fold into one sentence."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby

from model_check.report.outcome import Step

MILESTONES = {
    "lrm.wait.arm": ("node {n}", "arms its watchdog"),
    "lrm.wait.take_lock": ("node {n}", "takes its lock"),
    "worker.begin.guard": ("node {n}", "guards the new service {s}"),
    "lrm.active.job start": ("node {n}", "prepares the start of service {s}"),
    "worker.begin.start": ("node {n}", "starts service {s}"),
    "crm.wait.campaign": ("CRM {m}", "becomes master"),
    "crm.master.write node.unknown.online": ("CRM {m}", "records a node as online"),
    "crm.master.write service.new.start": ("CRM {m}", "changes a service from new to started"),
    # The interlock and the holds
    "lease.unknown.open": ("node {n}", "arms its watchdog"),
    "lock.free.take": ("node {n}", "takes its lock"),
    "lease.clear.fed": ("node {n}", "moves its deadline"),
    "owner.guarded.run": ("its interlock", "drafts the owner record of the service"),
    "world.record_comes (confirmed to an LRM)": ("node {k}", "becomes the owner of service {s}"),
    "hold.free.take": ("node {n}", "claims the hold for service {s}"),
    "world.write_is_confirmed": ("node {n}", "has its write confirmed"),
    "world.start_gets_permit": ("node {n}", "permits the start"),
    # The separate models
    "world.client_opens": ("client {k}", "asks for a deadline"),
    "watchdog.closed.open (done)": ("the multiplexer", "arms the hardware"),
    "watchdog.opening.admit (done)": ("the multiplexer", "admits the client"),
    "world.machine_boots": ("node {n}", "boots"),
    "world.member_starts": ("node {n}", "starts its member of the store"),
    "world.request_run": ("the service", "is requested to run"),
    "part.stopped.start": ("part {p}", "is started"),
    "part.starting.up": ("part {p}", "runs"),
    "world.start_begins": ("run {p}", "begins a start on node {n}"),
    "world.check_begins": ("run {p}", "begins a check on node {n}"),
    "world.node_is_promoted": ("node {n}", "is promoted"),
}
"""The steps of a start that its summary names, by the name of their action: who takes the step, and what it does."""

MINOR_STEPS = {
    *("lrm.wait.needed", "lrm.wait.granted", "lrm.active.guarded", "lrm.active.set_mode_active"),
    *("lrm.active.publish", "lrm.active.published", "lrm.active.spawn", "lrm.active.report"),
    *("lrm.active.job guard", "worker.starting.up", "crm.wait.eligible", "crm.wait.elected", "crm.master.written"),
    *("crm.master.choose_changes node.unknown.online", "crm.master.choose_changes service.new.start"),
    *("lease.unknown.nothing_inherited", "lease.clear.feed", "world.answer_is_handled", "world.node_reads_record"),
    *("owner.absent.reserve", "owner.frozen.guard"),
    *("world.lrm_reads", "world.worker_reads", "world.plan_ends", "world.write_is_sent"),
    *("world.message_arrives", "watchdog.closed.open", "watchdog.opening.admit"),
    *("world.monitor_absent", "part.unknown.absent", "world.start_done", "part.launching.done"),
    *("world.monitor_running", "replica.begin.start", "replica.begin.check"),
}
"""The other steps of a start."""

START_STEPS = MILESTONES.keys() | MINOR_STEPS
"""Any other step may be a fault. So may the passing of time, because a daemon pauses by not taking its next step."""

MIN_MILESTONES = 2
"""A shorter start is as easy to read as its summary."""


def summarise_start(steps: Sequence[Step], actions: Iterable[tuple[str, Mapping[str, int]]]) -> tuple[int, str]:
    """Return how many steps at the beginning of a run are an ordinary start, and their summary; 0 and "" if none.

    ``actions``: the name and the parameters of each step's action. The start ends with a milestone, and never
    includes the last step.
    """
    length, reached, milestones = 0, set(), []
    for count, (step, (name, binding)) in enumerate(zip(steps[:-1], actions, strict=False), 1):
        # A repeated milestone is no start any more. A second CRM that becomes master, for example, deposes the first.
        milestone = name, *(number for letter, number in binding.items() if letter != "m")
        if not step.is_ordinary or milestone in reached:
            break
        if name in MILESTONES:
            reached.add(milestone)
            milestones.append([words.format_map(binding) for words in MILESTONES[name]])
            length = count
    if len(milestones) < MIN_MILESTONES:
        return 0, ""
    by_subject = groupby(milestones, key=lambda words: words[0])
    clauses = (f"{subject} {_join([verb for _, verb in group])}" for subject, group in by_subject)
    return length, f"An ordinary start: {'; '.join(clauses)}."


def _join(phrases: Sequence[str]) -> str:
    *first, last = phrases
    return f"{', '.join(first)} and {last}" if first else last

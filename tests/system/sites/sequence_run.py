"""Play one sequence on a site, and let its clients judge. Nothing is reset before or after it."""

from __future__ import annotations

import threading
import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait

from hacore.core.findings.codes import WarningCode
from hacore.linux.clock import now_s
from tests.support.cluster_operator import has_warning, quote
from tests.system.sites.cells import check_data
from tests.system.sites.manager import shows_running
from tests.system.sites.namespace_site import NamespaceSite
from tests.system.sites.results import Failure, KnownFailure, Result
from tests.system.sites.sequences import COMMANDS, ROLES, WATCHDOG_S, Step, causes_reset, may_need_person
from tests.system.sites.steps import ACTIONS
from tests.system.sites.watch import StatusWatch, poll

PATIENCE_S = 180.0
"""How long the clients wait after the last step, and again after the repair of a lasting fault."""
UNDO_WAIT_S = 30.0
"""How long the verdict waits for a step to be undone. That may need the machine that the lasting fault keeps down."""
SWITCHED_ON_TODAY = quote("it was switched on less than a day before")
DAILY_LIMIT = KnownFailure("hacore switches a machine on at most once per day", sometimes={Failure.LEFT_OFF})
EXPLAIN = "exec 2>&1; hacore status || true; hacore history | tail -n 50"
READ_JOURNAL = "journalctl --since @{since:.0f} --output short-precise | cut -c -400"


def play_sequence(site: NamespaceSite, site_name: str, name: str, steps: Sequence[Step]) -> Result:
    """Return what the sequence has cost. After a failure, the site may need a person."""
    earlier = len(site.list_notifications())
    began = time.time()
    run = _SequenceRun(site, steps)
    with run.watch.run():
        run.play()
        outages = run.watch.measure_outages()
    lost_writes = 0 if Failure.NEEDED_PERSON in run.watch.evidence else check_data(site, run.watch)
    for node in site.nodes:  # also after a success, because a later sequence may fail for a cause in this one
        print(site.try_on(node, READ_JOURNAL.format(since=began)).stdout)
    notifications = site.list_notifications()[earlier:]
    return Result(site_name, name, outages, lost_writes, run.watch.evidence, notifications, DAILY_LIMIT)


def is_whole(site: NamespaceSite) -> bool:
    """Whether all nodes are online, and all services run. The master may still remember any failure."""
    status = site.operator.try_status()
    is_running = status is not None and all(shows_running(status, sid) for sid in status.services)
    return is_running and site.manager.are_nodes_online()


class _SequenceRun:
    def __init__(self, site: NamespaceSite, steps: Sequence[Step]) -> None:
        self.watch = StatusWatch(site, PATIENCE_S)
        self._site = site
        self._steps = steps
        active = site.manager.locate(site.services[0])
        self._nodes = dict(zip(ROLES, [active, *(node for node in site.nodes if node != active)], strict=False))
        self._earlier_notifications = len(site.list_notifications())
        self._began_s = now_s()
        self._is_repaired = threading.Event()

    def play(self) -> None:
        with ThreadPoolExecutor(len(self._steps)) as pool:
            tasks = {pool.submit(self._take_step, step): step for step in self._steps}
            try:
                self._await_steps([task for task, step in tasks.items() if step.duration_s is not None])
                if any(step.duration_s is None for step in self._steps):
                    self._judge_unrepaired()
            finally:
                self._is_repaired.set()
            for task in tasks:
                task.result()
        self._judge_repaired()

    def _take_step(self, step: Step) -> None:
        node = self._nodes[step.role]
        self._sleep_until(step.at_s)
        print(f"{time.strftime('%T')} {step.action} {node}")
        troubled = [] if step.action in COMMANDS else [node]
        self._site.troubled.update(troubled)
        with ACTIONS[step.action](self._site, node):
            if step.duration_s is None:
                self._is_repaired.wait()
            else:
                self._sleep_until(step.at_s + step.duration_s)
        self._site.troubled.subtract(troubled)

    def _sleep_until(self, elapsed_s: float) -> None:
        time.sleep(max(0.0, self._began_s + elapsed_s - now_s()))

    def _await_steps(self, passing: Sequence[Future[None]]) -> None:
        self._sleep_until(max(step.at_s + (step.duration_s or 1.0) for step in self._steps))
        for step in filter(causes_reset, self._steps):  # until then, the site seems whole
            self._sleep_until(step.at_s + WATCHDOG_S)
        wait(passing, UNDO_WAIT_S)

    def _judge_unrepaired(self) -> None:
        """The clients must be served despite the lasting fault, unless a person is rightly called."""
        is_excused = may_need_person(self._steps, len(self._site.nodes))
        self._sleep_until(max(step.at_s for step in self._steps) + WATCHDOG_S)  # a reset must meet the fault, too
        if self.watch.wait_until_served():
            return
        if not is_excused:
            self._report_person("a client was not served before the repair")
        if len(self._site.list_notifications()) == self._earlier_notifications:
            self.watch.report(Failure.NOT_NOTIFIED, "a person was needed, but no notification arrived")

    def _judge_repaired(self) -> None:
        """Without any fault, the site must become whole by itself."""

        def has_become_whole() -> bool:
            self._switch_withheld_machines_on()
            return is_whole(self._site)

        if not poll(has_become_whole, now_s() + PATIENCE_S, 2):
            self._report_person("a node or a service did not return after the repair")
            return
        self.watch.renew_limit()
        if not self.watch.wait_until_served():
            self._report_person("a client was not served after the repair")
            return
        self.watch.check_end()

    def _switch_withheld_machines_on(self) -> None:
        """Report the known failure, and repair it as an operator would, who needs a notification for that."""
        titles = self._site.list_notifications()[self._earlier_notifications :]
        for node, power in self._site.power.items():
            if power.is_switched_on() or not any(node in title for title in titles):
                continue
            status = self._site.operator.try_status()
            if status and has_warning(status, WarningCode.NODE_OFFLINE, node, SWITCHED_ON_TODAY):
                self.watch.report(Failure.LEFT_OFF, f"the operator had to switch {node} on")
                power.switch_on()

    def _report_person(self, evidence: str) -> None:
        self.watch.report(Failure.NEEDED_PERSON, evidence)
        print(self._site.try_on(self._site.find_desk(), EXPLAIN).stdout)

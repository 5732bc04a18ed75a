"""A cell is one event at one site: bring the site into its usual state, watch the event, and repair what is left."""

from __future__ import annotations

from contextlib import ExitStack

from hacore.core.documents.names import join_names
from hacore.linux.clock import now_s
from tests.support.cluster_operator import quote
from tests.system.sites.events import Event
from tests.system.sites.known_failures import KNOWN_FAILURES
from tests.system.sites.results import Failure, Outage, Result
from tests.system.sites.site import ACTIVE, Site
from tests.system.sites.watch import StatusWatch, Watch, poll

KNOWN_FAILURE_LIMIT_S = 90.0
PATIENT_LIMIT_S = 300.0
"""Times are not asserted, so a cell that is expected to pass may take long."""
BRIEF_PATIENCE_S = 15.0
"""How long a repair waits for the manager once the verdict is clear."""
FAILOVERS = frozenset({"power_loss", "cut_cable"})
MAX_ANNOUNCEMENTS = 2
"""The services are down, and they run again. The third message of a failover reports the end of its problem."""
LOST_RUN = quote("may have been cut off or missed")
"""A job that is due during a failover has a problem of its own, which must be reported, too."""


def run_cell(site: Site, event: Event, cell: str) -> Result:
    """Return what the event has cost in the cell SITE-EVENT. Raises an error if the site cannot be repaired."""
    site_name, _, event_name = cell.partition("-")
    known = KNOWN_FAILURES.get(cell)
    gather_services(site)
    earlier = len(site.list_notifications())
    watch = StatusWatch(site, KNOWN_FAILURE_LIMIT_S if known else PATIENT_LIMIT_S)
    outages, lost_writes = watch_event(site, event, watch)
    print(*site.list_notifications()[earlier:], sep="\n")
    # The end of a problem is reported after a delay, and may arrive during the next cell.
    notifications = [title for title in site.list_notifications()[earlier:] if not title.startswith("RESOLVED")]
    _judge_notifications(site, watch, event_name, notifications)
    return Result(site_name, event_name, outages, lost_writes, watch.evidence, notifications, known)


def watch_event(site: Site, event: Event, watch: Watch) -> tuple[dict[str, Outage], int]:
    """Run an event, and repair the site. Return each client's outage, and the number of lost writes.

    The failures that were seen are in the watch's evidence.
    """
    repairs = ExitStack()
    with watch.run():
        event(site, watch, repairs)
        _judge_end(site, watch)
        outages = watch.measure_outages()
    if watch.evidence:
        print(site.cluster.describe())
    _repair(site, watch, repairs)
    site.manager.forget_failures()
    _wait_until_healthy(site)
    return outages, check_data(site, watch)


def check_data(site: Site, watch: Watch) -> int:
    """Report lost writes and repeated jobs since the last call, and return the number of those writes."""
    lost_writes = sum(len(client.take_lost()) for client in site.clients)
    if lost_writes:
        watch.report(Failure.LOST_WRITES, f"{lost_writes} confirmed records are gone")
    for job in site.list_repeated_jobs():
        watch.report(Failure.RAN_TWICE, f"the job {job} ran twice for one due time")
    return lost_writes


def _judge_notifications(site: Site, watch: Watch, event_name: str, titles: list[str]) -> None:
    if Failure.NEEDED_PERSON in watch.evidence and not titles:
        watch.report(Failure.NOT_NOTIFIED, "no notification arrived")
    if event_name not in FAILOVERS:
        return
    if not any(sid in title for sid in site.services for title in titles):
        watch.report(Failure.NOT_NOTIFIED, f"no title names a service: {titles}")
    if sum(LOST_RUN not in title for title in titles) > MAX_ANNOUNCEMENTS:
        watch.report(Failure.TOO_MANY_NOTIFICATIONS, "; ".join(titles))


def gather_services(site: Site) -> None:
    """Bring all services to ACTIVE, so that a cell is the same whether it runs alone or after others."""
    _wait_until_healthy(site)
    for sid in site.services:
        if site.manager.locate(sid) != ACTIVE:
            site.manager.move(sid, ACTIVE)
    _wait_until_healthy(site)
    for sid in site.manager.list_doubted_services():
        site.manager.drill(sid)  # as hacore's warning advises
        _wait_until_healthy(site)
    # Otherwise a second copy would go unnoticed.
    assert {part.name: site.find_holders(part) for part in site.parts} == {part.name: [ACTIVE] for part in site.parts}


def _judge_end(site: Site, watch: Watch) -> None:
    """Report if the site has not become whole by itself."""
    switched_off = [name for name, power in site.power.items() if not power.is_switched_on()]
    if watch.is_steady() and not switched_off and not site.manager.are_nodes_online():
        if not poll(site.manager.are_nodes_online, now_s() + PATIENT_LIMIT_S, 2):
            watch.report(Failure.NEEDED_PERSON, "a node did not return")
        watch.wait_until_served()  # the return may disturb the services
    # On a busy machine, a few writes in a row may time out after the event. That only uses up more of the watch's time.
    if not (watch.is_steady() or watch.wait_until_served()):
        watch.report(Failure.NEEDED_PERSON, "a client was not served again")
        return
    if switched_off:
        watch.report(Failure.NEEDED_PERSON, f"{join_names(switched_off)} stayed switched off")
    watch.check_end()


def _repair(site: Site, watch: Watch, repairs: ExitStack) -> None:
    """End the event's faults. If that is not enough, stop and start all services."""
    for power in site.power.values():
        power.switch_on()
    site.cluster.wait_for("all machines", lambda: all(power.is_up() for power in site.power.values()))
    repairs.close()
    site.cluster.wait_for("all nodes", site.manager.are_nodes_online)
    patience_s = BRIEF_PATIENCE_S if Failure.NEEDED_PERSON in watch.evidence else PATIENT_LIMIT_S
    if poll(lambda: _is_healthy(site), now_s() + patience_s, 2):
        return
    watch.report(Failure.NEEDED_PERSON, "the services had to be stopped and started")
    site.manager.restart()
    _wait_until_healthy(site)


def _wait_until_healthy(site: Site) -> None:
    site.cluster.wait_for("a healthy site", lambda: _is_healthy(site))


def _is_healthy(site: Site) -> bool:
    """Whether the clients are served, and the manager shows that all services run."""
    return all(client.write_next() for client in site.clients) and site.manager.is_healthy()

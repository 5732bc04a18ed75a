"""How a service gets the records of its holds before it uses them. :mod:`hacore.interlock.hold_table` has the rules."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress

from msgspec.structs import replace

from hacore.core.evidence.verdicts import YES, judge_end
from hacore.core.operations.driver import Config, ServiceError
from hacore.core.operations.host import ServiceHost
from hacore.interlock.hold_records import NAMES, HoldRequest, make_key
from hacore.interlock.permits import Permits


class HoldTakenError(ServiceError):
    """The service ``rival`` has the record of a hold."""

    def __init__(self, sid: str, rival: str) -> None:
        advice = f"give each service its own; if you have changed {rival} so, run `hacore restart {rival}`"
        super().__init__(f"it needs an address, a disk or something else that {rival} holds", sid, advice=advice)
        self.rival = rival


def request_names(host: ServiceHost, sid: str, config: Config) -> HoldRequest:
    """Return the request for all that the configuration names. Raises :class:`ServiceError`."""
    names = set(host.list_exclusive_uses(sid, config)) - {sid}  # the owner record stands for the id
    return HoldRequest(sid, NAMES, frozenset(map(make_key, names)))


def acquire_names(host: ServiceHost, permits: Permits, sid: str, config: Config) -> None:
    """Get the records for a start, and release those of an earlier configuration. Raises :class:`ServiceError`."""
    if permits.find_holds(sid) is not None:
        request = request_names(host, sid, config)
        acquire(host, permits, request, lambda: not host.started.has(sid) and _flush(host, sid))


def _flush(host: ServiceHost, sid: str) -> bool:
    """Pass the barrier that a restart on the same node has left out, and return whether no write is left."""
    if not host.unflushed.has(sid):
        return True
    with suppress(ServiceError):
        return judge_end(host.observe_storage(sid)).answer is YES
    return False


def acquire(
    host: ServiceHost, permits: Permits, request: HoldRequest, may_replace: Callable[[], bool] | None = None
) -> None:
    """Raise :class:`ServiceError` unless the service has the records, or the cluster keeps none yet.

    That needs the store only if the service lacks one. A release that fails is left to the service's next start.
    ``may_replace`` verifies that the service uses nothing else of the request's slot.
    """
    sid = request.sid
    holdings = permits.holdings
    if (permitted := permits.find_holds(sid)) is None:
        return
    acquisition = None
    if may_replace and holdings.has_surplus(request, permitted):
        with holdings.verifying(sid):
            # Another start may have got its holds already, and has no start record yet.
            if not permits.has_parallel_changes(sid) and may_replace():
                acquisition = holdings.enqueue(replace(request, is_replacing=True), permitted)
    if acquisition is None:
        if holdings.has_all(request, permitted):
            return
        acquisition = holdings.enqueue(request, permitted)
    host.write_holds(holdings)
    if holdings.has_all(request, permitted):
        return
    if acquisition.rival:
        raise HoldTakenError(sid, acquisition.rival)
    raise ServiceError("the store has not confirmed that no other service holds what it needs", sid)


def acquire_all(host: ServiceHost, permits: Permits, requests: Iterable[HoldRequest]) -> None:
    """Ask for the records that running services lack, with one write. Raises :class:`HoldTakenError`."""
    holdings = permits.holdings
    waiting = []
    for request in requests:
        permitted = permits.find_holds(request.sid)
        if permitted and not holdings.has_all(request, permitted):
            waiting.append(holdings.enqueue(request, permitted))
    if waiting:
        host.write_holds(holdings)
    for acquisition in waiting:
        if acquisition.rival:
            raise HoldTakenError(acquisition.request.sid, acquisition.rival)

"""Where a unit has the permission to start, according to the documents."""

import pytest

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.start_permissions import PermissionChange, decide_permission
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import Disarm, ServiceRecord, Status
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings

SID = "unit:web"
REVOKE, KEEP, GRANT = PermissionChange


def decide(
    resource: Resource | None, record: ServiceRecord | None, disarm: Disarm | None = None, *, is_started: bool = True
) -> list[PermissionChange]:
    """Return the changes on the nodes a and b."""
    status = Status(services={SID: record} if record else {}, disarm=disarm)
    resources = {SID: resource} if resource else {}
    duties = (NodeDuties(node, status, resources, LrmStatus(), Settings()) for node in "ab")
    return [decide_permission(of_node, SID, is_started=is_started) for of_node in duties]


@pytest.mark.parametrize(
    ("state", "change"),
    [
        *((state, GRANT) for state in ("started", "freeze")),
        *((state, KEEP) for state in ("new", "request_stop", "relocate", "error", "fence")),
        *((state, REVOKE) for state in ("stopped", "request_start", "recovery")),
    ],
)
def test_managed_unit_gets_the_permission_only_where_it_was_started(state: str, change: PermissionChange) -> None:
    record = ServiceRecord(state, "a", "1")
    assert decide(Resource("a"), record) == [change, REVOKE]
    assert decide(Resource("a"), record, is_started=False) == [min(change, KEEP), REVOKE]


def test_unmanaged_unit_has_the_permission_once_the_master_has_released_it() -> None:
    resource = Resource("a", state="ignored")
    assert decide(resource, ServiceRecord("stopped", "a", "1")) == [REVOKE, REVOKE]
    assert decide(resource, None, is_started=False) == [GRANT, REVOKE]


def test_permission_follows_the_node_that_an_operator_names_in_a_pause() -> None:
    record = ServiceRecord("freeze", "a", "1")
    assert decide(Resource("b"), record, Disarm("ignore", "disarmed")) == [REVOKE, GRANT]
    assert decide(Resource("b"), record) == [KEEP, KEEP]  # the pause has ended, and the record follows next


def test_invalid_service_keeps_its_permission() -> None:
    assert decide(None, ServiceRecord("started", "a", "1")) == [KEEP, KEEP]

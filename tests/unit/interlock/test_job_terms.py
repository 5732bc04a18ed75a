"""The interlock gives each job at least the stored precautions, and vetoes the permissions of units."""

import pytest
from msgspec.structs import replace

from hacore.core.documents.document_keys import RESOURCES, SETTINGS
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.core.protocol.job_requests import CheckEnds, Job, KillServices, Spawn
from hacore.interlock.job_terms import enforce_terms
from hacore.interlock.owners import ABSENT, OwnerRecord
from tests.unit.interlock.interlock_bench import EMPTY_ORDER, WEB

CARELESS = Job("1", WEB, "request_stop", {}, shared_storage=False, is_safe_to_kill=True)
CAREFUL = Job("1", WEB, "request_stop", {})


def test_each_job_gets_the_stored_precautions(site, a):
    site.put(RESOURCES, {WEB: Resource("a", holds=["mount:/srv"])})
    a.run()
    expected = replace(CAREFUL, holds=("mount:/srv",))
    a.serve(a.interlock.spawn(CARELESS))
    assert a.get_first(Spawn).job == expected
    a.serve(a.interlock.check_ends([CARELESS]))
    assert [job for job, _ in a.get_first(CheckEnds).searches] == [expected]
    a.kill(replace(EMPTY_ORDER, jobs=(CARELESS,)))
    assert a.get_first(KillServices).jobs == (expected,)


@pytest.mark.parametrize("default", ["reset", "kill"])
@pytest.mark.parametrize("policy", ["default", "reset", "kill"])
@pytest.mark.parametrize("shared_storage", [False, True])
def test_correct_job_and_a_stricter_one_are_left_unchanged(site, default, policy, shared_storage):
    resource = Resource("a", if_isolated=policy, shared_storage=shared_storage, holds=["address:192.0.2.1"])
    settings = Settings(if_isolated=default)
    site.put(RESOURCES, {WEB: resource})
    site.put(SETTINGS, settings)
    is_safe = resource.is_safe_to_kill(settings)
    correct = replace(CAREFUL, shared_storage=shared_storage, is_safe_to_kill=is_safe, holds=("address:192.0.2.1",))
    stricter = replace(CAREFUL, holds=("mount:/srv", "address:192.0.2.1"))
    enforced = [enforce_terms(job, site.snapshot) for job in (CARELESS, correct, stricter)]
    assert enforced == [correct, correct, stricter]


@pytest.mark.parametrize(
    "resources", [{}, "invalid", {WEB: []}, {WEB: {"shared_storage": 0, "if_isolated": [], "holds": [1]}}]
)
def test_missing_or_invalid_settings_count_as_the_safe_default(site, resources):
    site.put(RESOURCES, resources)
    assert enforce_terms(CARELESS, site.snapshot) == CAREFUL


@pytest.mark.parametrize(
    ("record", "home", "is_forbidden"),
    [
        (OwnerRecord("guarded", "a"), "b", False),
        (OwnerRecord("guarded", "b", "a"), "b", False),
        (OwnerRecord("guarded", "b"), "a", True),
        (OwnerRecord("frozen", "b"), "b", True),
        (OwnerRecord("frozen", "b"), "a", False),
        (OwnerRecord("free"), "b", True),
        (OwnerRecord("free"), "a", False),
        (ABSENT, "b", False),
    ],
)
def test_units_have_no_permission_beside_another_owner(site, a, record, home, is_forbidden):
    site.configure({WEB: home})
    site.put_record(record)
    a.read()
    assert a.ownership.forbids_units(WEB) is is_forbidden

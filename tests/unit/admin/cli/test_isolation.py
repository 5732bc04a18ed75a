"""The declaration that a service is safe to kill."""

import pytest

from hacore.core.documents.resources import resources_of
from hacore.core.documents.settings_document import settings_of
from hacore.core.documents.validation import DocumentFilter
from tests.unit.admin.cli.fake_cluster import RESOURCES, FakeCluster, resource

WEB = "proc:web"


def is_declared(cluster: FakeCluster) -> bool:
    seen = cluster.snapshot()
    return resources_of(seen)[WEB].is_safe_to_kill(settings_of(seen))


@pytest.mark.parametrize(
    ("service", "setting", "expected"),
    [("default", "reset", False), ("kill", "reset", True), ("default", "kill", True), ("reset", "kill", False)],
)
def test_service_outranks_the_setting(cluster: FakeCluster, service: str, setting: str, expected: bool) -> None:
    cluster.put(RESOURCES, {WEB: resource("node1", if_isolated="reset")})
    cluster.run_ok(f"cluster set if_isolated={setting}")
    assert not is_declared(cluster)
    cluster.run_ok(f"set {WEB} --if-isolated", service)
    assert is_declared(cluster) == expected


def test_cluster_file_declares_only_with_if_isolated(cluster: FakeCluster) -> None:
    cluster.apply(f'[services."{WEB}"]\ncommand = "web"\nshared_storage = false\n')
    assert not is_declared(cluster)

    cluster.apply(f'[services."{WEB}"]\ncommand = "web"\nif_isolated = "kill"\n')
    assert is_declared(cluster)
    assert 'if_isolated = "kill"' in cluster.run_ok("export")


def test_retired_field_that_demanded_a_reset_is_not_ignored(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {WEB: {**resource("node1"), "reset_if_fenced": True}})
    assert resources_of(DocumentFilter().apply(cluster.snapshot()))[WEB].if_isolated == "reset"


@pytest.mark.parametrize("field", ["stopped_members", "optional_members"])
def test_retired_list_of_members_is_not_ignored(cluster: FakeCluster, field: str) -> None:
    cluster.put(RESOURCES, {WEB: {**resource("node1"), field: ["db"]}})
    documents = DocumentFilter()
    assert WEB not in resources_of(documents.apply(cluster.snapshot()))
    assert field in str(*documents.invalid_parts)

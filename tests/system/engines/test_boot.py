"""A node boots after its services have been recovered, and its engines start what they are configured to start."""

from contextlib import suppress

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import CommandError, ServiceOptions, expect_error, has_condition, quote
from tests.system.engines.lab import LAB_MARKS, EngineCluster

pytestmark = [*LAB_MARKS, pytest.mark.once]

GUEST = {"agent": "heartbeat:VirtualDomain", "parameters.config": "/srv/app.xml", "parameters.force_stop": "true"}


@pytest.mark.parametrize(
    ("sid", "options", "advice"),
    [
        ("unit:app", ServiceOptions(holds=["container:app"]), quote("restart policy") + " unless-stopped"),
        ("ocf:app", ServiceOptions(set=GUEST), "virsh autostart --disable app"),
    ],
    ids=["compose", "libvirt"],
)
def test_service_that_its_engine_would_start_at_boot_is_refused(
    cluster: EngineCluster, sid: str, options: ServiceOptions, advice: str
) -> None:
    """The starter appears after `hacore add`, so the nodes themselves must refuse it."""
    for machine in cluster.both:
        machine.write_project("app")
        machine.define_guest("app")
    cluster.add(sid, **options | ServiceOptions(state="stopped"))
    for machine in cluster.both:
        machine.write_project("app", "unless-stopped")
        machine.run_ok("virsh autostart app; cd /srv/app; docker compose create")
    with suppress(CommandError):
        cluster.a.operator.start(sid, no_wait=True)

    def was_attempted() -> bool:
        warnings = cluster.a.operator.status().warnings
        return cluster.a.is_running("app") or any(advice in warning.text for warning in warnings)

    cluster.wait_for("an attempt", was_attempted)
    assert not cluster.list_copies("app"), "it would run twice after a power loss"
    assert has_condition(cluster.b.operator.doctor(), WarningCode.SERVICE_OTHER_STARTER, sid, advice)


@pytest.mark.search
def test_guest_that_gets_autostart_later_is_stopped_after_the_boot(cluster: EngineCluster) -> None:
    for machine in cluster.both:
        machine.define_guest("app")
    cluster.add("ocf:app", set=GUEST)
    cluster.wait_for_state("ocf:app", ServiceState.RUNNING)
    cluster.a.run_ok("virsh autostart app")
    cluster.a.power_off()
    cluster.wait_until_on_b("app")
    cluster.a.boot()
    cluster.wait_for_success(cluster.a, "journalctl -b | grep 'New machine qemu-.*-app'")
    cluster.wait_for("the end of the second copy", lambda: not cluster.a.is_running("app"))
    assert cluster.b.is_running("app")


@pytest.mark.search
def test_guest_that_libvirt_starts_on_another_node_gets_no_time_to_write(cluster: EngineCluster) -> None:
    """It ignores the request to shut down, and its timeout is longer than the test waits."""
    for machine in cluster.both:
        machine.define_guest("app")
    cluster.a.run_ok("virsh undefine --keep-nvram app")
    cluster.add("libvirt:app", set={"file": "/srv/app.xml"}, stop_timeout=3600)
    cluster.b.run_ok("virsh start app")
    cluster.wait_for_stop_of_copy("libvirt:app")
    assert cluster.list_copies("app") == ["a"]


def test_container_and_guest_of_inactive_units_are_stopped_after_the_boot(cluster: EngineCluster) -> None:
    for machine in cluster.both:
        machine.write_project("app")
        machine.define_guest("vm")
        machine.write_unit("vm", "Type=oneshot\nRemainAfterExit=yes\nExecStart=virsh start vm")
    cluster.add("group:both", members="unit:app,unit:vm", holds=["container:app", "guest:vm"])
    cluster.wait_for_state("group:both", ServiceState.RUNNING)
    cluster.a.run_ok("docker update --restart=always app-web-1; virsh autostart vm")
    cluster.a.power_off()
    cluster.wait_until_on_b("vm")
    cluster.a.boot()
    cluster.a.run_ok("systemctl start docker")
    cluster.wait_for_success(cluster.a, "journalctl -b | grep second_copy")
    cluster.wait_for("the end of both", lambda: not any(map(cluster.a.is_running, ("app", "vm"))))
    assert cluster.a.has("journalctl -b | grep 'New machine qemu-.*-vm' && journalctl -b | grep 'Started docker-'")
    assert all(map(cluster.b.is_running, ("app", "vm")))


@pytest.mark.search
def test_running_service_with_a_restart_policy_is_not_added(cluster: EngineCluster) -> None:
    cluster.a.write_project("app", "always")
    cluster.a.define_guest("other")
    cluster.a.run_ok("systemctl start app; virsh autostart other")
    with expect_error(ErrorKind.REFUSED, quote("restart policy") + " always"):
        cluster.a.operator.add("unit:app", node="a", holds=["container:app"])
    assert "unit:app" not in cluster.a.operator.export().get("services", {})
    findings = cluster.a.operator.doctor()
    for advice in ("docker update --restart=no app-web-1", "virsh autostart --disable other"):
        assert has_condition(findings, WarningCode.AUTOSTART_FOUND, "", advice)

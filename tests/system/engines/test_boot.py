"""A node boots after its services have been recovered, and its engines start what they are configured to start."""

import pytest

from tests.system.engines.lab import LAB_MARKS, EngineCluster

pytestmark = LAB_MARKS

GUEST = "--set agent=heartbeat:VirtualDomain --set parameters.config=/srv/app.xml --set parameters.force_stop=true"


@pytest.mark.parametrize(
    ("sid", "options", "advice"),
    [
        ("unit:app", "--holds container:app", "restart policy unless-stopped"),
        ("ocf:app", GUEST, "virsh autostart --disable app"),
    ],
    ids=["compose", "libvirt"],
)
def test_service_that_its_engine_would_start_at_boot_is_refused(
    cluster: EngineCluster, sid: str, options: str, advice: str
) -> None:
    """The starter appears after `hacore add`, so the nodes themselves must refuse it."""
    for machine in cluster.both:
        machine.write_project("app")
        machine.define_guest("app")
    cluster.add(sid, f"{options} --state stopped")
    for machine in cluster.both:
        machine.write_project("app", "unless-stopped")
        machine.run_ok("virsh autostart app; cd /srv/app; docker compose create")
    cluster.a.run(f"hacore start {sid} --no-wait")
    cluster.wait_for("an attempt", lambda: cluster.a.is_running("app") or advice in cluster.a.run_ok("hacore status"))
    assert not cluster.list_copies("app"), "it would run twice after a power loss"
    assert advice in cluster.b.run_ok("hacore doctor | sed -n '/^FAIL .service/,/^$/p'")


def test_guest_that_gets_autostart_later_is_stopped_after_the_boot(cluster: EngineCluster) -> None:
    for machine in cluster.both:
        machine.define_guest("app")
    cluster.add("ocf:app", GUEST)
    cluster.wait_for_state("ocf:app", "running")
    cluster.a.run_ok("virsh autostart app")
    cluster.a.power_off()
    cluster.wait_until_on_b("app")
    cluster.a.boot()
    cluster.wait_for_success(cluster.a, "journalctl -b | grep 'New machine qemu-.*-app'")
    cluster.wait_for("the end of the second copy", lambda: not cluster.a.is_running("app"))
    assert cluster.b.is_running("app")


def test_guest_that_libvirt_starts_on_another_node_gets_no_time_to_write(cluster: EngineCluster) -> None:
    """It ignores the request to shut down, and its timeout is longer than the test waits."""
    for machine in cluster.both:
        machine.define_guest("app")
    cluster.a.run_ok("virsh undefine --keep-nvram app")
    cluster.add("libvirt:app", "--set file=/srv/app.xml --stop-timeout 3600")
    cluster.b.run_ok("virsh start app")
    cluster.wait_for_success(cluster.a, "hacore status | grep 'second copy .* was stopped on b'")
    assert cluster.list_copies("app") == ["a"]


def test_container_and_guest_of_inactive_units_are_stopped_after_the_boot(cluster: EngineCluster) -> None:
    for machine in cluster.both:
        machine.write_project("app")
        machine.define_guest("vm")
        machine.write_unit("vm", "Type=oneshot\nRemainAfterExit=yes\nExecStart=virsh start vm")
    cluster.add("group:both", "--members unit:app,unit:vm --holds container:app --holds guest:vm")
    cluster.wait_for_state("group:both", "running")
    cluster.a.run_ok("docker update --restart=always app-web-1; virsh autostart vm")
    cluster.a.power_off()
    cluster.wait_until_on_b("vm")
    cluster.a.boot()
    cluster.a.run_ok("systemctl start docker")
    cluster.wait_for_success(cluster.a, "journalctl -b | grep second_copy")
    cluster.wait_for("the end of both", lambda: not any(map(cluster.a.is_running, ("app", "vm"))))
    assert cluster.a.has("journalctl -b | grep 'New machine qemu-.*-vm' && journalctl -b | grep 'Started docker-'")
    assert all(map(cluster.b.is_running, ("app", "vm")))


def test_running_service_with_a_restart_policy_is_not_added(cluster: EngineCluster) -> None:
    cluster.a.write_project("app", "always")
    cluster.a.define_guest("other")
    cluster.a.run_ok("systemctl start app; virsh autostart other")
    assert "restart policy always" in cluster.a.run("hacore add unit:app --node a --holds container:app").stderr
    assert "unit:app" not in cluster.a.run_ok("hacore export")
    warnings = cluster.a.run_ok("hacore doctor | sed -n '/^WARN/,/^$/p'")
    assert "docker update --restart=no app-web-1" in warnings
    assert "virsh autostart --disable other" in warnings

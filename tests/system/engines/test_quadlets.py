"""Quadlets need no declaration, because Podman labels each container with the unit that has created it."""

from collections.abc import Iterator

import pytest

from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.findings.codes import WarningCode
from hacore.core.operations.driver import StartRefusedError
from tests.support.cluster_operator import has_warning
from tests.system.engines.lab import IMAGE, LAB_MARKS, EngineCluster, EngineMachine

pytestmark = [*LAB_MARKS, pytest.mark.once]

DIRECTORY = "/etc/containers/systemd"
PROGRAMS = {"unit:single": ["single"], "unit:shop-pod": ["shop-web", "shop-db"], "unit:app": ["app-web", "app-db"]}

# The machines lack catatonit, from which Podman would build this image.
USE_INFRA_IMAGE = """
tar -cC /run/image . | podman import -c 'ENV PATH=/bin' -c 'ENTRYPOINT ["/bin/work", "infra"]' - localhost/infra
mkdir -p /etc/containers/containers.conf.d
printf '[engine]\ninfra_image="localhost/infra"\n' > /etc/containers/containers.conf.d/infra.conf
"""
LIST_AUTOSTARTS = (
    "python3 -Pc 'from hacore.services.holds import autostarts; print(autostarts.list_autostarts(is_boot_only=True))'"
)


def write_container(machine: EngineMachine, name: str, *lines: str) -> None:
    settings = "[Container]", f"Image={IMAGE}", f"Exec=work {name}", *lines
    machine.write(f"{DIRECTORY}/{name}.container", "\n".join(settings))


def write_kube(machine: EngineMachine, *spec: str) -> None:
    """Write app.kube, whose pod has two containers and an init container."""

    def describe(name: str, command: str) -> str:
        return f"{{name: {name}, image: '{IMAGE}', imagePullPolicy: Never, command: [{command}]}}"

    containers = ", ".join(describe(name, f"work, app-{name}") for name in ("web", "db"))
    lines = f"initContainers: [{describe('init', 'sync')}]", f"containers: [{containers}]", *spec
    machine.write("/srv/app.yaml", "\n  ".join(("apiVersion: v1\nkind: Pod\nmetadata: {name: app}\nspec:", *lines)))
    machine.write(f"{DIRECTORY}/app.kube", "[Kube]\nYaml=/srv/app.yaml\nNetwork=none")
    machine.run_ok("systemctl daemon-reload")


@pytest.fixture(scope="module")
def prepared(machine: EngineMachine) -> EngineMachine:
    machine.run_ok(USE_INFRA_IMAGE)
    return machine


@pytest.fixture
def podman(prepared: EngineMachine) -> Iterator[EngineMachine]:
    yield prepared
    prepared.run(f"""set +e; systemctl disable podman-restart; systemctl stop app single; podman pod rm -af -t 0
        podman rm -af -t 0; systemctl reset-failed; rm -rf /run/hacore {DIRECTORY}/*; systemctl daemon-reload""")


def test_pod_of_a_kube_file_pins_no_neighbour_but_vetoes_its_own_kill(podman: EngineMachine) -> None:
    write_kube(podman)
    neighbour = podman.open("proc:plain", {"command": "exec sleep 1000"}).start()
    service = podman.open("unit:app").start()
    podman.run_ok("systemctl start app")
    assert service("list_side_effects") == []
    assert "container:app.service" in service.find_escape()
    assert not neighbour.find_escape()
    neighbour.stop(20)


@pytest.mark.parametrize(
    "fault", [f"rm {DIRECTORY}/app.kube; systemctl daemon-reload", "sed -i 's/name: app}/name: new}/' /srv/app.yaml"]
)
def test_stop_ends_the_containers_that_the_unit_leaves(podman: EngineMachine, fault: str) -> None:
    """After either change, `podman kube down` does not end the pod."""
    write_kube(podman)
    service = podman.open("unit:app").start()
    podman.run_ok(f"systemctl start app; {fault}; systemctl kill --signal KILL app; systemctl stop app")
    assert podman.is_running("app-db")
    service.stop(60)
    assert not any(map(podman.is_running, ("app-web", "app-db", "infra")))


def test_container_outside_the_control_group_of_its_unit_is_managed(podman: EngineMachine) -> None:
    write_container(podman, "single", "CgroupsMode=no-conmon")
    podman.run_ok("systemctl daemon-reload")
    service = podman.open("unit:single").start()
    podman.run_ok("systemctl start single")
    assert service("list_side_effects") == []
    assert "container:single.service" in service.find_escape()
    service.stop(30)


def test_policy_of_a_kube_file_is_refused_only_if_podman_acts_on_it_at_boot(podman: EngineMachine) -> None:
    write_kube(podman)
    service = podman.open("unit:app").start()
    podman.run_ok("systemctl start app")
    assert podman.run_ok(LIST_AUTOSTARTS).strip() == "[]"
    podman.run_ok("systemctl enable podman-restart")
    assert "container:app.service" in podman.run_ok(LIST_AUTOSTARTS)
    service.stop(60)
    with pytest.raises(StartRefusedError, match="restartPolicy: Never") as refusal:
        service.start()
    write_kube(podman, "restartPolicy: Never")
    assert not service("check_starters").found
    write_kube(podman)
    podman.run_ok(str(refusal.value).split("`")[1])
    assert not service("check_starters").found


def test_quadlets_are_added_with_one_command_and_move_and_recover(cluster: EngineCluster) -> None:
    for machine in cluster.both:
        machine.run_ok(USE_INFRA_IMAGE)
        write_container(machine, "single")
        machine.write(f"{DIRECTORY}/shop.pod", "[Pod]\nNetwork=none")
        for name in PROGRAMS["unit:shop-pod"]:
            write_container(machine, name, "Pod=shop.pod")
        write_kube(machine, "restartPolicy: Never")
    assert "use the id unit:shop-pod" in cluster.a.run("hacore add unit:shop.pod").stderr
    for sid, programs in PROGRAMS.items():
        cluster.a.operator.add(sid, node="a")
        cluster.a.operator.move(sid, "b")
        cluster.wait_until_on_b(programs[-1])
        assert all(cluster.list_copies(name) == ["b"] for name in programs)
    for sid in ("unit:shop-pod", "unit:app"):
        victim = PROGRAMS[sid][-1]
        cluster.wait_for_state(sid, ServiceState.RUNNING)
        cluster.b.run_ok(f"pkill -KILL -f '^/bin/sh /bin/work {victim}$'")
        cluster.wait_for_success(cluster.b, f"hacore history {sid} | grep {victim}")
        cluster.wait_until_on_b(victim)
        cluster.wait_for_state(sid, ServiceState.RUNNING)
    cluster.b.operator.move("unit:app", "a")  # the infra container has another name after each start
    assert not has_warning(cluster.a.operator.status(), WarningCode.SIDE_EFFECT, "unit:app")

    # As podman-restart.service would after a boot, start the pod on the standby without its unit.
    cluster.b.run_ok("PODMAN_SYSTEMD_UNIT=app.service podman kube play --network none /srv/app.yaml")
    cluster.wait_for_stop_of_copy("unit:app")
    assert cluster.list_copies("app-db") == ["a"]

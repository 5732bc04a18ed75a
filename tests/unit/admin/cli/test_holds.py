"""Declarations of what a service holds, and the dismissal of a warning. Units are in tests/system/services."""

import shlex
from pathlib import Path

import pytest
from click.testing import Result

from hacore.admin.api import hold_confirmation
from hacore.admin.api.status_reader import build_status
from hacore.admin.cli.service_commands import Dismissal
from hacore.admin.cli.status_text import judge_for_plugin
from hacore.admin.explain.state_metrics import list_state_samples
from hacore.admin.explain.vocabulary import ServiceState
from hacore.admin.explain.why import explain
from hacore.core.documents.checks import UNMONITORED
from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.lrm_status import RequestAnswer, ServiceReport
from hacore.core.documents.node_reports import AUTOSTART_REPORT
from hacore.core.documents.resources import resources_of
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.requests import do_nothing
from hacore.core.protocol.service_results import WHOLE, Health, HoldsReport, HoldState
from hacore.node.history.cluster_history import ClusterHistory
from hacore.services.engines import ListedContainer
from tests.support.finding_examples import with_health, with_members
from tests.support.json_answers import decode_answer
from tests.unit.admin.cli.fake_cluster import (
    ONLINE,
    RESOURCES,
    FakeCluster,
    make_record,
    make_report,
    make_success,
    resource,
)
from tests.unit.admin.cli.transcript import compare_with_golden

WEB, DB, MOUNT = "proc:web", "proc:db", "mount:/mnt/backup"


@pytest.mark.parametrize(
    ("command", "advice", "hold"),
    [
        ("exec /usr/bin/docker run --rm image", "the type container", "container:web"),
        ("cd /srv;docker-compose up", "the type container", "container:srv"),
        ("sleep 4; podman rm web; podman run -d image", "the type container", "container:web"),
        ("sh -c 'virsh start db'", "the type libvirt", "guest:db"),
        ("qm start 100", "the type vm or ct", "guest:100"),
        ("mount /dev/sdb /srv && exec ./server", "heartbeat:Filesystem", "mount:/srv"),
        ("podman rm web\npodman run -d image", "the type container", "container:web"),
        ("cd /srv && exec ./docker-compose up", "the type container", "container:srv"),
        ("/usr/libexec/docker/cli-plugins/docker-compose up", "the type container", "container:srv"),
        ("virt-install --import --name db", "the type libvirt", "guest:db"),
        ("lxc-start -n db", "--holds guest:NAME", "guest:db"),
        ("sudo incus start db", "--holds guest:NAME", "guest:db"),
        ("systemd-mount /dev/sdb /srv", "heartbeat:Filesystem", "mount:/srv"),
        ("mount.ntfs-3g /dev/sdb /srv", "heartbeat:Filesystem", "mount:/srv"),
    ],
)
def test_command_that_hands_over_its_work_needs_a_declaration(
    cluster: FakeCluster, command: str, advice: str, hold: str
) -> None:
    add = f"add {WEB} --node node1 --command {shlex.quote(command)}"
    assert advice in cluster.run_refused(add)
    assert advice in cluster.run_refused(f"{add} --holds address:192.0.2.7")
    cluster.run_ok(f"{add} --holds", hold)
    assert advice in cluster.run_refused(f"set {WEB} --holds ''")
    cluster.run_ok(f"set {WEB} --holds nothing")


@pytest.mark.parametrize(
    "command",
    [
        "exec ./server --mount /srv",
        "du /var/lib/docker -s",
        "umount /srv",
        "mount | grep -q /srv && exec ./server",
        "cd /srv/docker && DATA=/var/lib/docker ./server",
        "exec /usr/bin/dockerd -D",
        "supervisor run --restart always",
    ],
)
def test_similar_word_needs_no_declaration(cluster: FakeCluster, command: str) -> None:
    cluster.run_ok(f"add {WEB} --node node1 --command", command)


@pytest.mark.parametrize(
    "command", ["docker --debug container run --restart=always image", "podman create --restart 'on-failure:3' image"]
)
def test_restart_option_is_refused_despite_a_declaration(cluster: FakeCluster, command: str) -> None:
    assert "remove --restart" in cluster.run_refused(f"add {WEB} --command", command, "--holds", "container:web")


@pytest.mark.parametrize(("command", "hold"), [("podman run image", "container:web"), ("virsh start db", "guest:db")])
def test_declaration_is_not_enough_for_the_engine_of_a_user(cluster: FakeCluster, command: str, hold: str) -> None:
    add = f"add {WEB} --command '{command}' --holds {hold} --set"
    assert "run it as root" in cluster.run_refused(f"{add} user=daemon")
    cluster.run_ok(f"{add} user=root")
    assert "run it as root" in cluster.run_refused(f"set {WEB} --set user=daemon")


def test_engine_of_root_may_be_called_through_sudo(cluster: FakeCluster) -> None:
    add = f"add {WEB} --user daemon --holds container:web --command"
    for line in ("sudo -u app podman run web", "sudo true;podman run web", "sudo podman rm a; podman run web"):
        assert "run it as root" in cluster.run_refused(add, line)
    cluster.run_ok(f"{add} 'sudo podman rm web; exec /usr/bin/sudo -n /usr/bin/podman run web'")


def test_declaration_is_not_enough_for_an_engine_whose_containers_a_stop_cannot_find(cluster: FakeCluster) -> None:
    add = f"add {WEB} --command 'nerdctl run --name web image' --holds"
    assert "Docker or Podman" in cluster.run_refused(f"{add} container:web")
    cluster.run_ok(f"{add} nothing")


def test_mount_must_be_declared_without_symbolic_links(cluster: FakeCluster, tmp_path: Path) -> None:
    (link := tmp_path / "link").symlink_to("/srv")
    assert cluster.run_refused(f"add {WEB} --command true --holds mount:{link}").endswith("as mount:/srv")


def test_container_can_be_declared_by_its_whole_id() -> None:
    container = ListedContainer("docker", "1f" * 32, "web", "no", is_running=True, project="")
    assert f"container:{container.id}" in container.names


@pytest.mark.parametrize(
    "hold",
    [
        *("web", "container:nginx:latest", "container:web,db", "guest:web,guest:db", "mount:/srv,mount:/opt"),
        *("mount:srv", "mount:/srv/", "mount:/opt/../srv", "address:192.0.2.7/24", "address:2001:db8:0::1"),
    ],
)
def test_declaration_that_a_stop_would_never_find_is_refused(cluster: FakeCluster, hold: str) -> None:
    refused = cluster.run(f"add {WEB} --command true --holds", hold)
    assert refused.exit_code
    assert "write" in refused.output


@pytest.mark.parametrize("hold", ["container:shop", MOUNT])
def test_two_services_cannot_hold_the_same_thing(cluster: FakeCluster, hold: str) -> None:
    add = "add --command ./run --holds"
    cluster.run_ok(f"{add} {hold} {WEB} --node node1")
    assert f"{WEB} holds {hold}" in cluster.run_refused(f"{add} {hold} {DB} --node node2")
    cluster.run_ok(f"{add} nothing {DB} --node node2")
    cluster.run_ok(f"{add} nothing proc:third --node node2")
    assert f"{WEB} holds {hold}" in cluster.run_refused(f"set {DB} --holds", hold)


TYPES = {
    "container:web": "container:web --set image=nginx",
    "container:shop": "ocf:app --set agent=heartbeat:docker-compose --set parameters.dirpath=/srv/shop",
    "address:192.0.2.7": "ocf:vip --set agent=heartbeat:IPaddr2 --set parameters.ip=192.0.2.7",
    "address:192.0.2.8": "ip:web --set ip=192.0.2.8/24",
    "mount:/srv": "ocf:disk --set agent=heartbeat:Filesystem --set parameters.device=UUID=1 "
    "--set parameters.directory=/srv --set parameters.fstype=ext4",
    "guest:db": "libvirt:db --set file=/srv/db.xml",
    "unit:db.service": "unit:db",
}


@pytest.mark.parametrize("hold", TYPES)
def test_service_cannot_declare_what_the_type_of_another_manages(cluster: FakeCluster, hold: str) -> None:
    cluster.mark_updated()
    with cluster.replace_sleep(do_nothing):
        cluster.run_ok(f"add {WEB} --command ./run --holds {hold}")
        assert f"{WEB} holds {hold}" in cluster.run_refused(f"add {TYPES[hold]}")
        cluster.run_ok(f"set {WEB} --holds nothing")
        cluster.run_ok(f"add {TYPES[hold]}")
        assert f"manages {hold} already" in cluster.run_refused(f"set {WEB} --holds {hold}")


def test_holder_that_is_added_meanwhile_is_found(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    def add_rival(*_: object) -> None:
        cluster.put(RESOURCES, {DB: resource("node2", holds=[MOUNT])})

    monkeypatch.setattr("hacore.admin.api.change_checks.check_holds", add_rival)
    result = cluster.run(f"add {WEB} --node node1 --command ./run --holds {MOUNT}")
    assert f"{DB} holds {MOUNT}" in result.output
    assert WEB not in cluster.resources


def test_change_and_cluster_file_are_checked(cluster: FakeCluster) -> None:
    cluster.configure(WEB)
    assert "--holds guest:NAME" in cluster.run_refused(f"set {WEB} --command 'virsh start db'")
    group = '[services."group:shop"]\nmembers = ["proc:app"]\napp.command = "docker start -a app"\n'
    assert "calls docker" in cluster.apply_refused(group)
    cluster.apply(group + 'holds = ["container:app"]\n')
    assert '"container:app"' in cluster.run_ok("export")


@pytest.fixture
def warned(cluster: FakeCluster) -> FakeCluster:
    """A cluster in which a mount has appeared on node1 while both services were starting."""
    records = {sid: make_record("started", "node1", sid, running=True) for sid in (WEB, DB)}
    cluster.put(RESOURCES, {WEB: resource("node1"), DB: resource("node1")})
    cluster.put(STATUS, {"master": "node1", "nodes": ONLINE, "services": records})
    cluster.write(**make_report("node1", {sid: make_success(sid, side_effects=[MOUNT]) for sid in records}))
    return cluster


@pytest.mark.parametrize(
    "words",
    [
        f"move {WEB} node2 --restart",
        f"move {WEB} node2",
        f"remove {WEB} --stop",
        f"remove {WEB} --leave-running",
        f"set {WEB} --state unmanaged",
    ],
)
def test_service_with_a_warning_stays(warned: FakeCluster, words: str) -> None:
    assert f"`hacore node dismiss {MOUNT}`" in warned.run_refused(words)


@pytest.mark.parametrize("words", [f"node dismiss {MOUNT}", f"set {DB} --holds {MOUNT}"])
def test_one_command_of_the_warning_releases_all_services(warned: FakeCluster, words: str) -> None:
    assert f"`hacore {words}`" in warned.run_flat("status")
    warned.run_ok(words)
    assert MOUNT not in warned.run("status").output
    warned.run_ok(f"move {WEB} node2")


def test_stopped_service_cannot_declare_what_it_has_left(warned: FakeCluster) -> None:
    status = warned.value(STATUS)
    status["services"][DB] |= {"state": "stopped", "running": False}
    warned.put(STATUS, status)
    assert f"end {MOUNT} by hand" in warned.run_refused(f"set {DB} --holds {MOUNT}")
    warned.run_ok(f"set {DB} --holds mount:/srv")
    warned.run_ok(f"set {WEB} --holds {MOUNT}")


def test_dismissal_reports_its_services(warned: FakeCluster) -> None:
    answer = decode_answer(warned.run(f"node dismiss {MOUNT} --json"), Dismissal)
    assert (answer.changed, answer.services) == (True, [DB, WEB])


def test_dismissal_needs_a_warning_and_outlasts_a_cluster_file(warned: FakeCluster) -> None:
    file = warned.write_file(warned.run_ok("export"))
    with compare_with_golden("node dismiss", warned.directory) as shell:
        shell.run_each("node dismiss", "mount:/mnt", f"{MOUNT} --dry-run", MOUNT)
    warned.run_ok("apply", file)
    assert warned.resources[WEB]["dismissed"] == [MOUNT]


def test_add_gives_all_its_refusals_at_once(cluster: FakeCluster) -> None:
    cluster.run_ok(f"add {DB} --node node1 --command ./run --holds address:192.0.2.7")
    command = "mount /dev/sdb /srv; virsh start db; docker run --restart always image; docker wait web"
    refused = cluster.run(f"add {WEB} --node node1 --holds address:192.0.2.7 --command", command)
    refusals = [" ".join(text.split()) for text in refused.output.split("hacore: ")[1:]]
    causes = f"{DB} holds address", "restart policy always", "calls docker", "calls virsh", "calls mount"
    assert len(refusals) == len(causes)
    assert all(cause in refusal for cause, refusal in zip(causes, refusals, strict=True))
    assert WEB not in cluster.resources


def publish_autostart(cluster: FakeCluster, node: str, *names: str) -> None:
    cluster.put(AUTOSTART_REPORT.key(node), [{"names": [*names], "cause": "it has a policy", "advice": "remove that"}])


@pytest.mark.parametrize("words", ["node dismiss container:wiki", f"set {DB} --holds container:wiki-web-1"])
def test_container_that_starts_at_boot_is_a_warning_until_it_is_settled(warned: FakeCluster, words: str) -> None:
    warned.run_ok(f"node dismiss {MOUNT}")
    publish_autostart(warned, "node2", "container:wiki", "container:wiki-web-1")
    assert "`hacore node dismiss container:wiki`" in warned.run_flat("status")
    warned.run_ok(words)
    assert "container:wiki " not in warned.run_flat("status")


def test_container_that_starts_at_boot_is_no_warning_without_a_command_or_a_unit(cluster: FakeCluster) -> None:
    publish_autostart(cluster, "node1", "container:wiki")
    assert "container:wiki" not in cluster.run("status").output
    assert "no warning that can be dismissed" in cluster.run_refused("node dismiss container:wiki")


# ------------------------------------------------------------------------------ what the running service really has

SHOP = "container:shop"
POLICY = Reason(Cause.OTHER, "", "the container shop-web-1 has the restart policy always", advice="remove that setting")


def report_shop(state: HoldState, *, is_adopted: bool = True) -> dict[str, ServiceReport]:
    return {WEB: ServiceReport(holds=HoldsReport({SHOP: state}, is_adopted))}


def change_holds(cluster: FakeCluster, command: str) -> Result:
    """Declare SHOP with `set` or `apply`, and wait for the result."""
    if command == "apply":
        file = cluster.write_file(f'[services."{WEB}"]\ncommand = "exec sleep 1000"\nholds = ["{SHOP}"]\n')
        return cluster.run("apply --timeout 100", file)
    if WEB in (cluster.resources or {}):
        return cluster.run(f"set {WEB} --holds {SHOP} --comment new --timeout 100")
    return cluster.run(f"add {WEB} --node node1 --command ./run --holds {SHOP} --timeout 100")


@pytest.mark.parametrize("is_new", [False, True])
@pytest.mark.parametrize("command", ["add or set", "apply"])
@pytest.mark.parametrize("state", [HoldState.MISSING, HoldState.ACTIVE, HoldState.UNKNOWN])
def test_hold_that_the_running_service_lacks_is_refused(
    cluster: FakeCluster, state: HoldState, command: str, is_new: bool
) -> None:
    cluster.mark_updated()
    cluster.put(RESOURCES, {} if is_new else {WEB: resource("node1")})
    before = resources_of(cluster.snapshot())
    with cluster.run_master(reports=report_shop(state)):
        result = change_holds(cluster, command)
    if state is HoldState.MISSING:
        assert result.exit_code == 1
        assert f"without {SHOP}" in " ".join(result.output.split())
        assert resources_of(cluster.snapshot()) == before
    else:
        assert result.exit_code == 0, result.output
        assert cluster.resources[WEB]["holds"] == [SHOP]
        assert "proposed_holds" not in cluster.resources[WEB]


def test_add_fails_if_the_start_does_not_create_the_hold(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hold_confirmation, "LATE_HOLD_S", 0.0)
    with cluster.run_master(reports=report_shop(HoldState.MISSING, is_adopted=False)):
        result = change_holds(cluster, "add")
    assert result.exit_code == 1
    assert f"was never seen to have {SHOP}" in " ".join(result.output.split())
    assert WEB in cluster.resources


def test_add_fails_with_the_complete_declaration_of_what_its_start_has_created(cluster: FakeCluster) -> None:
    holds = HoldsReport({"mount:/srv": HoldState.ACTIVE, "container:typo": HoldState.MISSING}, starter=POLICY)
    with cluster.run_master(reports={WEB: ServiceReport(side_effects=[SHOP], holds=holds)}):
        result = cluster.run(f"add {WEB} --command ./run --holds mount:/srv --holds container:typo --timeout 100")
    text = " ".join(result.output.split())
    assert result.exit_code == 1
    assert POLICY.text in text
    assert f"{POLICY.advice}; then run `hacore set {WEB} --holds mount:/srv --holds {SHOP}`" in text


def test_stored_service_whose_hold_was_never_seen_cannot_move_until_that_is_corrected(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {WEB: resource("node1", holds=[SHOP])})
    with cluster.run_master():
        cluster.run_round(reports=report_shop(HoldState.MISSING))
        assert cluster.list_warnings("hold_missing").keys() == {WEB}
        assert f"`hacore set {WEB} --holds NAME`" in cluster.run_refused(f"move {WEB} node2")
        cluster.run_ok(f"set {WEB} --holds nothing")
        cluster.run_ok(f"move {WEB} node2")


def test_service_without_evidence_of_life_is_not_called_running(cluster: FakeCluster) -> None:
    answers = {str(number): RequestAnswer(health={WHOLE: Health(UNMONITORED)}) for number in range(20)}
    with cluster.run_master(reports={WEB: ServiceReport(answers)}):
        assert "nothing shows whether it works" in cluster.run_flat(f"add {WEB} --command ./run --timeout 100")
    view = with_health(UNMONITORED).build_view()
    status = build_status(view)
    assert (status.service_states[WEB], status.summary.running) == (ServiceState.UNMONITORED, 0)
    assert judge_for_plugin(status, WEB)[0] == "WARNING"
    assert "running" not in explain(view, ClusterHistory(), WEB).text
    assert ("hacore_service_running", [WEB], 0) in list_state_samples(view)


def test_group_runs_although_one_member_has_no_evidence_of_life() -> None:
    view = with_members({"proc:a": {"state": UNMONITORED}}).build_view()
    status = build_status(view)
    assert status.service_states[WEB] is ServiceState.RUNNING
    assert [member.state for member in status.services[WEB].members] == [UNMONITORED, "running"]
    assert judge_for_plugin(status, WEB)[0] == "OK"
    samples = [*list_state_samples(view)]
    assert ("hacore_service_running", [WEB], 1) in samples
    assert ("hacore_service_monitored", [WEB], 0) in samples

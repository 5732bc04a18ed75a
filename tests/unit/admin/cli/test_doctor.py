"""``hacore doctor`` on a healthy machine, and on machines with one problem each."""

import json
import re
import time
from collections.abc import Callable
from functools import partial

import pytest

from hacore.admin.api import doctor, machine_checks, store_checks
from hacore.admin.api.node_queries import PeerStatus
from hacore.admin.machine import etcd_health
from hacore.admin.machine.etcd_health import EtcdMemberSpace, SpaceReport, find_version_risk
from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY, RESOURCES, SETTINGS
from hacore.core.documents.node_reports import Autostart
from hacore.core.documents.registration import Registration
from hacore.core.evidence.observations import EtcdHealth
from hacore.core.findings.codes import WarningCode
from hacore.core.findings.traits import Subject
from hacore.core.protocol.store_requests import Snapshot, Unavailable
from hacore.node.config.machine import CONFIG_NAME
from hacore.node.stores import StoreError, etcd
from hacore.proxmox.backend import CorosyncError, CorosyncTimeouts
from hacore.proxmox.pmxcfs import PmxcfsStore
from hacore.proxmox.pmxcfs_worker import ProcessGroup
from hacore.services.registry import SERVICE_TYPES
from hacore.services.unit import SystemdDriver
from hacore_lab.local.sqlite import SqliteBackend, SqliteStore
from tests.support.etcd.stand_in import TLS_FILES, write_certificates
from tests.support.finding_examples import ETCD_EXAMPLES, make_etcd
from tests.support.guest_definitions import RBD, write_guest
from tests.unit.admin.cli.fake_cluster import FakeCluster
from tests.unit.admin.cli.healthy_host import HealthyHost

Change = Callable[[HealthyHost], object]


def answering(owner: object, name: str, answer: object) -> Change:
    return lambda host: host.answer(owner, name, answer)


def printing(**outputs: str) -> Change:
    """Return the change by which the stand-ins for programs print other texts."""
    return lambda host: host.program_outputs.update(outputs)


def test_healthy_machine_passes(host: HealthyHost) -> None:
    assert (host.list_codes("fail"), host.list_codes("warn")) == (set(), {"unit_inactive"})
    assert not host.cluster.value("doctor/node1"), "the latency measurement must remove its key"


def test_enabled_unit_is_to_be_stopped_only_on_this_machine(host: HealthyHost) -> None:
    """Another node may be running the service."""
    host.cluster.put(MEMBERS, ["node1", "node2", "node3"])
    host.enable_service()
    output = host.cluster.run_expecting(1, "doctor").stdout
    assert set(re.findall(r"on ([\w, ]+), run `systemctl stop", output)) == {"node1"}


def add_guests_with_one_disk(host: HealthyHost) -> None:
    files = {name: write_guest(host.path, name, RBD) for name in ("one", "two")}
    guests = {f"libvirt:{name}": {"node": "node1", "config": {"file": file}} for name, file in files.items()}
    host.cluster.put(RESOURCES, guests)


ERROR_CASES: dict[str, tuple[str, Change]] = {
    "invalid config": ("config_invalid", lambda host: host.write("nod = 1\n")),
    "two guests with one disk": ("service_disk_conflict", add_guests_with_one_disk),
    "no node name": ("config_invalid", lambda host: host.write("")),
    "world-writable state": ("file_exposed", lambda host: (host.path / "state").chmod(0o777)),
    "readable state": ("file_exposed", lambda host: (host.path / "state").chmod(0o755)),
    "not a member": ("node_not_registered", lambda host: host.cluster.put(MEMBERS, ["node2"])),
    "no cluster": ("node_not_registered", lambda host: host.cluster.put(MEMBERS, None)),
    "unsafe timing": ("invalid_document", lambda host: host.cluster.put(SETTINGS, {"timing": {"lock_ttl_s": 1}})),
    "slow store": ("store_too_slow", answering(doctor, "_measure_write_s", 0.31)),
    "no watchdog": ("watchdog_unusable", lambda host: host.change_watchdog(problem="there is no watchdog")),
    "emulated watchdog": ("watchdog_unusable", lambda host: host.change_watchdog(uses=None)),
    "coarse clock": ("clock_coarse", lambda host: (host.path / "clock").write_text("jiffies\n")),
    "service enabled in systemd": ("service_other_starter", lambda host: host.enable_service()),
    "group without members": (
        "service_unchecked",
        lambda host: host.cluster.put("resources", {"group:a": {"node": "node1"}}),
    ),
    "world-writable config": ("file_exposed", lambda host: (host.directory / CONFIG_NAME).chmod(0o666)),
    "fence device without status": ("fence_device_failed", printing(power="?")),
}


@pytest.mark.parametrize("case", ERROR_CASES)
def test_each_problem_is_an_error(host: HealthyHost, case: str) -> None:
    code, apply = ERROR_CASES[case]
    host.answer(doctor, "_measure_write_s", 0.0)  # independent of the load on this machine
    apply(host)
    assert host.list_codes("fail") == {code}


INSECURE_ETCD = """
node = "node1"
accepted_risks = [{accepted}]
[store]
engine = "etcd"
endpoints = ["http://127.0.0.1:9"]
{login}
"""
LOGIN = 'user = "hacore"\npassword_file = "password"'


INSECURE_CASES = [
    (LOGIN, "plain-http", "etcd_unprotected"),
    ("", "no-authentication", "etcd_unprotected"),
    (LOGIN, "readable-files", "file_exposed"),
]


@pytest.mark.parametrize(("login", "risk", "code"), INSECURE_CASES)
def test_insecure_settings_fail_unless_accepted(host: HealthyHost, login: str, risk: str, code: str) -> None:
    (host.directory / "password").write_text("secret")
    (host.directory / "password").chmod(0o644)
    risks = {"plain-http", "no-authentication", "readable-files"}
    for accepted, failures in ((risks - {risk}, {code, "store_unavailable"}), (risks, {"store_unavailable"})):
        host.write(INSECURE_ETCD.format(accepted=", ".join(f'"{name}"' for name in accepted), login=login))
        assert host.list_codes("fail") == failures, "and no store answers"


@pytest.mark.parametrize(("age_days", "is_valid"), [(100, True), (800, False)])
def test_certificate_expiry(host: HealthyHost, age_days: int, is_valid: bool) -> None:
    write_certificates(host.directory, client=-age_days)
    host.write(f'node = "node1"\n[store]\nengine = "etcd"\nendpoints = ["https://127.0.0.1:9"]\n{TLS_FILES}\n')
    assert ("certificate_invalid" not in host.list_codes("fail")) == is_valid


def add_disk(host: HealthyHost, device: str) -> None:
    config = {"agent": "heartbeat:Filesystem", "parameters": {"device": device, "directory": "/srv"}}
    host.answer(doctor, "check_all", {})
    disk = {"node": "node2", "state": "ignored", "config": config}
    host.cluster.put(RESOURCES, {"unit:web": {"node": "node2"}, "ocf:disk": disk})


def add_array(host: HealthyHost) -> None:
    add_disk(host, "/dev/md/shared")
    (host.path / "mdadm").symlink_to("/bin/false")


def break_lvm(host: HealthyHost) -> None:
    add_disk(host, "/dev/shared/data")
    (host.path / "lvm").symlink_to("/bin/false")


WARNING_CASES: dict[str, tuple[str, Change]] = {
    "needrestart": ("unit_restarted", answering(machine_checks, "lacks_needrestart_exception", True)),
    "untested watchdog": ("watchdog_untested", lambda host: host.change_watchdog(tested=None)),
    "virtual machine": ("watchdog_pauses", HealthyHost.become_virtual),
    "array that udev assembles": ("boot_starter", add_array),
    "LVM that does not answer": ("boot_starter", break_lvm),
    "softdog": ("watchdog_softdog", lambda host: host.change_watchdog(warning="softdog is not a hardware watchdog")),
    "unit disabled": ("unit_inactive", printing(hacore="UnitFileState=disabled")),
    "no unit": ("unit_inactive", printing(hacore="UnitFileState=")),
    "unit without delegation": ("groups_unavailable", printing(hacore="UnitFileState=enabled\nDelegate=no")),
    "no control groups": ("groups_unavailable", answering(machine_checks, "unavailable_reason", "not mounted")),
    "kernel that aborts no connections": (
        "kernel_no_tcp_abort",
        answering(machine_checks, "can_abort_connections", False),
    ),
    "Pacemaker runs": ("autostart_found", printing(pacemaker="active")),
    "Pacemaker starts at boot": ("autostart_found", printing(pacemaker="enabled")),
    "old version running": (
        "version_differs",
        printing(hacore="UnitFileState=enabled\nStatusText=hacore 0.0 runs it."),
    ),
}


@pytest.mark.parametrize("case", WARNING_CASES)
def test_each_risk_is_a_warning(host: HealthyHost, case: str) -> None:
    code, apply = WARNING_CASES[case]
    host.answer(doctor, "_measure_write_s", 0.0)  # independent of the load on this machine
    apply(host)
    result = host.run_doctor("--json")
    codes = sorted(finding["code"] for finding in json.loads(result.stdout))
    assert (result.exit_code, codes) == (0, sorted(["unit_inactive", code])), "the node itself does not run"


def test_virtual_machine_is_accepted_by_a_declaration(host: HealthyHost) -> None:
    host.become_virtual()
    host.write(INSECURE_ETCD.format(accepted='"paused-vm"', login=""))
    assert "watchdog_pauses" not in host.list_codes("warn")


@pytest.mark.parametrize(
    ("version", "is_risky"),
    [
        ("3.4.21", True),
        ("3.4.22", False),
        ("3.5.5", True),
        ("3.5.6-rc.0", False),
        ("3.5.6", False),
        ("3.6.0-rc.1", False),
    ],
)
def test_versions_of_etcd_with_known_bugs(version: str, is_risky: bool) -> None:
    assert bool(find_version_risk(version)) == is_risky


def test_local_cluster_is_checked(cluster: FakeCluster) -> None:
    (cluster.directory / "events.jsonl").touch()
    cluster.put(RESOURCES, "damaged")
    result = cluster.run("doctor --json")
    levels = {it["code"]: it["level"] for it in json.loads(result.stdout) if it["code"] != "store_too_slow"}
    assert [code for code in levels if levels[code] == "fail"] == ["invalid_document"]
    assert (result.exit_code, levels["local_cluster_stopped"]) == (1, "warn")


def pretend_pmxcfs(host: HealthyHost, *, token_s: float = 0.1, running: int = 3) -> None:
    """Let the store count as pmxcfs, which runs on this many of three nodes."""
    host.cluster.put(SETTINGS, {"timing": {"election_s": 20}})
    votes = {"node1": 1, "node2": 1, "node3": 1}
    process_group = ProcessGroup(votes, dict.fromkeys(list(votes)[:running], 100))
    host.patch.setattr(store_checks, "PmxcfsBackend", SqliteBackend)
    host.patch.setattr(SqliteBackend, "path", "/etc/pve/hacore", raising=False)
    host.answer(store_checks, "read_timeouts", CorosyncTimeouts(token_s, token_s))
    host.answer(PmxcfsStore, "read_process_group", process_group)


def break_pmxcfs(host: HealthyHost) -> None:
    pretend_pmxcfs(host)
    host.answer(store_checks, "read_timeouts", CorosyncError("corosync does not run"))
    host.answer(PmxcfsStore, "read_process_group", StoreError("no answer"))


def run_pmxcfs_on_two_nodes(host: HealthyHost) -> None:
    pretend_pmxcfs(host)
    votes = {"node1": 1, "node2": 1}
    host.answer(PmxcfsStore, "read_process_group", ProcessGroup(votes, votes))


def fill_etcd(host: HealthyHost) -> None:
    """Let the store count as an etcd with one full member, and one that does not report its size."""
    full = EtcdMemberSpace(size_bytes=100, quota_bytes=100, revision=10**9, compacted_revision=0)
    space = SpaceReport({"a": full}, {"b": "b does not answer"}, has_alarm=True)
    host.patch.setattr(store_checks, "EtcdStore", SqliteStore)
    host.patch.setattr(SqliteStore, "gateway", None, raising=False)
    host.answer(store_checks, "read_space", space)


def use_old_etcd(host: HealthyHost, health: EtcdHealth | None = None) -> None:
    """Let two etcd members have the documents: one has a version with known bugs, and one does not answer."""

    def read(_: etcd.EtcdStore, prefixes: tuple[str, ...]) -> Snapshot | Unavailable:
        return next(answers, Unavailable("refused")) if prefixes == (MEMBERS,) else host.cluster.store.read(prefixes)

    answers = iter([host.cluster.snapshot()])
    host.write('node = "node1"\n[store]\nengine = "etcd"\nendpoints = ["http://127.0.0.1:9", "http://127.0.0.1:10"]\n')
    host.patch.setattr(etcd.EtcdStore, "read", read)
    host.patch.setattr(etcd.EtcdStore, "transact", lambda _, *request: host.cluster.store.transact(*request))
    host.answer(store_checks, "read_version", "3.5.5")
    host.answer(store_checks, "read_space", StoreError("no answer"))
    host.answer(etcd_health, "read_etcd_member_health", health or make_etcd())
    host.patch.setattr(store_checks, "LARGE_DOCUMENT_MIB", 0.0)


def test_doctor_shows_all_warnings_of_status(host: HealthyHost) -> None:
    use_old_etcd(host, make_etcd(expiry_s=time.time() + 3 * 86400))
    warnings = host.cluster.run_json("status")["warnings"]
    assert [warning["code"] for warning in warnings] == ["etcd_too_few_members", "certificate_expiring"]
    assert all(warning["problem"] in host.run_doctor().stdout for warning in warnings)


def make_pair(host: HealthyHost, takeover: str = "inactive") -> None:
    host.write(INSECURE_ETCD.format(accepted="", login="pair = true"))
    host.program_outputs.update(takeover=takeover)


def test_pair_is_warned_if_its_devices_cover_no_crash(host: HealthyHost) -> None:
    """`create` and `join` end with the doctor's warnings."""
    host.cluster.put(PAIR_KEY, True)
    assert "cover no crash" in host.run_doctor().stdout


def test_pair_without_a_store_is_referred_to_its_takeover(host: HealthyHost) -> None:
    make_pair(host, "active")
    assert host.list_codes("warn") == {"unit_inactive", "etcd_member_down", "etcd_no_majority"}
    assert "systemctl status hacore-takeover" in host.run_doctor().stdout


ping_node2_in_vain = answering(doctor, "ask_peers", {"node2": PeerStatus(2378, [], [])})


def test_pair_is_not_told_that_an_outage_stops_its_services(host: HealthyHost) -> None:
    make_pair(host, "active")
    ping_node2_in_vain(host)
    output = host.run_doctor().stdout
    assert ("node2 does not answer" in output, "stops the services" in output) == (True, False)


@pytest.mark.parametrize(("node", "fails"), [("node1", False), ("node3", True)])
def test_failed_query_of_a_device_counts_unless_the_doctor_repeats_it(
    host: HealthyHost, node: str, fails: bool
) -> None:
    host.cluster.put(f"devices/{node}", {"node2": ["fence_stand_in status timed out"]})
    assert ("fence_device_failed" in host.list_codes("fail")) == fails


OTHER_CASES: dict[str, tuple[str, Change]] = {
    "config_invalid without access": ("fail", answering(machine_checks, "lock_holder_pid", PermissionError(13, "no"))),
    "autostart_found": (
        "warn",
        answering(doctor, "list_autostarts", [Autostart(("guest:web",), "a guest starts", "disable it")]),
    ),
    "store_filling on a full etcd": ("warn", fill_etcd),
    "store_fragile corosync_little_headroom": ("warn", pretend_pmxcfs),
    "store_too_slow corosync_too_slow": ("fail", lambda host: pretend_pmxcfs(host, token_s=100.0)),
    "store_unchecked on pmxcfs": ("warn", break_pmxcfs),
    "store_filling document_large": ("warn", use_old_etcd),
    **{code.value: ("warn", partial(use_old_etcd, health=health)) for code, health in ETCD_EXAMPLES.items()},
    "etcd_member_down": ("warn", use_old_etcd),
    "etcd_unsafe_version": ("fail", use_old_etcd),
    "node_not_registered": ("fail", answering(Registration, "explain_refusal", "a clone")),
    "peer_unreachable": ("warn", ping_node2_in_vain),
    "service_unchecked plugin_broken": (
        "fail",
        answering(SERVICE_TYPES, "load_all", ({}, ["x is broken; uninstall it"])),
    ),
    "store_fragile pmxcfs_no_redundancy without a member": ("warn", lambda host: pretend_pmxcfs(host, running=2)),
    "store_fragile pmxcfs_no_redundancy": ("warn", run_pmxcfs_on_two_nodes),
    "store_unchecked on etcd": ("warn", fill_etcd),
    "config_invalid without a secret": (
        "fail",
        lambda host: host.write(INSECURE_ETCD.format(accepted="", login=LOGIN)),
    ),
    "local_data": ("warn", answering(SystemdDriver, "check_recovery", "a disk")),
    "start_may_fail": ("warn", lambda host: host.cluster.put("prerequisites/node2", {"unit:web": "no unit"})),
    "store_unavailable": ("fail", answering(doctor, "_measure_write_s", StoreError("no answer"))),
    "unit_inactive in a pair": ("warn", make_pair),
    "unit_inactive without systemd": (
        "warn",
        lambda host: host.patch.setattr(machine_checks, "SYSTEMD_DIR", host.path / "none"),
    ),
}
"""By a name that begins with the code: its level, and a change that causes it, possibly among other findings."""


@pytest.mark.parametrize("case", OTHER_CASES)
def test_finding_has_its_level(host: HealthyHost, case: str) -> None:
    level, apply = OTHER_CASES[case]
    apply(host)
    found = json.loads(host.run_doctor("--json").stdout)
    new = [finding for finding in found if finding["problem"] != "hacore is not running"]
    assert (case.split(maxsplit=1)[0], level) in [(finding["code"], finding["level"]) for finding in new]


def test_each_code_has_a_case() -> None:
    tested = {code for code, _ in (*ERROR_CASES.values(), *WARNING_CASES.values())}
    tested |= {code for _, _, code in INSECURE_CASES} | {"certificate_invalid"}
    tested |= {case.split()[0] for case in OTHER_CASES}
    assert {code for code in WarningCode if code.subject is Subject.MACHINE} - tested == set()

"""The probe of one etcd member, on real sockets. A stand-in can have any clock, which etcd cannot."""

import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from hacore.admin.api.store_outage import diagnose_outage
from hacore.admin.machine.etcd_health import probe_endpoints
from hacore.core.evidence.etcd_verdicts import EtcdMemberVerdict, judge_etcd_member
from hacore.node.config.machine import open_store
from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd import stand_in
from tests.support.etcd.network import Network, needs_namespaces
from tests.support.etcd.stand_in import TLS_FILES, serve_metrics, write_certificates, write_store_config

DAY_S = 86400


def judge(directory: Path, url: str) -> EtcdMemberVerdict:
    write_store_config(directory, [url], TLS_FILES if url.startswith("https") else "")
    with closing(open_store(directory, 3)) as store:
        assert isinstance(store, EtcdStore)
        health = probe_endpoints(store.gateway)
    return judge_etcd_member(health, health.members[0])


@pytest.mark.parametrize(("leaders", "verdict"), [(1, EtcdMemberVerdict.WORKING), (0, EtcdMemberVerdict.NO_LEADER)])
def test_member_that_answers_is_probed_once(tmp_path: Path, leaders: int, verdict: EtcdMemberVerdict) -> None:
    accepted: list[socket.socket] = []
    with serve_metrics(leaders=leaders, accepted=accepted) as url:
        assert (judge(tmp_path, url), len(accepted)) == (verdict, 1 + leaders), (
            "with a leader, its alarms are read, too"
        )
    assert judge(tmp_path, url) is EtcdMemberVerdict.NOT_RUNNING


@pytest.mark.parametrize("stalls", [1, 99])
def test_stall_is_not_blamed_on_the_mtu(tmp_path: Path, stalls: int) -> None:
    write_certificates(tmp_path)
    with serve_metrics(tmp_path, stalls=stalls) as url:
        assert judge(tmp_path, url) is EtcdMemberVerdict.NOT_SERVING


@pytest.mark.parametrize(
    ("member", "client", "ahead_days", "code", "text"),
    [
        (30, 0, 30, "etcd_clock_differs", "is rejected, and its clock is 30 days ahead of this machine's"),
        (-800, 0, -800, "etcd_clock_differs", "is rejected, and its clock is 800 days behind this machine's"),
        (0, 0, 3, "etcd_clock_differs", "answers, but its clock is 3 days ahead"),
        (-800, 0, 0, "etcd_certificate_rejected", "its certificate is not valid by this machine's clock"),
        (-800, -800, 0, "etcd_certificate_rejected", "its certificate is not valid by this machine's clock"),
        (0, -800, 0, "etcd_certificate_rejected", "this machine's certificate is valid neither there nor here"),
        (0, 30, 0, "etcd_certificate_rejected", "timedatectl"),
    ],
)
def test_wrong_clock_and_old_certificate_are_told_apart(
    tmp_path: Path, *, member: int, client: int, ahead_days: int, code: str, text: str
) -> None:
    write_certificates(tmp_path, member=member, client=client)
    with serve_metrics(tmp_path, ahead_s=ahead_days * DAY_S) as url:
        write_store_config(tmp_path, [url], TLS_FILES)
        (condition,) = diagnose_outage(tmp_path).warnings
    assert condition.code == code
    assert text in condition.text


def test_time_of_a_server_with_another_name_is_not_used(tmp_path: Path) -> None:
    write_certificates(tmp_path, member=30, address="10.0.0.1")
    with serve_metrics(tmp_path, ahead_s=30 * DAY_S) as url:
        assert judge(tmp_path, url) in {EtcdMemberVerdict.CERTIFICATE_REJECTED, EtcdMemberVerdict.OUT_OF_DATE_HERE}


@needs_namespaces
def test_lost_large_packets_and_a_lost_machine_are_told_apart(tmp_path: Path) -> None:
    with closing(Network(1)) as net:
        write_certificates(tmp_path, address=net.address(0))
        command = [*net.command_prefix(0), sys.executable, stand_in.__file__, str(tmp_path), net.address(0)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
            assert server.stdout
            url = server.stdout.readline().strip()
            assert judge(tmp_path, url) is EtcdMemberVerdict.WORKING
            net.drop_large_answers(0)
            assert judge(tmp_path, url) is EtcdMemberVerdict.LARGE_PACKETS_LOST
            net.unplug(0)
            assert judge(tmp_path, url) is EtcdMemberVerdict.UNREACHABLE

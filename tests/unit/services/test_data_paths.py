"""Which names show data, and which do not."""

import subprocess
import sys
from pathlib import Path

import pytest

from hacore.services import data_paths
from hacore.services.data_paths import is_expendable, select_data
from hacore.services.systemd import UnitProperties
from hacore.services.unit.unit_data import list_directories


@pytest.mark.parametrize(
    "path",
    [
        "/var/log/nginx/access.log",
        "/var/log/journal/system.journal",
        "/opt/app/logs/catalina.out",
        "/srv/app/error_log",
        "/srv/app/app.log.1",
        "/var/cache/app/index",
        "/home/app/.cache/pip/x",
        "/run/haproxy/state",
        "/var/run/redis",
        "/dev/shm/PostgreSQL.1",
        "/tmp/upload",
        "/var/tmp/sort",
        "/var/lib/nginx/proxy/1/00/0000000001",
        "/srv/app/app.pid",
        "/srv/app/app.lock",
        "/srv/app/app.log.lck",
        "/srv/app/app.log.2027-01-05",
        "/srv/app/access.log-20270105",
        "/srv/app/access_log.2027-01-05.txt",
        "/srv/app/20270105.log",
        "/srv/app/log.txt",
        "/srv/app/Logs/today.txt",
        "/srv/app/logs/1.log",
        "/var/log/app/000012.log",
        "/var/cache/app/000012.log",
    ],
)
def test_logs_caches_and_passing_files_are_no_data(path: str) -> None:
    assert is_expendable(path)


@pytest.mark.parametrize(
    "path",
    [
        "/var/lib/redis",
        "/var/lib/app/000012.log",
        "/var/lib/mysql/ib_logfile0",
        "/srv/catalog",
        "/srv/blog/posts.db",
        "/srv/templates/db",
        "/var/lib/nginx-ui/database.db",
        "/running/state",
        "/tmpdata/db",
        "/opt/kafka/logs/orders-0/00000000000000000000.log",
        "/var/lib/zookeeper/version-2/log.100000001",
        "/srv/app/change_log_2027.db",
    ],
)
def test_similar_names_are_data(path: str) -> None:
    assert not is_expendable(path)


def test_of_the_paths_of_debians_redis_only_its_database_counts() -> None:
    assert select_data(["/var/lib/redis/", "/var/log/redis", "/var/run/redis", "/etc/redis"]) == ["/var/lib/redis"]


def test_state_directory_is_data_even_if_it_ends_like_a_log_file() -> None:
    states = ("event-log", "ledger/cache")
    unit = UnitProperties(
        id="ledger.service", load_state="loaded", active_state="inactive", job=(0, "/"), state_directory=states
    )
    assert list_directories(unit) == ["/var/lib/event-log"]


@pytest.mark.parametrize(("program", "is_data"), [("database", True), ("podman", False)])
def test_files_of_a_container_engine_are_no_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, program: str, is_data: bool
) -> None:
    monkeypatch.setattr(data_paths, "is_expendable", lambda _: False)  # the test's files are temporary
    (tmp_path / program).symlink_to(sys.executable)
    script = "import sys; file = open(sys.argv[1], 'w'); print(flush=True); sys.stdin.read()"
    command: list[str | Path] = [tmp_path / program, "-c", script, tmp_path / "db.sql"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        process.stdout.readline()
        assert bool(data_paths.list_written_files([process.pid])) == is_data

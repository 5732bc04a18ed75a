"""Real sites meet the events of an ordinary year, and are judged at their clients. docs/sites.md explains the table."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import msgspec
import pytest

from benchmarks.builds import export_build
from hacore.linux.systemd_units import run_program
from tests.support.etcd.network import needs_namespaces
from tests.support.machine import needs_machines
from tests.support.needs import needs, require
from tests.support.repository import ROOT
from tests.system.deploy.machines import build_package
from tests.system.sites import events
from tests.system.sites.cells import run_cell
from tests.system.sites.container_site import ContainerSite
from tests.system.sites.events import Event
from tests.system.sites.haproxy_site import HaproxySite
from tests.system.sites.namespace_site import SITES_ROOT
from tests.system.sites.nfs_site import NFS_ROOT, NfsSite
from tests.system.sites.postgresql_site import PairSite, PostgresqlSite, ReleasedSite
from tests.system.sites.results import Failure, Result
from tests.system.sites.site import ACTIVE, Site
from tests.system.sites.watch import Watch

pytestmark = [
    *(pytest.mark.slow, pytest.mark.timeout(1800), needs_namespaces, *needs_machines),
    needs("dh", "ssh-keygen", "psql", "/dev/loop-control", "/dev/net/tun", python="pyghmi"),
    require("the root file systems of the sites", is_met=SITES_ROOT.exists() and NFS_ROOT.exists()),
]

RELEASE_0_3 = "4a59b715"
HAS_RELEASE = run_program("git", "-C", str(ROOT), "cat-file", "-e", RELEASE_0_3)

YEAR: list[Event] = [
    *(events.crash, events.move, events.networkd, events.reboot, events.power_loss, events.cut_cable),
    *(events.bad_standby, events.lost_disk, events.hung_start, events.enable_restart),
]
SITES: dict[str, tuple[type[Site], list[Event]]] = {
    "nfs": (NfsSite, YEAR),
    "postgresql": (PostgresqlSite, YEAR),
    "pair": (PairSite, YEAR),
    "containers": (ContainerSite, YEAR),
    "haproxy": (HaproxySite, [event for event in YEAR if event is not events.lost_disk]),
}
CELLS = [
    pytest.param(name, event, id=f"{name}-{event.__name__}", marks=pytest.mark.xdist_group(name))
    for name, (_, year) in SITES.items()
    for event in year
]


class SiteKeeper:
    """Keeps one site from cell to cell, because a set-up takes longer than most events."""

    def __init__(self, paths: pytest.TempPathFactory) -> None:
        self._paths = paths
        self._cleanup = ExitStack()
        self._site: Site | None = None

    def run(self, kind: type[Site], package: Path, cell: Callable[[Site], Result]) -> Result:
        """Run a cell on a site of this kind. After an error, the next cell gets a new site."""
        try:
            if not self._site or type(self._site) is not kind:
                self.close()
                self._site = kind(self._paths.mktemp("site"), self._cleanup, package)
                self._site.set_up()
            return cell(self._site)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._site = None
        self._cleanup.close()


@pytest.fixture(scope="module")
def keeper(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SiteKeeper]:
    keeper = SiteKeeper(tmp_path_factory)
    yield keeper
    keeper.close()


def judge(result: Result, request: pytest.FixtureRequest) -> None:
    """Hand the row to the table, and compare it with the list of known failures."""
    request.node.user_properties.append(("result", msgspec.json.encode(result).decode()))
    print(result)  # for a run with -s, which shows no table until its end
    assert not result.surprise
    if result.known and result.evidence:
        pytest.xfail(result.known.cause)


@pytest.mark.parametrize(("name", "event"), CELLS)
def test_cell(name: str, event: Event, keeper: SiteKeeper, package: Path, request: pytest.FixtureRequest) -> None:
    kind, _ = SITES[name]
    judge(keeper.run(kind, package, partial(run_cell, event=event, site_name=name, event_name=event.__name__)), request)


def plant_failures(site: Site, watch: Watch, repairs: ExitStack) -> None:
    """Put the database's address on a second node, and lose commits that were confirmed before they were written."""
    site.cluster.wait_for_success(site.machines[ACTIVE], "test -s /var/lib/postgresql/dump.sql")  # the job works
    address = site.address(51)
    with site.machines["gamma"].change(f"ip address add {address} dev lo", f"ip address flush dev lo to {address}"):
        site.cluster.wait_for("the second address", lambda: Failure.RAN_TWICE in watch.evidence)
    psql = "runuser -u postgres -- psql -c 'ALTER SYSTEM SET synchronous_commit = off' -c 'SELECT pg_reload_conf()'"
    site.run_on([ACTIVE], f"{psql}; pkill -STOP -f '^postgres: .*walwriter'")
    database = site.clients[0]
    enough = len(database.confirmed) + 10
    site.cluster.wait_for("further commits", lambda: len(database.confirmed) > enough)
    events.power_loss(site, watch, repairs)


@pytest.mark.xdist_group("postgresql")
def test_watch_finds_planted_failures(keeper: SiteKeeper, package: Path) -> None:
    result = keeper.run(PostgresqlSite, package, partial(run_cell, event=plant_failures, site_name="", event_name=""))
    keeper.close()  # its database is no longer safe
    assert result.evidence.keys() == {Failure.RAN_TWICE, Failure.LOST_WRITES}


@pytest.mark.xdist_group("update")
@require("the git history with release 0.3.0", is_met=HAS_RELEASE)
def test_update(keeper: SiteKeeper, package: Path, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    released = build_package(export_build(RELEASE_0_3, tmp_path))
    cell = partial(run_cell, event=partial(events.update, package), site_name="postgresql", event_name="update")
    judge(keeper.run(ReleasedSite, released, cell), request)

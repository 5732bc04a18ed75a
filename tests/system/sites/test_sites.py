"""Real sites meet the events of an ordinary year, and are judged at their clients.

tests/README.md#the-sites explains the table.
"""

from __future__ import annotations

import fcntl
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import TypeAlias

import msgspec
import pytest

from benchmarks.builds import LAST_RELEASE
from hacore.linux.external_programs import try_program
from tests.support.etcd.network import needs_namespaces
from tests.support.machine import needs_machines
from tests.support.needs import needs, require
from tests.support.packages import provide_release_package
from tests.support.repository import ROOT
from tests.system.sites import events
from tests.system.sites.campaign import SITES
from tests.system.sites.cells import gather_services
from tests.system.sites.container_site import ContainerSite
from tests.system.sites.events import PROXY_YEAR, YEAR, Event
from tests.system.sites.file_server_site import GROUP, NFS_ROOT, FileServerSite, NfsSite
from tests.system.sites.found_sequences import FOUND_SEQUENCES
from tests.system.sites.haproxy_site import HaproxySite
from tests.system.sites.keeper import SiteKeeper
from tests.system.sites.mount_client import MountClient
from tests.system.sites.namespace_site import SITES_ROOT
from tests.system.sites.postgresql_site import PairSite, PostgresqlSite
from tests.system.sites.results import Failure
from tests.system.sites.site import ACTIVE, Site
from tests.system.sites.updates import fail_over_and_back, update
from tests.system.sites.vlan_site import VlanSite, lost_vlan, lost_vlan_of_standby
from tests.system.sites.watch import Watch

pytestmark = [
    *(pytest.mark.slow, needs_namespaces, *needs_machines),
    pytest.mark.timeout(1800, func_only=True),  # the wait for a site's turn does not count
    needs("dh", "ssh-keygen", "psql", "/dev/loop-control", "/dev/net/tun", python="pyghmi"),
    require("the root file systems of the sites", is_met=SITES_ROOT.exists() and NFS_ROOT.exists()),
]

Judge: TypeAlias = Callable[[type[Site], Event], None]

HAS_RELEASE = try_program("git", "-C", str(ROOT), "cat-file", "-e", LAST_RELEASE)


def make_keeper(paths: pytest.TempPathFactory, package: Path) -> SiteKeeper:
    return SiteKeeper(partial(paths.mktemp, "site"), package)


@pytest.fixture(scope="class", autouse=True)
def _take_turn(request: pytest.FixtureRequest) -> Iterator[None]:
    """Wait until the site may run. A site with kernels of its own runs alone, and the others run side by side."""
    # While another site ran, the three NFS machines lacked CPU time, and requests to the store timed out.
    mode = fcntl.LOCK_EX if request.cls in {TestFiles, TestNfs} else fcntl.LOCK_SH
    with request.path.open() as lock:
        fcntl.flock(lock, mode)
        yield


@pytest.fixture(scope="class")
def keeper(tmp_path_factory: pytest.TempPathFactory, package: Path) -> Iterator[SiteKeeper]:
    with closing(make_keeper(tmp_path_factory, package)) as keeper:
        yield keeper


@pytest.fixture(scope="session")
def old_package() -> Path:
    return provide_release_package()


@pytest.fixture
def judge(keeper: SiteKeeper, request: pytest.FixtureRequest) -> Judge:
    """A function that runs the test's cell, hands its row to the table, and compares that with the known failures."""

    def judge_cell(kind: type[Site], event: Event) -> None:
        result = keeper.run(kind, event, request.node.callspec.id)
        request.node.user_properties.append(("result", msgspec.json.encode(result).decode()))
        assert not result.surprise
        if result.known and result.evidence:
            pytest.xfail(result.known.cause)

    return judge_cell


def each_event(site: str, year: Sequence[Event] = YEAR) -> pytest.MarkDecorator:
    """Return the mark that makes one test per cell, with the id SITE-EVENT."""
    return pytest.mark.parametrize("event", year, ids=[f"{site}-{event.__name__}" for event in year])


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


# One class per site, because xdist gives each class to one worker. Its mark for groups does not work: see
# findings/xdist-ignores-groups-with-pytest-9.2.sh. The longest sites are first, and those that run alone are last.


class TestPostgresql:
    @pytest.mark.once(
        "postgresql-crash",
        "postgresql-move",
        "postgresql-networkd",
        "postgresql-power_loss",
        "postgresql-cut_cable",
        "postgresql-bad_standby",
        "postgresql-lost_disk",
        "postgresql-hung_server",
        "postgresql-brief_cable",
        "postgresql-disk_lost_in_move",
        "postgresql-enable_restart",
    )
    @each_event("postgresql", [*YEAR, events.hung_server, events.brief_cable, events.disk_lost_in_move])
    def test_cell(self, judge: Judge, event: Event) -> None:
        judge(PostgresqlSite, event)

    def test_watch_finds_planted_failures(self, keeper: SiteKeeper) -> None:
        result = keeper.run(PostgresqlSite, plant_failures, "postgresql-planted")
        keeper.close()  # its database is no longer safe
        assert result.evidence.keys() == {Failure.RAN_TWICE, Failure.LOST_WRITES}


class TestPair:
    @pytest.mark.once("pair-reboot", "pair-power_loss", "pair-cut_cable")
    @each_event("pair")
    def test_cell(self, judge: Judge, event: Event) -> None:
        judge(PairSite, event)


class TestContainers:
    @pytest.mark.once("containers-power_loss", "containers-hung_start", "containers-pinned_reboot")
    @each_event("containers", [*YEAR, events.hung_server, events.pinned_reboot])
    def test_cell(self, judge: Judge, event: Event) -> None:
        judge(ContainerSite, event)


class TestHaproxy:
    @pytest.mark.once("haproxy-stopped_daemon", "haproxy-power_loss")
    @each_event("haproxy", [*PROXY_YEAR, events.hung_server])
    def test_cell(self, judge: Judge, event: Event) -> None:
        judge(HaproxySite, event)


class TestVlan:
    @each_event("vlan", [lost_vlan, lost_vlan_of_standby])
    def test_cell(self, judge: Judge, event: Event) -> None:
        judge(VlanSite, event)


@pytest.mark.parametrize("cell", FOUND_SEQUENCES)
def test_found_sequence(tmp_path_factory: pytest.TempPathFactory, package: Path, cell: str) -> None:
    """Each has a new site, because the master's memory of earlier failures matters."""
    site_name, _, name = cell.partition("-")
    with closing(make_keeper(tmp_path_factory, package)) as keeper:
        assert not keeper.play(SITES[site_name], site_name, name, FOUND_SEQUENCES[cell]).surprise


@require("the git history with the last release", is_met=HAS_RELEASE)
@pytest.mark.search
class TestUpdate:
    @pytest.fixture
    def keeper(self, tmp_path_factory: pytest.TempPathFactory, old_package: Path) -> Iterator[SiteKeeper]:
        """Each test begins with a site of its own, which has the old package."""
        with closing(make_keeper(tmp_path_factory, old_package)) as keeper:
            yield keeper

    @pytest.mark.parametrize("kind", [PostgresqlSite, PairSite], ids=["postgresql-update", "pair-update"])
    def test_cell(self, judge: Judge, keeper: SiteKeeper, package: Path, kind: type[Site]) -> None:
        judge(kind, partial(update, package, kind.nodes))
        assert not keeper.run(kind, events.power_loss, "updated-power_loss").surprise

    def test_pair_fails_over_between_two_versions(self, keeper: SiteKeeper, package: Path) -> None:
        """The standby is updated first. It takes over, and the old version rejoins it and gets the services back."""
        assert not keeper.run(PairSite, partial(update, package, ["beta"]), "mixed-update").surprise
        assert not keeper.run(PairSite, fail_over_and_back, "mixed-power_loss").surprise
        assert not keeper.run(PairSite, partial(update, package, ["alpha"]), "mixed-update").surprise


@require("the git history with the last release", is_met=HAS_RELEASE)
def test_last_release_is_updated_and_fails_over_between_two_versions(
    tmp_path_factory: pytest.TempPathFactory, package: Path
) -> None:
    """The site has today's cluster file, so its disk and its addresses have the built-in types."""
    with closing(make_keeper(tmp_path_factory, provide_release_package())) as keeper:
        assert not keeper.run(PostgresqlSite, partial(update, package, ["alpha"]), "mixed-update").surprise
        assert not keeper.run(PostgresqlSite, fail_over_and_back, "mixed-power_loss").surprise
        assert not keeper.run(PostgresqlSite, partial(update, package, ["beta", "gamma"]), "mixed-update").surprise
        assert not keeper.run(PostgresqlSite, events.power_loss, "updated-power_loss").surprise


class TestFiles:
    @pytest.mark.once("files-power_loss")
    @each_event("files", [events.move, events.power_loss])
    def test_cell(self, judge: Judge, keeper: SiteKeeper, event: Event) -> None:
        site = keeper.provide(FileServerSite)
        site.run_on([ACTIVE], "systemctl enable nfs-server smbd rtslib-fb-targetctl")  # a boot must not start them
        judge(FileServerSite, event)
        for client in site.clients:
            assert isinstance(client, MountClient)
            assert client.list_unexpected_errors() == [], client.name


@pytest.mark.search
class TestNfs:
    @each_event("nfs")
    def test_cell(self, judge: Judge, event: Event) -> None:
        judge(NfsSite, event)

    def test_client_is_not_served_after_it_has_lost_its_lock(self, keeper: SiteKeeper) -> None:
        with closing(keeper):  # the client does not recover
            site = keeper.provide(NfsSite)
            gather_services(site)
            site.run_on(["beta"], "sed -i /scope/d /etc/nfs.conf.d/cluster.conf")
            site.operator.move(GROUP, "beta")
            (client,) = site.clients
            assert isinstance(client, MountClient)
            site.cluster.wait_for("a refused write", client.has_lost_lock)
            assert not client.write_next()

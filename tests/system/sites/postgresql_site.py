"""Debian's PostgreSQL unit with a disk and an address, an application that requires it, and a timer."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from tests.support.bmc import PowerSwitch, point_guide_to_bmcs, serve_bmcs
from tests.support.doc_commands import read_sections
from tests.system.sites.clients import Client, HttpClient, SqlClient
from tests.system.sites.namespace_site import NamespaceSite
from tests.system.sites.site import Change, Part, hang_unit

RECORD_DUMPS = """
mkdir -p /etc/systemd/system/dump.service.d
cat > /etc/systemd/system/dump.service.d/record.conf <<'END'
[Service]
ExecStartPre=+sh -c 'date +%%R >> /srv/shared/dumps'
END
systemctl daemon-reload
"""


class PostgresqlSite(NamespaceSite):
    """The site on three nodes. Each minute is a night, so that the job runs during the events."""

    guide = "recipes/postgresql.md"
    services = ("unit:postgresql", "unit:shop")
    packaged_units = "postgresql"
    disks = ("DATABASE",)

    crash = Change("kill -KILL $(head -1 /var/lib/postgresql/17/main/postmaster.pid)")
    # After SIGTERM, the server waits for the open connection, and refuses all new ones.
    hang_server = Change(
        "systemd-run --uid postgres --collect psql -c 'SELECT pg_sleep(86400)'\n"
        "until pgrep -f '^postgres: .*local.* SELECT'; do sleep 0.2; done\n"
        "kill -TERM $(head -1 /var/lib/postgresql/17/main/postmaster.pid)"
    )
    hang_start = hang_unit("postgresql@17-main")
    enable_and_restart = Change(
        "systemctl enable postgresql shop; systemctl restart postgresql; systemctl restart shop",
        "systemctl disable postgresql shop",
    )

    def set_up(self) -> None:
        super().set_up()
        self._dumps.touch()
        self.run_on(self.nodes, RECORD_DUMPS)

    @property
    def _dumps(self) -> Path:
        """Has the minute of each run."""
        return self.cluster.shared / "dumps"

    def adapt_guide(self) -> dict[str, str]:
        return {
            "OnCalendar=02:00": "OnCalendar=minutely\nAccuracySec=1s",
            "PGUSER=shop": "PGUSER=shop PATH=/usr/lib/postgresql/17/bin",  # skips psql's slow wrapper
        }

    def create_clients(self) -> Sequence[Client]:
        database, _ = self.services
        return SqlClient("database", [database], self.address(51)), HttpClient("shop", self.services, self.address(50))

    def list_parts(self) -> Sequence[Part]:
        database, shop = self.services
        return [
            self.address_part(database, 51),
            self.mount_part(database, "DATABASE"),
            self.process_part(database, "PostgreSQL", "^/usr/lib/postgresql/17/bin/postgres -D"),
            self.address_part(shop, 50),
            self.process_part(shop, "application", "^/usr/bin/python3 /opt/shop/shop.py"),
        ]

    def list_repeated_jobs(self) -> list[str]:
        runs = Counter(self._dumps.read_text().split())
        self._dumps.write_text("".join(f"{minute}\n" for minute in runs))
        return ["dump" for count in runs.values() if count > 1]


class PairSite(PostgresqlSite):
    """The same site on the pair of docs/two-machines.md, with emulated BMCs."""

    nodes = ("alpha", "beta")

    def copy_examples(self) -> None:
        super().copy_examples()
        file = self.cluster.checkout / "postgresql.toml"
        file.write_text(file.read_text().replace(', "gamma"]', "]"))  # the guide has the reader name the nodes

    def form_cluster(self) -> None:
        # The guide demands that a machine keeps its address without a carrier.
        self.run_on(
            self.nodes, "echo ConfigureWithoutCarrier=yes >> /etc/systemd/network/eth0.network; networkctl reload"
        )
        switches = [
            PowerSwitch(power.switch_off, power.is_switched_on, power.switch_on) for power in self.power.values()
        ]
        self.cleanup.enter_context(serve_bmcs(*switches))
        for title, (block,) in read_sections("two-machines.md#Set up a pair"):
            self.cluster.run_section(title, [point_guide_to_bmcs(block, self.cluster.net.outside, switches)])

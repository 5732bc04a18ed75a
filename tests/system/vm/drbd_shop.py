"""The database on DRBD of docs/recipes/postgresql.md, with a client that records its confirmed writes."""

from collections.abc import Iterator

from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import select_subjects
from tests.support.processes import run_in_background
from tests.system.guides.postgresql_workload import GROUP, Client
from tests.system.vm.drbd_lab import Lab, Server, wait_for


class Shop(Client):
    """The guide's cluster and its client."""

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab.address, timeout_s=10)
        self.lab = lab

    def wait_for_warning(self, code: WarningCode) -> None:
        wait_for(code, lambda: select_subjects(self.lab.operator.list_warnings(), code))

    def wait_for_rows(self, server: Server) -> None:
        wait_for(f"the group on {server.name}", lambda: server.holds == {"primary", "address"})
        enough = len(self.confirmed) + 10
        wait_for("confirmed rows", lambda: len(self.confirmed) >= enough)

    def settle(self) -> Server:
        """Wait until the group runs with two current replicas, and return its server."""

        def is_settled() -> bool:
            if not (status := self.lab.operator.try_status()):
                return False
            links = [replica.is_current and replica.device and replica.device.link for replica in status.replicas]
            return links == ["connected"] * 2 and status.services[GROUP].running

        wait_for("two current replicas", is_settled)
        self.lab.end_closed_connections()
        return max(self.lab.servers, key=lambda server: len(server.holds))

    def check(self) -> Server:
        """Wait for the end of a fault, and check its consequences without hacore. Return the group's server."""
        primary = self.settle()
        self.wait_for_rows(primary)
        assert self.lab.violations == []
        assert self.find_lost_rows() == set()
        return primary

    def reconnect(self, primary: Server) -> None:
        """Let the primary confirm rows alone, and repair the network. The group must stay where it is."""
        self.wait_for_rows(primary)
        self.lab.net.heal()
        assert self.check() is primary

    def survive_power_loss(self) -> None:
        primary = self.check()
        primary.power_off()
        self.wait_for_rows(primary.peer)
        primary.boot()
        self.check()


def open_shop(shop: Shop) -> Iterator[Shop]:
    """Type the guide, and yield while its client writes."""
    with shop.lab as lab:
        lab.start()
        for step in range(1, 7):
            lab.type_step(step)
        with run_in_background(shop.stopped, shop.write):
            shop.settle()
            lab.type_step(7)
            assert "(1 row)" in lab.type_step(8)
            yield shop


def lose_the_only_current_server(shop: Shop, primary: Server) -> None:
    """Let the primary confirm rows alone, and switch it off."""
    shop.lab.break_replication()
    shop.wait_for_warning(WarningCode.REPLICA_OUTDATED)
    shop.wait_for_rows(primary)
    primary.power_off()
    shop.wait_for_warning(WarningCode.NO_SUITABLE_NODE)

"""Type docs/recipes/postgresql.md#on-drbd on a pair without a witness, while a client writes. ``make test-vm``."""

from collections.abc import Iterator

import pytest

from tests.support.needs import needs
from tests.system.engines.guide import ROUNDS
from tests.system.vm.drbd_lab import DEBIAN, LAB_MARKS, PairLab, Server, wait_for
from tests.system.vm.drbd_shop import Shop, lose_the_only_current_server, open_shop

pytestmark = [*LAB_MARKS, needs(str(DEBIAN / "usr/bin/etcd"), python="pyghmi"), pytest.mark.search]


class PairShop(Shop):
    lab: PairLab

    def check(self) -> Server:
        self.lab.wait_for_both_members()
        return super().check()


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    yield from open_shop(PairShop(PairLab(tmp_path_factory.mktemp("drbd"))))


@pytest.mark.parametrize("round_number", range(ROUNDS))
class TestFaults:
    def test_power_loss(self, shop: Shop, round_number: int) -> None:
        shop.survive_power_loss()

    def test_both_links_are_cut(self, shop: Shop, round_number: int) -> None:
        lab = shop.lab
        lab.isolate(shop.check())
        wait_for("the power-off", lambda: not lab.beta.has_power)
        shop.wait_for_rows(lab.alpha)
        lab.net.heal()
        lab.beta.boot()
        shop.check()


def test_takeover_keeps_the_record_that_the_survivor_is_outdated(shop: Shop) -> None:
    primary = shop.check()
    lose_the_only_current_server(shop, primary)
    assert not primary.peer.holds
    primary.boot()
    shop.reconnect(primary)

"""Type docs/howto/postgresql-drbd.md on two machines without a witness, while a client writes. ``make test-vm``."""

from collections.abc import Iterator

import pytest

from tests.support.needs import needs
from tests.system.vm.drbd_lab import DEBIAN, LAB_MARKS, PairLab, Server, wait_for
from tests.system.vm.test_drbd_guide import ROUNDS, Shop, boot, lose_the_only_current_server, open_shop

pytestmark = [*LAB_MARKS, needs(str(DEBIAN / "usr/bin/etcd"), python="pyghmi")]


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    yield from open_shop(PairLab(tmp_path_factory.mktemp("drbd")))


def check(shop: Shop) -> Server:
    assert isinstance(shop.lab, PairLab)
    shop.lab.wait_for_both_members()
    return shop.check()


@pytest.mark.parametrize("round_number", range(ROUNDS))
class TestFaults:
    def test_power_loss(self, shop: Shop, round_number: int) -> None:
        primary = check(shop)
        primary.power_off()
        shop.wait_for_rows(shop.lab.get_peer(primary))
        boot(primary)
        check(shop)

    def test_both_links_are_cut(self, shop: Shop, round_number: int) -> None:
        lab = shop.lab
        lab.isolate(check(shop))
        wait_for("the power-off", lambda: not lab.beta.is_on)
        shop.wait_for_rows(lab.alpha)
        lab.net.heal()
        boot(lab.beta)
        check(shop)


def test_takeover_keeps_the_record_that_the_survivor_is_outdated(shop: Shop) -> None:
    primary = check(shop)
    lose_the_only_current_server(shop, primary)
    assert not shop.lab.get_peer(primary).holds
    boot(primary)
    shop.wait_for_rows(primary)
    shop.lab.net.heal()
    assert check(shop) is primary

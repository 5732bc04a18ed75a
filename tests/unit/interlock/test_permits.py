"""A host keeps one permit per service, and a revocation does not overlook a start."""

import pytest

from hacore.core.protocol.job_requests import Permit, Receipt
from hacore.interlock.permits import Permits

START = Permit("proc:a", 1, may_start=True)
STOP = Permit("proc:a", 2, wants_receipt=True)
MOVE = Permit("proc:a", 3, target="b")


@pytest.fixture
def permits():
    permits = Permits()
    permits.accept(START)
    return permits


def test_permit_is_for_one_service(permits):
    assert (permits.may_start("proc:a"), permits.may_start("proc:b")) == (True, False)


@pytest.mark.parametrize("permit", [STOP, MOVE])
def test_next_permit_replaces_the_earlier_one(permits, permit):
    permits.accept(permit)
    assert (permits.may_start("proc:a"), permits.is_valid(START), permits.is_valid(permit)) == (False, False, True)


def test_revoked_permit_allows_nothing(permits):
    assert permits.revoke(START)
    assert not permits.may_start("proc:a")


def test_all_permits_can_be_revoked(permits):
    use = permits.accept(Permit("proc:b", 4, target="b"))
    permits.revoke_all()
    assert (permits.may_start("proc:a"), use.may_move("b")) == (False, False)


def test_revocation_of_an_earlier_permit_fails_and_leaves_the_current_one(permits):
    assert not permits.revoke(STOP)
    assert permits.may_start("proc:a")


def test_revocation_fails_until_all_starts_have_ended(permits):
    with permits.changing("proc:a"):
        with permits.changing("proc:a"):
            assert not permits.revoke(START)
        assert not permits.revoke(START)
        assert not permits.may_start("proc:a")
    assert permits.revoke(START)


def test_failed_start_has_ended(permits):
    with pytest.raises(OSError, match="injected"), permits.changing("proc:a"):
        raise OSError("injected")
    assert permits.revoke(START)


def test_move_needs_the_target_of_a_valid_permit(permits):
    use = permits.accept(MOVE)
    assert (use.may_move("b"), use.may_move("c")) == (True, False)
    assert not permits.accept(STOP).may_move("")
    assert not use.may_move("b")


def test_change_sees_only_the_others_of_its_own_service(permits):
    with permits.changing("proc:a") as first, permits.changing("proc:a") as second, permits.changing("proc:b") as other:
        assert (first, second, other) == (True, False, True)


def test_receipt_has_the_number_of_its_permit(permits):
    assert permits.accept(STOP).make_receipt(has_ended=True) == Receipt("proc:a", 2, has_ended=True, move="unused")

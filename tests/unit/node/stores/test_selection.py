"""Which keys a read returns."""

import pytest

from hacore.node.stores import HIDDEN, is_selected


@pytest.mark.parametrize(
    ("key", "prefixes", "expected"),
    [
        ("lock/manager", ("",), True),
        ("lock/manager", ("status", "lock/"), True),
        ("lock/manager", ("status",), False),
        ("lock/manager", (), False),
        (f"{HIDDEN}key", ("",), False),
        (f"{HIDDEN}key", (HIDDEN,), True),
    ],
)
def test_key_is_selected_by_any_prefix(key: str, prefixes: tuple[str, ...], expected: bool) -> None:
    assert is_selected(key, prefixes) == expected

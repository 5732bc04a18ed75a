"""A missing program skips a test, or fails it in strict mode."""

import pytest

from tests.support.needs import check_needs, needs


@pytest.mark.parametrize(("strict", "outcome"), [("", pytest.skip.Exception), ("1", pytest.fail.Exception)])
def test_missing_program_ends_a_test(monkeypatch: pytest.MonkeyPatch, strict: str, outcome: type) -> None:
    monkeypatch.setenv("HACORE_TEST_STRICT", strict)
    with pytest.raises((pytest.skip.Exception, pytest.fail.Exception), match="missing: no-such-program;") as ended:
        check_needs(needs("sh").mark, needs("sh", "no-such-program").mark)
    assert ended.type is outcome

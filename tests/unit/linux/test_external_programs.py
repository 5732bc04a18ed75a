"""``run_program`` with real programs."""

import pytest

from hacore.linux.external_programs import NOT_STARTED, TIMED_OUT, run_program, try_program


def test_any_bytes_go_in_and_text_comes_out() -> None:
    done = run_program("sh", "-c", "cat; echo error >&2; exit 3", input=b"\xff\xc3\xa4")
    assert (done.returncode, done.stdout, done.stderr) == (3, "\ufffdä", "error\n")


def test_shown_output_is_not_returned(capfd: pytest.CaptureFixture[str]) -> None:
    done = run_program("sh", "-c", "echo output; echo error >&2", shows_output=True)
    assert (done.stdout, done.stderr) == ("", "")
    assert capfd.readouterr() == ("output\n", "error\n")


@pytest.mark.parametrize("program", ["no-such-program", "/dev/null"])
def test_program_that_cannot_start_is_named(program: str) -> None:
    done = run_program(program, shows_output=True)
    assert done.returncode == NOT_STARTED
    assert program in done.stderr
    assert not try_program(program)


def test_program_that_takes_too_long_fails() -> None:
    done = run_program("sleep", "100", timeout_s=0.01)
    assert done.returncode == TIMED_OUT
    assert "timed out" in done.stderr

"""A record outlives its writer, and its files stay open as long as it exists."""

import os
import signal
import subprocess
import sys

import pytest

from hacore.linux.own_process import SurvivingRecord
from tests.support.systemd_machine import ROOT

WRITER = """
import os, signal, sys
from hacore.linux.own_process import SurvivingRecord
record = SurvivingRecord.inherit((int(sys.argv[1]), int(sys.argv[2])))
data, files = record.read()
for number in range(100):
    record.write(data + b"%d" % number, [int(sys.argv[3])])
if "between" in sys.argv:  # it dies after it has written a record, and before it has removed the last one
    record._remove_all_but = lambda _: os.kill(os.getpid(), signal.SIGKILL)
    record.write(b"latest", [int(sys.argv[3])])
os.kill(os.getpid(), signal.SIGKILL)
"""


def is_at_end(read_end: int) -> bool:
    """Whether no process and no record has the pipe's other end open."""
    try:
        return os.read(read_end, 1) == b""
    except BlockingIOError:
        return False


@pytest.mark.parametrize(("when", "left"), [("after", b"before 99"), ("between", b"latest")])
def test_record_and_its_files_survive_a_killed_writer(when: str, left: bytes) -> None:
    record = SurvivingRecord.create()
    assert record.read() == (b"", [])
    record.write(b"before ", [])
    read_end, write_end = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    inherited = (*record.descriptors, write_end)
    command = [sys.executable, "-c", WRITER, *map(str, inherited), when]
    writer = subprocess.run(command, pass_fds=inherited, cwd=ROOT, check=False)
    os.close(write_end)
    assert writer.returncode == -signal.SIGKILL
    assert not is_at_end(read_end), "the record has it open"

    for _ in range(2):
        data, (file,) = record.read()
        assert data == left
        os.write(file, b"x")
        os.close(file)
        assert os.read(read_end, 10) == b"x"
    record.clear()
    assert record.read() == (b"", [])
    assert is_at_end(read_end)
    os.close(read_end)


def test_refused_record_leaves_none() -> None:
    """An old record must not be taken for the new one."""
    record = SurvivingRecord.create()
    record.write(b"old", [])
    with pytest.raises(OSError, match="Message too long"):
        record.write(b"x" * 10_000_000, [])
    assert record.read() == (b"", [])

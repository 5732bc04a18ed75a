"""Report the first call of each function of hacore. Python imports this module if its directory is in PYTHONPATH.

The reports go to a named pipe at once, because tests kill processes, and run them on read-only file systems.
"""

from __future__ import annotations

import sys
import threading
from os import O_RDWR, close, environ, write
from os import open as open_file  # tests replace the functions of os
from pathlib import Path
from types import FrameType

ROOT = Path(__file__).parents[3]
PIPE_VARIABLE = "HACORE_TEST_CALLS"
PIPE = environ.get(PIPE_VARIABLE, "")
PACKAGE = f"{ROOT}/hacore/"

reported: set[tuple[str, int]] = set()


def report_call(frame: FrameType, _event: str, _argument: object) -> None:
    code = frame.f_code
    function = (code.co_filename, code.co_firstlineno)
    if function in reported:
        return
    if code.co_filename.startswith(PACKAGE):
        try:
            pipe = open_file(PIPE, O_RDWR)
        except OSError:  # a test has taken this process's rights or descriptors
            return
        write(pipe, f"{code.co_filename}:{code.co_firstlineno}\n".encode())
        close(pipe)
    reported.add(function)


if __name__ == "sitecustomize" and PIPE:
    threading.settrace(report_call)
    sys.settrace(report_call)

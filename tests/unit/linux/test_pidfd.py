"""Process descriptors work although some builds of Python lack them."""

import os
import select
import signal
import subprocess

import pytest

from hacore.linux.procfs import open_pidfd, signal_pidfd


def test_process_is_signalled_until_it_is_reaped() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child, os.fdopen(open_pidfd(child.pid)) as pidfd:
        assert not os.get_inheritable(pidfd.fileno())
        assert select.select([pidfd], [], [], 0)[0] == []
        signal_pidfd(pidfd.fileno(), signal.SIGTERM)
        assert select.select([pidfd], [], [])[0] == [pidfd]
        assert child.wait() == -signal.SIGTERM
        with pytest.raises(ProcessLookupError):
            signal_pidfd(pidfd.fileno(), signal.SIGTERM)
        with pytest.raises(ProcessLookupError):
            open_pidfd(child.pid)

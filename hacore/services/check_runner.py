"""Run a check once: a command, an HTTP request or a TCP connection."""

from __future__ import annotations

import errno
import http.client
import signal
import socket
import ssl
from collections.abc import Mapping
from contextlib import closing
from urllib.parse import urlsplit

from hacore.core.documents.checks import Check, CheckResult
from hacore.core.operations.driver import ServiceError
from hacore.linux import procfs
from hacore.linux.clock import now_s
from hacore.linux.tasks import BackgroundTask
from hacore.services.execution import helper_process

MAX_REASON_LENGTH = 200
MAX_OVERRUN_S = helper_process.GRACE_S + helper_process.KILL_WAIT_S + 1.0
"""If a run ends later than this after its timeout, this process was paused, and probably the checked one, too."""

_SHELL_CANNOT_RUN_CODES = (126, 127)
_LOCAL_ERRORS = {errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS, errno.EAGAIN}
_PASSED = CheckResult("passed")
_survivors: dict[tuple[str, str], list[procfs.Process]] = {}
"""By command and variables: what the last run has left at its timeout. On a dead mount, processes outlast SIGKILL."""


def run_check(check: Check, variables: Mapping[str, str] | None = None) -> CheckResult:
    """Run the check, for up to its timeout. A command gets ``variables`` in its environment."""
    started_s = now_s()
    try:
        result = _run_command(check, variables) if check.command else _run_request(check)
    except (TimeoutError, helper_process.HelperTimeoutError):
        if now_s() - started_s > check.timeout_s + MAX_OVERRUN_S:
            return CheckResult("unknown", "the node was paused during the check")
        return CheckResult("failed", f"timed out after {check.timeout_s:g} s")
    except (ServiceError, UnicodeError) as problem:
        result = CheckResult("unknown", str(problem.__cause__ or problem))
    except OSError as problem:
        is_local = bool(check.command) or isinstance(problem, socket.gaierror) or problem.errno in _LOCAL_ERRORS
        result = CheckResult("unknown" if is_local else "failed", problem.strerror or str(problem))
    except _StatusError as problem:
        result = CheckResult("failed", str(problem))
    except http.client.HTTPException:
        result = CheckResult("failed", "the answer is not HTTP")
    return result._replace(reason=result.reason[-MAX_REASON_LENGTH:])


def _run_command(check: Check, variables: Mapping[str, str] | None) -> CheckResult:
    key, command = (check.command, str(variables)), ["/bin/sh", "-c", check.command]
    if hanging := list(filter(procfs.is_alive, _survivors.pop(key, ()))):
        _survivors[key] = hanging
        return CheckResult("failed", "an earlier run still hangs")
    try:
        ended = helper_process.run("check", command, check.timeout_s, variables, kills_rest=True)
    except helper_process.HelperTimeoutError as timeout:
        _survivors[key] = _kill_session(timeout.session)
        raise
    if ended.code == 0:
        return _PASSED
    return CheckResult("unknown" if ended.code in _SHELL_CANNOT_RUN_CODES else "failed", ended.reason)


def _kill_session(session: int) -> list[procfs.Process]:
    """Kill and return the processes of a session. Programs such as timeout(1) leave the helper's process group."""
    left = [process for process in map(procfs.read_process, procfs.pids()) if process and process.session == session]
    for process in left:
        procfs.send_signal(process, signal.SIGKILL)
    return left


def _run_request(check: Check) -> CheckResult:
    # In a thread, because a socket's timeout limits neither the lookup of a name nor an answer that trickles in.
    request = _get if check.http else _connect
    if not BackgroundTask(lambda: request(check)).finish(now_s() + check.timeout_s):
        raise TimeoutError
    return _PASSED


class _StatusError(Exception):
    """The server has answered with the status of an error."""


def _connect(check: Check) -> None:
    host, _, port = check.tcp.rpartition(":")
    socket.create_connection((host.strip("[]"), int(port)), check.timeout_s).close()


def _get(check: Check) -> None:
    """Request the check's URL, without a proxy, and follow no redirect. Raises _StatusError for an error's status."""
    url = urlsplit(check.http)
    connection = http.client.HTTPConnection(url.netloc, timeout=check.timeout_s)
    if url.scheme == "https":
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # Like Kubernetes, verify no certificate: it rarely names the local address.
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection(url.netloc, timeout=check.timeout_s, context=context)
    target = url.path or "/"
    if url.query:
        target += f"?{url.query}"
    with closing(connection):
        connection.request("GET", target)
        with connection.getresponse() as answer:
            if not http.client.OK <= answer.status < http.client.BAD_REQUEST:
                raise _StatusError(f"HTTP status {answer.status}")

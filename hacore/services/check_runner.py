"""Run a check once: a command, an HTTP request or a TCP connection."""

from __future__ import annotations

import errno
import signal
import socket
import ssl
from collections.abc import Mapping, Sequence
from contextlib import closing
from http.client import BAD_REQUEST, OK, HTTPConnection, HTTPException
from typing import Any
from urllib.parse import urlsplit

from msgspec.structs import replace

from hacore.core.documents.checks import Check, CheckResult
from hacore.core.operations.driver import ServiceError
from hacore.linux import procfs
from hacore.linux.clock import now_s
from hacore.linux.process_search import in_session
from hacore.linux.tasks import BackgroundTask
from hacore.linux.tcp import connect_to_any
from hacore.services import known_secrets
from hacore.services.execution import helper_process
from hacore.services.execution.helper_process import HelperTimeoutError

MAX_REASON_LENGTH = 200
MAX_OVERRUN_S = helper_process.GRACE_S + helper_process.KILL_WAIT_S + 1.0
"""If a run ends later than this after its timeout, this process was paused, and probably the checked one, too."""
LOOKUP_TIMEOUT_S = 10.0
"""The lookup of a host name is no part of the check's timeout: a silent name server once restarted healthy services."""

_DEFAULT_PORTS = {"http": 80, "https": 443}
_SHELL_CANNOT_FORK = "Cannot fork"
"""What dash prints if the machine has run out of processes. Its exit code is then 2, as for many failures."""
_LOCAL_ERRORS = {errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS, errno.EAGAIN}
_REPORTED_ERRORS = (OSError, HTTPException, ValueError)
"""They become the result of the check. A log line might show a secret of the URL."""
_PASSED = CheckResult("passed")
_survivors: dict[tuple[str, str], list[procfs.Process]] = {}
"""By command and variables: what the last run has left at its timeout. On a dead mount, processes outlast SIGKILL."""


def run_check(check: Check, variables: Mapping[str, str] | None = None) -> CheckResult:
    """Look up the host, and run the check for up to its timeout. A command gets ``variables`` in its environment."""
    started_s = now_s()
    try:
        known_secrets.remember_command(check.command or check.http)
        if check.command:
            result = _run_command(check, variables)
        else:
            addresses = _look_up(check)
            started_s = now_s()
            result = _run_request(check, addresses)
    except (TimeoutError, HelperTimeoutError):
        if now_s() - started_s > check.timeout_s + MAX_OVERRUN_S:
            return CheckResult("unknown", "the node was paused during the check")
        result = CheckResult("failed", f"timed out after {check.timeout_s:g} s")
    except OSError as problem:
        is_local = bool(check.command) or problem.errno in _LOCAL_ERRORS
        result = CheckResult("unknown" if is_local else "failed", problem.strerror or str(problem))
    except HTTPException:
        result = CheckResult("failed", "the answer is not HTTP")
    except Exception as problem:  # whatever it is: the end of a check's thread would have its node fenced
        result = CheckResult("unknown", str(problem.__cause__ or problem))
    reason = known_secrets.mask(result.reason)
    if result.outcome == "failed" and not check.command:
        address = check.tcp or urlsplit(check.http).netloc  # the rest of a URL may have a secret
        reason += f" at {address}"
    return replace(result, reason=reason[-MAX_REASON_LENGTH:])


def _run_command(check: Check, variables: Mapping[str, str] | None) -> CheckResult:
    key, command = (check.command, str(variables)), ["/bin/sh", "-c", check.command]
    if hanging := list(filter(procfs.is_alive, _survivors.pop(key, ()))):
        _survivors[key] = hanging
        return CheckResult("failed", "an earlier run still hangs")
    try:
        ended = helper_process.run("check", command, check.timeout_s, variables, kills_rest=True)
    except HelperTimeoutError as timeout:
        _survivors[key] = in_session(timeout.session)  # programs such as timeout(1) leave the helper's process group
        procfs.signal_all(_survivors[key], signal.SIGKILL)
        raise
    if ended.code == 0:
        return _PASSED
    could_not_run = ended.code in helper_process.SHELL_CANNOT_RUN_CODES or _SHELL_CANNOT_FORK in ended.reason
    return CheckResult("unknown" if could_not_run else "failed", ended.reason)


def _look_up(check: Check) -> list[Any]:
    """Return the addresses of the check's server. Raises ServiceError if the lookup fails, and OSError."""
    url, found = urlsplit(check.http or f"tcp://{check.tcp}"), list[Any]()
    port = url.port or _DEFAULT_PORTS[url.scheme]
    lookup = BackgroundTask(
        lambda: found.extend(socket.getaddrinfo(url.hostname, port, type=socket.SOCK_STREAM)), expected=_REPORTED_ERRORS
    )
    try:
        if lookup.finish(now_s() + LOOKUP_TIMEOUT_S):
            return found
    except socket.gaierror as problem:
        raise ServiceError(f"the lookup of its host name has failed: {problem.strerror}") from None
    raise ServiceError(f"the lookup of its host name has timed out after {LOOKUP_TIMEOUT_S:g} s")


def _run_request(check: Check, addresses: Sequence[Any]) -> CheckResult:
    until_s = now_s() + check.timeout_s

    def request() -> None:
        with connect_to_any(addresses, until_s) as connected:
            if check.http:
                _get(check.http, connected)

    # In a thread, because a socket's timeout does not limit an answer that trickles in.
    if not BackgroundTask(request, expected=_REPORTED_ERRORS).finish(until_s):
        raise TimeoutError
    return _PASSED


def _get(text: str, connected: socket.socket) -> None:
    """Request the URL, without a proxy, and follow no redirect. Raises OSError for an error's status, too."""
    url = urlsplit(text)
    connection = HTTPConnection(url.netloc)
    connection.sock = connected
    if url.scheme == "https":
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # Like Kubernetes, verify no certificate: it rarely names the local address.
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection.sock = context.wrap_socket(connected, server_hostname=url.hostname)
    target = url.path or "/"
    if url.query:
        target += f"?{url.query}"
    with closing(connection):
        connection.request("GET", target, headers={"Host": url.netloc})
        with connection.getresponse() as answer:
            if not OK <= answer.status < BAD_REQUEST:
                raise OSError(f"HTTP status {answer.status}")

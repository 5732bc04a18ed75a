"""A real etcd member for tests: started, paused, killed, started again."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Self

from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.procfs import die_with_parent
from hacore.node.stores import Store
from hacore.node.stores.etcd import EtcdStore
from tests.support.daemon_deaths import check_not_killed
from tests.support.etcd.releases import ETCD
from tests.support.needs import needs

MAX_WAIT_S = 30.0
"""Longer than any step takes that succeeds at all, even on a slow and busy machine."""

needs_etcd = needs(ETCD)
_given_ports: set[int] = set()


class EtcdMember:
    """One member. ``command_prefix`` is put before its command, such as ``ip netns exec NAME``."""

    def __init__(
        self,
        directory: Path,
        name: str,
        client: str,
        peer: str,
        *,
        cluster: str = "",
        command_prefix: Sequence[str] = (),
        options: Sequence[str] = (),
    ) -> None:
        self.url, self.data, self.log = client, directory / name, directory / f"{name}.log"
        self.command = [
            *command_prefix,
            *(ETCD, "--name", name, "--data-dir", str(self.data), "--pre-vote=true", "--logger", "zap"),
            "--backend-batch-interval=10s",  # as `hacore cluster create` does
            *("--listen-client-urls", client, "--advertise-client-urls", client),
            *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
            *("--initial-cluster", cluster or f"{name}={peer}"),
            *options,
        ]
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the member; it answers some time later."""
        test = os.getpid()
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command,
                stdout=log,
                stderr=log,
                preexec_fn=lambda: die_with_parent(test),  # noqa: PLW1509 - nothing in it can wait for another thread
                env={**os.environ, "GOGC": "400"},  # many members share few CPUs
            )

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    @contextmanager
    def connect(self) -> Iterator[EtcdStore]:
        """Yield a store without TLS or a user, as soon as it answers."""
        with closing(EtcdStore((self.url,), MAX_WAIT_S)) as store:
            wait_for_answer(store)
            yield store

    def pause(self) -> None:
        self._signal(signal.SIGSTOP)

    def resume(self) -> None:
        self._signal(signal.SIGCONT)

    def kill(self) -> None:
        """Kill the member. Fails if another signal has done that."""
        if process := self.process:
            self.process = None
            check_not_killed("etcd", process)
            process.kill()
            process.wait()

    def _signal(self, number: signal.Signals) -> None:
        assert self.process
        self.process.send_signal(number)


def one_member(directory: Path, *, options: Sequence[str] = (), scheme: str = "http") -> EtcdMember:
    """Return the only member of a cluster, which ``with`` starts and kills."""
    return EtcdMember(directory, "only", free_url(scheme=scheme), free_url(), options=options)


def one_tls_member(directory: Path, *options: str) -> EtcdMember:
    """Return a member that has the certificate member.pem of the directory."""
    files = f"--cert-file={directory}/member.pem", f"--key-file={directory}/member.key"
    return one_member(directory, options=[*files, *options], scheme="https")


def free_url(address: str = "127.0.0.1", scheme: str = "http") -> str:
    return f"{scheme}://{address}:{free_port()}"


def free_port() -> int:
    """Return a port that no earlier call has returned. The kernel may repeat one on which no server listens yet."""
    while True:
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            port: int = probe.getsockname()[1]
        if port not in _given_ports:
            _given_ports.add(port)
            return port


def wait_for_answer(store: Store, within_s: float = MAX_WAIT_S) -> Snapshot:
    """Wait until the store answers."""
    until_s = time.monotonic() + within_s
    while not isinstance(answer := store.read(("",)), Snapshot):
        assert time.monotonic() < until_s, answer
        time.sleep(0.05)
    return answer

"""Measure the memory of an idle node's processes, for this build and older ones.

One real node runs one service. Its store is one etcd member with TLS, which is not counted. *Anonymous* memory belongs
to the process alone. *PSS* adds its share of mapped files, such as Python and OpenSSL, so it is lower while other
programs use them too (man 5 proc, smaps_rollup).

Run it as root from the repository, so that the multiplexer can lock its memory: ``python -m benchmarks.memory``.
"""

from __future__ import annotations

import argparse
import compileall
import os
import re
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

from msgspec.structs import astuple

from benchmarks.builds import export_build
from hacore.admin.machine.credentials import CertificateAuthority
from hacore.node.config.machine import CONFIG_NAME
from tests.support.clusters.process_cluster import ROOT, find_processes, hacore_command, kill_processes
from tests.support.etcd.member import one_member
from tests.support.waiting import wait_for

PROCESSES = {
    "trace_file.py": "three trace writers",
    "--spare": "spare multiplexer",
    "daemon watchdog": "multiplexer",
    "daemon crm": "CRM",
    "daemon lrm": "LRM",
    "node node1": "main process",
}
"""The name of each process, by the first of these texts that is in its command line."""
FIELDS = ("Anonymous", "Pss")


@contextmanager
def run_idle_node(directory: Path, build: Path) -> Iterator[None]:
    """Run a local cluster of one node; the context begins when its service runs."""
    compileall.compile_dir(build / "hacore", quiet=1)  # as in an installation
    authority = CertificateAuthority.create(now := datetime.now(UTC))
    files = {directory / "ca.pem": authority.trusted()}
    files[directory / "cert.pem"], files[directory / "cert.key"] = astuple(authority.issue(["127.0.0.1"], now))
    for path, content in files.items():
        path.write_bytes(content)
    ca, cert, key = map(str, files)
    tls = ["--client-cert-auth", "--trusted-ca-file", ca, "--cert-file", cert, "--key-file", key]
    environment = {**os.environ, "PYTHONPATH": str(build)}

    def run(*words: str) -> bool:
        return not subprocess.run(
            hacore_command(directory, *words), cwd=build, env=environment, stdout=subprocess.DEVNULL, check=False
        ).returncode

    with one_member(directory, options=tls, scheme="https") as member:
        store = f'engine = "etcd"\nendpoints = ["{member.url}"]\nca = "{ca}"\ncert = "{cert}"\nkey = "{key}"'
        (directory / CONFIG_NAME).write_text(f'accepted_risks = ["no-authentication"]\n[store]\n{store}\n')
        wait_for("the cluster", lambda: run("cluster", "create", "--node", "node1"))
        command = hacore_command(directory, "local", "up")
        with subprocess.Popen(command, cwd=build, env=environment, stdout=subprocess.DEVNULL):
            try:
                service = f"touch {directory}/started; exec sleep infinity"
                wait_for(
                    "the service", lambda: run("add", "proc:idle", "--node", "node1", "--command", service, "--no-wait")
                )
                wait_for("its start", (directory / "started").exists)
                yield
            finally:
                kill_processes(directory)


def measure(revision: str, idle_s: float) -> Counter[tuple[str, str]]:
    """Return MiB by process and field."""
    sizes: Counter[tuple[str, str]] = Counter()
    with tempfile.TemporaryDirectory() as temporary:
        (directory := Path(temporary, "cluster")).mkdir()
        with run_idle_node(directory, ROOT if revision == "this" else export_build(revision, directory.parent)):
            time.sleep(idle_s)
            for pid in find_processes(directory):
                command = Path(f"/proc/{pid}/cmdline").read_text().replace("\0", " ")
                if name := next((name for text, name in PROCESSES.items() if text in command), ""):
                    found = dict(re.findall(r"(\w+): +(\d+) kB", Path(f"/proc/{pid}/smaps_rollup").read_text()))
                    sizes.update({(row, field): int(found[field]) / 1024 for row in (name, "all") for field in FIELDS})
    return sizes


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("revisions", nargs="*", default=["this"], help="'this' for this build, or git revisions")
    parser.add_argument("--idle-s", type=float, default=20.0, help="time before the measurement; default: 20")
    options = parser.parse_args()
    results = {revision: measure(revision, options.idle_s) for revision in options.revisions}
    columns = [(revision, field) for field in FIELDS for revision in results]
    print(
        f"| MiB | {' | '.join(f'{field}: {revision}' for revision, field in columns)} |\n|---{'|--:' * len(columns)}|"
    )
    for name in (*reversed(PROCESSES.values()), "all"):
        print(f"| {name} | {' | '.join(f'{results[revision][name, field]:.1f}' for revision, field in columns)} |")


if __name__ == "__main__":
    main()

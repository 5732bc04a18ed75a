"""Stand-ins for Proxmox's programs, which keep the state of their guests in files."""

import json
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from hacore.linux import process_search
from hacore.linux.procfs import Process
from hacore.proxmox import guests
from hacore.services.execution import helper_process
from hacore_lab.testing import ServiceCalls

TOOL = """#!/bin/sh
cd {place}
tool=${{0##*/}} verb=$1 id=$2
echo "$tool $*" >> calls
[ -e $verb.does ] && . ./$verb.does
case $tool in qm) place=qemu-server;; pct) place=lxc;; esac
here=${{HACORE_NODE:-$(cat here)}}
conf=nodes/${{here##*/}}/$place/$id.conf
if ! [ -e pve/$conf ]; then echo "Configuration file '$conf' does not exist" >&2; exit 2; fi
state=state.$id
lock=$(sed -n '/^\\[/q; s/^lock: //p' pve/$conf)
case "$lock $verb $*" in
" "* | *" status "* | *" config "* | *--skiplock*) ;;
*) echo "$id is locked ($lock)" >&2; exit 255;;
esac
case $verb in
status) echo "status: $(cat $state)";;
config) cat pve/$conf;;
start) echo running > $state;;
shutdown | stop) echo stopped > $state;;
migrate)
    if grep -q ': local' pve/$conf && grep -q running $state && [ "$6" != --with-local-disks ]; then exit 255; fi
    mv pve/$conf pve/nodes/$3/$place/;;
esac
"""
PVESH = """#!/bin/sh
cd {place}
echo "pvesh $*" >> calls
id=${{2%/status/current}}
case $2 in
*/status/current) printf '{{"status": "%s", "cpus": 2}}' "$(cat state.${{id##*/}})";;
*) cat api$(echo $2 | tr / .) 2> /dev/null || echo '[]';;
esac
"""
LXC_STOP = """#!/bin/sh
cd {place}
echo "lxc-stop $*" >> calls
echo stopped > state.$2
"""
BACKUP = """
exec 3> log/{log}
end() {{ sed -i /^lock:/d {config}; echo {restore} > state.{number}; exit; }}
trap end TERM
sed -i '1i lock: backup' {config}
echo {state} > state.{number}
echo locked
read line
end
"""
"""As vzdump does: open the guest's log, lock it, stop or pause it; after the end or SIGTERM, unlock and restore it."""
EACH_SID = pytest.mark.parametrize("sid", ["vm:100", "ct:101"])
TOOLS = {"vm:100": "qm", "ct:101": "pct"}


@dataclass
class Guest:
    """The methods of ServiceCalls on the local node, without their first two arguments."""

    pve: "FakeProxmox"
    sid: str
    config: dict[str, Any]

    def __getattr__(self, method: str) -> Any:
        return partial(getattr(ServiceCalls(self.pve.directory, self.pve.local_node), method), self.sid, self.config)


class FakeProxmox:
    """A cluster of three nodes, and the programs on the local one."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.pve = directory, directory / "pve"
        self.cgroups: set[str] = set()
        for node in ("pve1", "pve2", "pve3"):
            for place in ("qemu-server", "lxc"):
                (self.pve / "nodes" / node / place).mkdir(parents=True)
        (directory / "bin").mkdir()
        (directory / "log").mkdir()
        self.answer("/storage", {"storage": "local-zfs", "type": "zfspool"}, {"storage": "ceph", "shared": 1})
        for name, script in (("qm", TOOL), ("pct", TOOL), ("pvesh", PVESH), ("lxc-stop", LXC_STOP)):
            self.write(f"bin/{name}", script.format(place=directory)).chmod(0o755)
        self.set_local_node("pve1")
        self.write_members()
        for number, place in ((100, "qemu-server"), (101, "lxc")):
            self.write(f"pve/nodes/pve1/{place}/{number}.conf", "cores: 2\n")
            self.write(f"state.{number}", "stopped\n")

    def write(self, name: str, content: str) -> Path:
        path = self.directory / name
        path.write_text(content)
        return path

    def answer(self, path: str, *entries: dict[str, Any]) -> None:
        """Set the list that ``pvesh get`` prints for a path."""
        self.write(f"api{path.replace('/', '.')}", json.dumps(entries))

    def config(self, sid: str) -> Path:
        (path,) = self.pve.glob(f"nodes/*/*/{sid[3:]}.conf")
        return path

    @contextmanager
    def run_task(self, kind: str, number: str, script: str = "echo; read line") -> Iterator[subprocess.Popen[bytes]]:
        """Run a script as a task of Proxmox, from its first line of output until its input is closed."""
        title, pipe = f"task UPID:pve1:0000A1B2:00C3D4E5:6900F6A7:{kind}:{number}:root@pam:", subprocess.PIPE
        with subprocess.Popen(
            [title, "-c", script], executable="sh", cwd=self.directory, stdin=pipe, stdout=pipe, start_new_session=True
        ) as task:
            assert task.stdout
            task.stdout.readline()
            yield task

    def run_backup(self, sid: str, state: str) -> AbstractContextManager[subprocess.Popen[bytes]]:
        """Run a backup of several guests, in which this one has the given state."""
        log, number = f"{'qemu' if sid.startswith('vm') else 'lxc'}-{sid[3:]}.log", sid[3:]
        script = BACKUP.format(log=log, config=self.config(sid), number=number, state=state, restore=self.state(sid))
        return self.run_task("vzdump", "", script)

    def set_local_node(self, node: str) -> None:
        self.local_node = node
        self.write("here", node)

    def write_members(self, *, quorate: int = 1, offline: str = "") -> None:
        nodes = {
            it.name: {"id": 1, "online": int(it.name != offline), "ip": "192.0.2.1"} for it in self.pve.glob("nodes/*")
        }
        content = {"nodename": self.local_node, "cluster": {"name": "c", "quorate": quorate}, "nodelist": nodes}
        self.write("pve/.members", json.dumps(content))

    def guest(self, sid: str = "vm:100", **config: object) -> Guest:
        return Guest(self, sid, config)

    def start_guest(self, sid: str = "vm:100") -> Guest:
        guest = self.guest(sid)
        guest.start()
        return guest

    def state(self, sid: str) -> str:
        return (self.directory / f"state.{sid[3:]}").read_text().strip()

    def nodes_with(self, sid: str) -> list[str]:
        return [path.parts[-3] for path in self.pve.glob(f"nodes/*/*/{sid[3:]}.conf")]

    def calls(self, *verbs: str) -> list[str]:
        """Return the calls with these verbs, or all that change something."""
        asked = (self.directory / "calls").read_text().splitlines()
        verbs = verbs or ("start", "shutdown", "stop", "migrate")
        return [call for call in asked if call.split()[1] in verbs]


@pytest.fixture
def pve(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeProxmox:
    made = FakeProxmox(tmp_path)
    monkeypatch.setattr(guests, "PVE_ROOT", made.pve)
    monkeypatch.setattr(guests, "BACKUP_LOG_DIR", str(tmp_path / "log"))
    monkeypatch.setattr(helper_process, "GRACE_S", 0.1)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")

    def in_cgroup(_: Iterable[Process], path: str) -> set[int]:
        return {1} if path in made.cgroups else set()

    monkeypatch.setattr(process_search, "in_cgroup", in_cgroup)
    monkeypatch.setenv("FAKE_PROXMOX", str(tmp_path))
    list_all = process_search.processes_newest_first

    def list_own() -> Iterator[Process]:
        """Hide the tasks of other tests that run at the same time, because their guests have the same ids."""
        return iter(process_search.with_environment(list_all(), f"FAKE_PROXMOX={tmp_path}"))

    monkeypatch.setattr(process_search, "processes_newest_first", list_own)
    return made

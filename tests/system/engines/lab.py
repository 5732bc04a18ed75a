"""Machines with the real Docker, Compose, Podman and libvirt under systemd, and a cluster of two of them.

They boot the Debian that ``tools/test-packages.sh engines`` installs. They run the hacore of this checkout, or of the
checkout that HACORE_TEST_BUILD names, which shows whether a test fails without its fix.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import jeepney
import pytest
import tomlkit

from hacore.admin.api.status_reader import ClusterStatus
from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.findings.codes import WarningCode
from hacore.core.operations.driver import Config
from tests.support.cluster_operator import has_warning
from tests.support.clusters.systemd_cluster import TwoNodeCluster
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.etcd.releases import BUILD_DIR
from tests.support.machine import NetworkResettingMachine, needs_machines
from tests.support.needs import require
from tests.support.plugins import write_metadata
from tests.support.service_handle import ServiceHandle
from tests.support.systemd_machine import ROOT

ENGINE_ROOT = BUILD_DIR.with_name("engines")
BUILD = Path(os.environ.get("HACORE_TEST_BUILD", ROOT))

LAB_MARKS = [
    *(pytest.mark.slow, pytest.mark.timeout(900)),
    *(needs_etcd, needs_namespaces, *needs_machines),
    require("the root file system with the engines", is_met=ENGINE_ROOT.exists()),
]

IMAGE = "localhost/work:latest"
"""Its command ``work NAME`` runs until SIGTERM, and ``work NAME slow`` until SIGKILL."""
ONESHOT = "Type=oneshot\nRemainAfterExit=yes"

_IMPORT_IMAGE = f"""
mkdir -p /run/image/bin && cd /run/image && cp /usr/bin/busybox bin/
for name in sh sleep true test cat touch sync httpd wget; do ln -s busybox bin/$name; done
printf '#!/bin/sh\\n[ "$2" = slow ] || trap exit TERM\\nwhile :; do sleep 86400 & wait; done\\n' > bin/work
chmod +x bin/work
for engine in docker podman; do tar -c . | $engine import -c 'ENV PATH=/bin' - {IMAGE}; done
"""

_INSTALL_HACORE = """
mkdir -p etc/hacore usr/lib/python3/dist-packages
printf '#!/bin/sh\\nexec python3 -P -m hacore "$@"\\n' > usr/local/bin/hacore
chmod +x usr/local/bin/hacore
mkdir -p opt/hacore/bin && ln -sf /usr/local/bin/hacore opt/hacore/bin/ # for the unit of an older $checkout
cp -ru srv/hacore/hacore* "$metadata"/*.dist-info "$jeepney" "$tomlkit" usr/lib/python3/dist-packages/
cp srv/hacore/packaging/systemd/hacore.service usr/lib/systemd/system/
echo 'export HACORE_DIR=/etc/hacore' > etc/profile.d/hacore.sh
"""


class LabMachine(NetworkResettingMachine):
    """A machine with the Debian in ``root``, and the command ``hacore``."""

    def __init__(self, name: str, path: Path, command_prefix: Sequence[str], root: Path, prepare: str) -> None:
        write_metadata(path, "hacore", (BUILD / "pyproject.toml").read_text())
        prepare = _INSTALL_HACORE + prepare
        libraries = {"jeepney": Path(jeepney.__file__).parent, "tomlkit": Path(tomlkit.__file__).parent}  # as pinned
        super().__init__(name, path, command_prefix, root, prepare, checkout=BUILD, metadata=path, **libraries)


class EngineMachine(LabMachine):
    """A machine with the engines and the image."""

    def __init__(self, name: str, path: Path, command_prefix: Sequence[str] = ()) -> None:
        prepare = Path(__file__).with_name("prepare.sh").read_text()
        super().__init__(name, path, command_prefix, ENGINE_ROOT, prepare)
        self.run_ok(_IMPORT_IMAGE)

    def write_project(self, name: str, restart: str = "no") -> None:
        """Write a Compose project into /srv/NAME, and the unit NAME.service that brings it up and down."""
        service = f"image: '{IMAGE}', command: work {name}, restart: '{restart}', network_mode: none"
        self.write(f"/srv/{name}/docker-compose.yml", f"services:\n  web: {{{service}}}")
        commands = "ExecStart=docker compose up -d", "ExecStop=docker compose down"
        self.write_unit(name, ONESHOT, f"WorkingDirectory=/srv/{name}", *commands)

    def define_guest(self, name: str) -> None:
        """Define a guest from /srv/NAME.xml. Without a disk it ignores shutdown requests. It has an NVRAM file, which
        keeps the agent VirtualDomain from undefining it."""
        firmware = "<loader readonly='yes' type='pflash'>/usr/share/seabios/bios-256k.bin</loader>"
        self.run_ok(f"truncate -s 128K /srv/{name}.nvram")
        self.write(
            f"/srv/{name}.xml",
            f"<domain type='qemu'>\n<name>{name}</name>\n<uuid>{name.encode().hex():0<32}</uuid>\n"
            "<memory unit='MiB'>32</memory><features><acpi/></features>\n"
            f"<os><type arch='x86_64' machine='pc'>hvm</type>{firmware}<nvram>/srv/{name}.nvram</nvram></os>\n"
            "<devices>\n<emulator>/usr/bin/qemu-system-x86_64</emulator>\n</devices></domain>",
        )
        self.run_ok(f"virsh define /srv/{name}.xml")

    def is_running(self, name: str) -> bool:
        """Whether the kernel has a process of this container or guest, whatever its engine reports."""
        return self.has(f"pgrep -f '^/bin/sh /bin/work {name}( |$)|^[^ ]*qemu.* guest={name},'")

    def open(self, sid: str, config: Config | None = None) -> ServiceHandle:
        """Return a service whose calls each get a new driver, in a process that stays."""
        python = "env", "-i", "HOME=/root", "PATH=/usr/sbin:/usr/bin", "python3", "-P"
        return ServiceHandle(partial(self._systemd.call_resource, python=python), sid, config or {})


class EngineCluster(TwoNodeCluster[EngineMachine]):
    """A cluster of machines with the engines."""

    def write_project(self, name: str, restart: str = "no") -> None:
        for machine in self.both:
            machine.write_project(name, restart)

    def wait_for_state(self, sid: str, state: ServiceState) -> None:
        self.wait_for_status(self.b, f"{sid} to be {state}", lambda status: status.service_states.get(sid) is state)

    def wait_for_stop_of_copy(self, sid: str) -> None:
        """Wait until the status on ``a`` warns of a second copy that was stopped on ``b``."""

        def is_reported(status: ClusterStatus) -> bool:
            copies = [(copy.service, copy.node, copy.state) for copy in status.second_copies]
            return (sid, "b", "stopped") in copies and has_warning(status, WarningCode.SECOND_COPY_ENDED, sid)

        self.wait_for_status(self.a, "the stop of the second copy", is_reported)

    def list_copies(self, name: str) -> list[str]:
        """Return the machines on which this container or guest runs."""
        return [machine.name for machine in self.both if machine.is_running(name)]

    def wait_until_on_b(self, name: str) -> None:
        self.wait_for(f"{name} on b", lambda: self.b.is_running(name))

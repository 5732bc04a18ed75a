"""A pair whose machines are guests of the real libvirt, as far as their power goes.

The host is gamma. For each machine it runs an empty QEMU of that name, and the two lose their power together.
"""

from __future__ import annotations

import threading
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer

from tests.support.machine import Machine
from tests.system.deploy.machines import PREPARE
from tests.system.deploy.pairs import PEERS, Site
from tests.system.engines import lab

HOST = "gamma"
GUEST = "<domain type='qemu'><name>{name}</name><memory unit='MiB'>16</memory><os><type>hvm</type></os></domain>"
HOOK = """#!/bin/bash
[ "$2" = stopped ] || exit 0
exec 3<> /dev/tcp/{address}/{port}
echo "$1" >&3
cat <&3
"""
"""Cuts the power of a machine whose guest has ended. libvirt answers no query of that guest before the hook is done."""
WITHOUT_CONTAINERS = "for unit in docker containerd; do ln -sf /dev/null etc/systemd/system/$unit.service; done"


class GuestSite(Site):
    """A site whose faults also reach the guests. :func:`attach_hypervisor` adds their host."""

    def power_off(self, name: str) -> None:
        super().power_off(name)
        self.cluster.run_ok(HOST, f"pkill -KILL -f '^[^ ]*qemu[^ ]* -name guest={name},'")

    def switch_on(self) -> None:
        for name in PEERS:
            # hacore may start the guest at the same moment.
            self.cluster.run_ok(HOST, f"virsh start {name} || virsh domstate {name} | grep running")
        super().switch_on()


def attach_hypervisor(site: Site, cleanup: ExitStack) -> dict[str, str]:
    """Boot the host and its guests, and return the parameters of fence_virsh for each machine."""
    cluster = site.cluster

    class PowerCord(StreamRequestHandler):
        def handle(self) -> None:
            name = self.rfile.readline().decode().strip()
            if site.is_on(name):
                site.switches[name].commands.append("off")
                Site.power_off(site, name)

    server = cleanup.enter_context(ThreadingTCPServer((cluster.net.outside, 0), PowerCord))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    cleanup.callback(server.shutdown)

    prepare = "\n".join([PREPARE, Path(lab.__file__).with_name("prepare.sh").read_text(), WITHOUT_CONTAINERS])
    create = partial(Machine, root=lab.ENGINE_ROOT, prepare=prepare, shared=cluster.shared, subnet=cluster.net.subnet)
    host = cluster.add_machine(HOST, cluster.shared.parent, create)
    host.write("/etc/libvirt/hooks/qemu", HOOK.format(address=cluster.net.outside, port=server.server_address[1]))
    host.run_ok("chmod +x /etc/libvirt/hooks/qemu; systemctl restart libvirtd; systemctl start ssh")
    for name in PEERS:
        host.write(f"/root/{name}.xml", GUEST.format(name=name))
        host.run_ok(f"virsh define /root/{name}.xml; virsh start {name}")
    common = f'ip = "{HOST}", username = "root", identity_file = "/root/.ssh/id_ed25519"'
    return {name: f'{common}, plug = "{name}"' for name in PEERS}

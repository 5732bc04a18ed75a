"""A Compose project and a Podman pod, each with an address and a disk."""

from __future__ import annotations

from collections.abc import Sequence

from tests.system.sites.clients import Client, HttpClient
from tests.system.sites.namespace_site import NamespaceSite
from tests.system.sites.site import HANG_COMMAND, Change, Part, hang_unit

SHOP = "container:shop"
KIOSK = "unit:kiosk-pod"
SHOP_SERVER = "^httpd -f -h /www"
KIOSK_SERVER = "^httpd -p 8080"

# The machines reach no registry, so the image is built from Debian's busybox.
IMPORT_IMAGE = """
mkdir -p /run/image/bin; cp /usr/bin/busybox /run/image/bin
for name in sh sleep cat touch sync httpd wc; do ln -sf busybox /run/image/bin/$name; done
tar -cC /run/image . | {engine} import -c 'ENV PATH=/bin' -"""

HANG_PROJECT = Change(
    f"sed -i.good 's/command: touch.*/command: {HANG_COMMAND}/' /opt/orders/compose.yaml",
    "mv /opt/orders/compose.yaml.good /opt/orders/compose.yaml",
)
HANG_POD = hang_unit("kiosk-pod")


class ContainerSite(NamespaceSite):
    """Each event hits both applications."""

    guide = "recipes/containers.md"
    services = (SHOP, KIOSK)
    packaged_units = "docker"
    disks = ("SHOP", "KIOSK")

    crash = Change(f"pkill -KILL -f '{SHOP_SERVER}|{KIOSK_SERVER}'")
    hang_server = Change(f"pkill -STOP -f '{SHOP_SERVER}|{KIOSK_SERVER}'")
    hang_start = Change(f"{HANG_PROJECT.script}\n{HANG_POD.script}", f"{HANG_PROJECT.undo}\n{HANG_POD.undo}")
    # A unit of Quadlet is generated, so systemctl refuses to enable it. A standby lacks the pod's address.
    enable_and_restart = Change(
        "systemctl enable docker; systemctl restart docker; systemctl restart kiosk-pod || true"
    )

    def adapt_guide(self) -> dict[str, str]:
        return {f"{engine} pull": IMPORT_IMAGE.format(engine=engine) for engine in ("docker", "podman")}

    def create_clients(self) -> Sequence[Client]:
        return [
            HttpClient("project", [SHOP], self.address(50), "/cgi-bin/orders"),
            HttpClient("pod", [KIOSK], self.address(51), "/cgi-bin/orders"),
        ]

    def list_parts(self) -> Sequence[Part]:
        return [
            self.address_part(SHOP, 50),
            self.mount_part(SHOP, "SHOP"),
            self.process_part(SHOP, "project", SHOP_SERVER),
            self.address_part(KIOSK, 51),
            self.mount_part(KIOSK, "KIOSK"),
            self.process_part(KIOSK, "pod", KIOSK_SERVER),
        ]

"""The configuration of a real corosync in a test machine."""

from collections.abc import Sequence


def format_corosync_config(addresses: Sequence[str]) -> str:
    """Return a corosync.conf with the default timeouts, for the nodes pve1, pve2 and so on."""
    nodes = "".join(
        f"node {{\nname: pve{number}\nnodeid: {number}\nring0_addr: {address}\n}}\n"
        for number, address in enumerate(addresses, 1)
    )
    return (
        "totem {\nversion: 2\ncluster_name: test\n}\n"
        "system {\nsched_rr: no\nmove_to_root_cgroup: no\nstate_dir: /run\nallow_knet_handle_fallback: yes\n}\n"
        "quorum {\nprovider: corosync_votequorum\n}\n"
        f"nodelist {{\n{nodes}}}\n"
    )

"""The published behaviour of Proxmox VE HA, as substitutions of rows in hacore's tables.

Each difference from hacore's protocol is data here, so that it can be checked by itself (``hacore protocol check``,
docs/reference/differences-from-proxmox.md). The daemons in ``tests/pve`` run all substitutions together, and so
reproduce scenarios that were recorded from Proxmox VE HA, event for event.
"""

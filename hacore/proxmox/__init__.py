"""Proxmox VE hosts: the service types ``vm`` and ``ct``, and the store in pmxcfs (docs/proxmox.md).

This is a plug-in: a node finds the types and the store by their entry points, and imports nothing from here by name.
The import of a configuration of Proxmox VE HA is in :mod:`hacore.admin.importing`, with that from Pacemaker.
"""

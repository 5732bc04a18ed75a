"""The published behaviour of Proxmox VE HA, as substitutions of rows in hacore's tables.

The variant has two purposes. Scenarios recorded from Proxmox VE HA are reproduced event for event (``hacore sim run
--profile pve``). And each difference from hacore's own protocol is data here, so that it can be checked by itself
(``hacore protocol check``, docs/differences-from-proxmox.md). No module of a node imports this package:
:mod:`hacore_lab.pve.pve_daemons` adds what the rows need to hacore's daemons.
"""

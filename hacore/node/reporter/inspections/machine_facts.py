"""Reads the facts of this machine that a command on another one needs."""

from __future__ import annotations

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.disk_names import list_unstable_names
from hacore.core.documents.findings_report import (
    ADDRESSES,
    AUTHORITY,
    DISK_NAMES,
    POOLS,
    AddressRole,
    DiskNames,
    PoolReport,
)
from hacore.node.config.machine import has_authority
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.reporter.inspection import FactInspection
from hacore.node.reports.addresses import find_reserved_addresses
from hacore.node.reports.pools import read_pool_report
from hacore.services.stable_names import list_names_in_use


class AddressInspection(FactInspection[dict[str, AddressRole]]):
    """Lists the IP addresses that the node needs for itself, so that no service may take them."""

    purpose = "list its own addresses"
    fact = ADDRESSES
    interval_s = 30.0

    def is_needed(self) -> bool:
        return not self.node.config.store.is_local

    def read(self, _duties: NodeDuties) -> dict[str, AddressRole]:
        return find_reserved_addresses()


class AuthorityInspection(FactInspection[bool]):
    """Checks whether the node has a copy of the certificate authority."""

    purpose = "search for the certificate authority"
    fact = AUTHORITY
    interval_s = 10.0

    def is_needed(self) -> bool:
        store = self.node.config.store
        return isinstance(store, EtcdBackend) and bool(store.ca)

    def read(self, _duties: NodeDuties) -> bool:
        return has_authority(self.node.directory)


class PoolInspection(FactInspection[PoolReport]):
    """Reports also without a service that has a pool, because `hacore add` compares the host ids of all nodes."""

    purpose = "check the protection of its pools"
    fact = POOLS
    interval_s = 10.0

    def read(self, _duties: NodeDuties) -> PoolReport:
        return read_pool_report(shares_machine=self.node.config.is_local)


class DiskNameInspection(FactInspection[DiskNames]):
    """Lists the stable names of the disks that this node's services use by an unstable one.

    A command on another node cannot find them, because that name may mean another disk there.
    """

    purpose = "list the names of its services' disks"
    fact = DISK_NAMES
    interval_s = 30.0

    def read(self, duties: NodeDuties) -> DiskNames:
        by_request = {}
        for sid, record in duties.local_records:
            resource = duties.resources.get(sid)
            if resource and record.running and (unstable := list_unstable_names(sid, resource.config)):
                by_request[record.request_id] = {found.name: list_names_in_use(found) for found in unstable}
        return by_request

"""Joins the process group of pmxcfs in a real corosync, as pmxcfs does, and stays in it until killed."""

import ctypes
import time

CS_OK, CS_DISPATCH_BLOCKING = 1, 3


class GroupName(ctypes.Structure):
    _fields_ = (("length", ctypes.c_uint32), ("value", ctypes.c_char * 128))


if __name__ == "__main__":
    cpg, handle, name = ctypes.CDLL("libcpg.so.4"), ctypes.c_uint64(), b"pve_dcdb_v1"
    while cpg.cpg_initialize(ctypes.byref(handle), None) != CS_OK:
        time.sleep(0.1)
    while cpg.cpg_join(handle, ctypes.byref(GroupName(length=len(name) + 1, value=name))) != CS_OK:
        time.sleep(0.1)
    cpg.cpg_dispatch(handle, CS_DISPATCH_BLOCKING)

"""The interlock: the small part that keeps each service on one node, whatever the master and the LRMs ask for.

It is spec/Core.tla in Python. Like the core, it does no input or output. The argument has four steps:

1. No driver starts or moves a service without a *permit* (permits.py). A node gives one only while it is guarding, and
   the store has a guarded *owner record* of the service that names this node (owner_table.py, ownership.py).
2. A record leaves its node only with evidence that the service has ended there: a receipt from that node, a power-off,
   or the node's lock, held for fencing (owner_table.py, master_interlock.py).
3. A lock is taken for fencing only if its node has freed it, has let it expire, or was off (lock_table.py, locks.py).
4. A node with a guarded service cannot free its lock or close its watchdog, and the watchdog resets it before the lock
   can expire (lease_table.py, node_interlock.py, multiplexer.py).

So each service is on one node. A start also needs the *hold records* of its addresses, disks and units, and each of
these belongs to one service (hold_table.py, holdings.py). So each hold is on one node, too.

The interlock relies on the store's transactions, on the watchdog and the fence devices, and on what the drivers
observe. It does not see what others start, such as a unit at boot.
"""

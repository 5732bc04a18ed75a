"""The interlock: the small part that keeps each service on one node, whatever the master and the LRMs ask for.

Each node has two daemons. Its *LRM* starts and stops services, and its *CRM* decides for the whole cluster while it is
the elected *master*. Both only ask, and the interlock in their process decides, with the four tables ``*_table.py``.
In each, the first row whose guard is true fires. The interlock does no input or output: it yields requests, which the
*host* carries out.

Why a service is on one node
----------------------------

1. No driver starts or moves a running service without a *permit* (permits.py). A node gives one only while it is
   guarding, and the store has a guarded *owner record* of the service that names this node (owner_table.py,
   ownership.py).
2. A record leaves its node only with evidence that the service has ended there: a *receipt* from that node, a
   power-off, or the node's lock, taken for fencing (owner_table.py, master_interlock.py).
3. A lock is taken for fencing only if its node has freed it, has let it expire, or was off (lock_table.py, locks.py).
4. A node with a guarded service cannot free its lock or close its watchdog. Without renewals, the watchdog resets it
   before the lock can expire (lease_table.py, node_interlock.py). A process of its own, the *multiplexer*, feeds the
   device until the LRM's deadline (multiplexer.py).

A start also needs the *hold records* of its addresses, disks and units, and each of these belongs to one service
(hold_table.py, holdings.py). So each of these *holds* is on one node, too.

Why no write arrives late
-------------------------

A write can outlast its process, in a cache or a connection of the kernel. So each evidence of step 2 covers writes,
too. A reset or a power-off ends that kernel. A receipt follows a flush. And a node that has lost its lease kills its
services and avoids the reset only if none of their writes can be left (kill.py, job_terms.py).

Where it does not protect
-------------------------

* Until each node has written the records, as during the update from a release without them, or after their loss. The
  requests and answers between master and LRM then protect the services. These have a proof of their own.
* A service that operators have taken over loses its record, although it may run.
* It does not see what others start, such as a unit at boot.

What it relies on
-----------------

The store's transactions, the watchdog, the fence devices, and this code:

* hacore/core/operations: service.py checks the permit of each start, and release.py makes each receipt from what the
  drivers observe.
* hacore/core/evidence/storage.py judges whether a write is left.
* hacore/core/protocol: durations.py keeps a lock's lifetime above the time to the reset, and tables/watchdog_table.py
  has the rows of the multiplexer.

The same in spec/Core.tla
-------------------------

=================================  ================================================================
Core.tla                           here
=================================  ================================================================
record.home, record.state          an owner record's ``node`` and ``state``; "down" is ``free``
node[n].active                     the state ``guarding`` of the lease table
W, R, L                            ``watchdog_s``, ``reset_s``, ``lock_ttl_s``
Arm, Feed, Extend, Close           SEND_OPEN, SEND_FEED, SEND_EXTENSION, SEND_CLOSE
GiveUp                             a kill, or the end of the LRM's process
Renew, Release, Fence, Unfence     the rows of the lock table
Spawn                              ALLOW_START
Adopt, Freeze                      owner.frozen.guard, owner.guarded.freeze
ReportStop, ReportEnd, Recover     the rows ``release`` of the owner table
Place                              owner.free.take, owner.free.place
Arrive                             the rows ``offer``, ``send`` and ``pass_on``
AfterArrival                       evidence names the record's ``since``, which an arrival changes
=================================  ================================================================
"""

--------------------------------- MODULE Core ---------------------------------
(* Why hacore never runs a service on two nodes, although it cannot tell a dead node    *)
(* from one that is slow or cut off.                                                    *)
(*                                                                                      *)
(* Each node has a lock in a linearizable store. Each renewal of the lock allows the    *)
(* node's daemon, the LRM, to move the deadline of a watchdog. Without renewals, the    *)
(* watchdog resets the node before the lock expires. So a master that has taken the     *)
(* lock has fenced the node, and may recover the service elsewhere.                     *)
(*                                                                                      *)
(* A step of an LRM uses only node[n] and the store; a step of a master only the store. *)
(* No step has to be taken: a process that is paused or cut off just takes none.        *)
EXTENDS Naturals

CONSTANTS Node,
          W,  \* a deadline is W ticks after a renewal was sent
          R,  \* the node has ended R ticks after a missed deadline
          L   \* a lock expires L ticks after a renewal was carried out

LockOutlastsNode == L >= W + R
ASSUME LockOutlastsNode

VARIABLES node,    \* node[n]: what is on node n
          lock,    \* lock[n], in the store: its owner, and the ticks left until it expires
          record   \* in the store: the service's home node, and its state, one of
                   \*   "guarded": it runs only under the watchdog of its home
                   \*   "frozen":  it may run there without one: it is new, or the LRM is updated
                   \*   "down":    it runs nowhere
vars == <<node, lock, record>>

Booted == [reset   |-> 0,       \* ticks until the watchdog ends the node; 0 if it is closed
           due     |-> 0,       \* ticks until the deadline that a granted renewal allows
           active  |-> FALSE,   \* the LRM has set such a deadline, so it may start services
           service |-> "none"]  \* or "starting", or "running"
Free == [owner |-> "free", left |-> 0]

Init == /\ record \in [state : {"frozen"}, home : Node]
        /\ lock = [n \in Node |-> Free]
        /\ \E found \in {"none", "running"} :
             node = [n \in Node |-> IF n = record.home THEN [Booted EXCEPT !.service = found] ELSE Booted]

Local(n, new) == node' = [node EXCEPT ![n] = new] /\ UNCHANGED <<lock, record>>
WriteLock(n, new) == lock' = [lock EXCEPT ![n] = new] /\ UNCHANGED <<node, record>>
WriteState(new) == record' = [record EXCEPT !.state = new] /\ UNCHANGED <<node, lock>>

-------------------------------------------------------------------------------
(* Time and faults. Clocks need not agree, but they run at the same rate.               *)

Less(ticks) == IF ticks = 0 THEN 0 ELSE ticks - 1
Aged(old) == IF old.reset = 1 THEN Booted ELSE [old EXCEPT !.reset = Less(@), !.due = Less(@)]

Tick == /\ node' = [n \in Node |-> Aged(node[n])]
        /\ lock' = [n \in Node |-> [lock[n] EXCEPT !.left = Less(@)]]
        /\ UNCHANGED record

Crash(n) == Local(n, Booted)

-------------------------------------------------------------------------------
(* The LRM guards its node: it arms the watchdog, renews the lock, moves the deadline.  *)

Arm(n) == node[n].reset = 0 /\ Local(n, [node[n] EXCEPT !.reset = W + R])

Renew(n) ==  \* The request took `delay` ticks to reach the store. A lost answer is as useless as W ticks.
  /\ lock[n].owner # "fencing"
  /\ lock' = [lock EXCEPT ![n] = [owner |-> "lrm", left |-> L]]
  /\ \E delay \in 0..W : node' = [node EXCEPT ![n].due = W - delay]
  /\ UNCHANGED record

Feed(n) ==  \* However late the answer is, the deadline counts from the request.
  /\ node[n].due > 0
  /\ node[n].reset > R
  /\ Local(n, [node[n] EXCEPT !.reset = node[n].due + R, !.due = 0, !.active = TRUE])

(* Only then does it read the record. Its worker may start the service much later.      *)

IsMine(n, state) == node[n].active /\ record = [state |-> state, home |-> n]

Adopt(n)      == IsMine(n, "frozen") /\ WriteState("guarded")
Spawn(n)      == IsMine(n, "guarded") /\ node[n].service = "none" /\ Local(n, [node[n] EXCEPT !.service = "starting"])
Start(n)      == node[n].service = "starting" /\ Local(n, [node[n] EXCEPT !.service = "running"])
Stop(n)       == Local(n, [node[n] EXCEPT !.service = "none"])
ReportStop(n) == IsMine(n, "guarded") /\ node[n].service = "none" /\ WriteState("down")

(* An LRM may give up or be killed at any time, but its watchdog stays while needed.    *)

GiveUp(n) == \E rest \in {node[n].service, "none"} :
               Local(n, [node[n] EXCEPT !.active = FALSE, !.due = 0, !.service = rest])

MayLeave(n) == /\ ~node[n].active /\ node[n].due = 0
               /\ node[n].service = "none" \/ record.state = "frozen"

Close(n)   == MayLeave(n) /\ Local(n, [node[n] EXCEPT !.reset = 0])
Release(n) == MayLeave(n) /\ lock[n].owner = "lrm" /\ WriteLock(n, Free)

-------------------------------------------------------------------------------
(* The master. Each step is a transaction, which fails if what it has read has changed. *)
(* So safety depends neither on who is master, nor on why it suspects a node.           *)

Fence(n) ==  \* The master has seen the lock free, or unchanged for L ticks of its own clock.
  lock[n].left = 0 /\ WriteLock(n, [owner |-> "fencing", left |-> 0])

Unfence(n) == lock[n].owner = "fencing" /\ WriteLock(n, Free)

HasEnded == record.state = "guarded" /\ lock[record.home].owner = "fencing"

Recover == /\ HasEnded
           /\ record' = [record EXCEPT !.state = "down"]
           /\ lock' \in {lock, [lock EXCEPT ![record.home] = Free]}
           /\ UNCHANGED node

Place == /\ record.state = "down"
         /\ record' \in [state : {"guarded", "frozen", "down"}, home : Node]
         /\ UNCHANGED <<node, lock>>

Freeze == record.state = "guarded" /\ WriteState("frozen")

Next == \/ Tick \/ Recover \/ Place \/ Freeze
        \/ \E n \in Node : \/ Arm(n) \/ Renew(n) \/ Feed(n) \/ GiveUp(n) \/ Close(n) \/ Release(n)
                           \/ Adopt(n) \/ Spawn(n) \/ Start(n) \/ Stop(n) \/ ReportStop(n)
                           \/ Crash(n) \/ Fence(n) \/ Unfence(n)
Spec == Init /\ [][Next]_vars

-------------------------------------------------------------------------------
Hosts == {n \in Node : node[n].service # "none"}

ResetBeforeTakeover ==  \* A node that has a guarded service, or may start one, ends before its lock expires.
  \A n \in Node : node[n].active \/ (n \in Hosts /\ record.state = "guarded") => node[n].reset \in 1..lock[n].left

FenceBeforeRecover == record.state = "down" => Hosts = {}  \* So nothing is left when the home changes,
SingleOwner == \A m, n \in Hosts : m = n                   \* and the service is never on two nodes.

THEOREM Spec => [](ResetBeforeTakeover /\ FenceBeforeRecover /\ SingleOwner)
===============================================================================

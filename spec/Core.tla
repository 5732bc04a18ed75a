--------------------------------- MODULE Core ---------------------------------
(* Why hacore never runs a service on two nodes, although it cannot tell a dead node    *)
(* from one that is slow or cut off.                                                    *)
(*                                                                                      *)
(* Each node has a lock in a linearizable store. Each renewal of the lock allows the    *)
(* node's daemon, the LRM, to move the deadline of a watchdog. Without renewals, the    *)
(* watchdog resets the node before the lock expires. So a master that has taken the     *)
(* lock has fenced the node, and may recover the service elsewhere. While the store is  *)
(* down, the agreement of all peers replaces a renewal. A power-off replaces the wait.  *)
(*                                                                                      *)
(* No step has to be taken: a process that is paused or cut off just takes none.        *)
(* Left out are changes of the peers, the steps of a live move, writes that outlast a   *)
(* service, and what two services share. The proof with Z3 has them: see README.md.     *)
EXTENDS Naturals

CONSTANTS
  \* @type: Set(NODE);
  Node,
  \* @type: Set(PEER);
  Peer,  \* the daemons on whose clocks a lock can expire
  \* @type: Int;
  W,     \* a deadline is W ticks after its request was sent
  \* @type: Int;
  R,     \* the node has ended R ticks after a missed deadline
  \* @type: Int;
  L      \* a lock expires L ticks after a renewal was carried out

LockOutlastsNode == L >= W + R
ASSUME LockOutlastsNode

(* The annotations with an at sign are types for the model checker Apalache.            *)
\* @typeAlias: request = { due: Int, agreed: Set(PEER) };
\* @typeAlias: node = { reset: Int, due: Int, active: Bool, service: Str, request: $request };
\* @typeAlias: lock = { owner: Str, left: PEER -> Int, off: Bool };
\* @typeAlias: record = { state: Str, home: NODE };
Core_typedefs == TRUE

VARIABLES
  \* @type: NODE -> $node;
  node,   \* node[n]: what is on node n
  \* @type: NODE -> $lock;
  lock,   \* lock[n]: the node's lock in the store, and what others have seen since its last write
  \* @type: $record;
  record  \* in the store: the service's home node, and its state, one of
          \*   "guarded": it runs only under the watchdog of its home
          \*   "frozen":  it may run there without one: it is new, or the LRM is updated
          \*   "down":    it runs nowhere

\* @type: <<NODE -> $node, NODE -> $lock, $record>>;
vars == <<node, lock, record>>

\* @type: $request;
NoRequest == [due    |-> 0,   \* ticks until the deadline that an extension would allow
              agreed |-> {}]  \* the peers that have agreed to it

\* @type: $node;
Booted == [reset   |-> 0,       \* ticks until the watchdog ends the node; 0 if it is closed
           due     |-> 0,       \* ticks until the deadline that a granted renewal allows
           active  |-> FALSE,   \* the LRM has set such a deadline, so it may start services
           service |-> "none",  \* or "starting", or "running"
           request |-> NoRequest]

\* @type: (Str, Int) => $lock;
Written(owner, ticks) == [owner |-> owner,
                          left  |-> [p \in Peer |-> ticks],  \* until it expires on the clock of p
                          off   |-> FALSE]                   \* the node was off since this write
Free == Written("free", 0)

TypeOK == /\ node \in [Node -> [reset : 0..W+R, due : 0..W, active : BOOLEAN,
                                service : {"none", "starting", "running"},
                                request : [due : 0..W, agreed : SUBSET Peer]]]
          /\ lock \in [Node -> [owner : {"free", "lrm", "fencing"}, left : [Peer -> 0..L], off : BOOLEAN]]
          /\ record \in [state : {"guarded", "frozen", "down"}, home : Node]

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

\* @type: ($node) => $node;
Aged(old) == IF old.reset = 1 THEN Booted
             ELSE [old EXCEPT !.reset = Less(@), !.due = Less(@),
                              !.request = IF @.due > 1 THEN [@ EXCEPT !.due = @ - 1] ELSE NoRequest]

Tick == /\ node' = [n \in Node |-> Aged(node[n])]
        /\ lock' = [n \in Node |-> [lock[n] EXCEPT !.left = [p \in Peer |-> Less(@[p])]]]
        /\ UNCHANGED record

Crash(n) == Local(n, Booted)

-------------------------------------------------------------------------------
(* The LRM guards its node: it arms the watchdog, renews the lock, moves the deadline.  *)

Arm(n) == node[n].reset = 0 /\ Local(n, [node[n] EXCEPT !.reset = W + R])

Renew(n) ==  \* The request took `delay` ticks to reach the store. A lost answer is as useless as W ticks.
  /\ lock[n].owner # "fencing"
  /\ lock' = [lock EXCEPT ![n] = Written("lrm", L)]
  /\ \E delay \in 0..W : node' = [node EXCEPT ![n].due = W - delay]
  /\ UNCHANGED record

CanMove(n, due) == due > 0 /\ node[n].reset > R  \* Neither the new deadline nor the old one has passed.
Moved(n, due) == [node[n] EXCEPT !.reset = due + R, !.request = NoRequest]

Feed(n) ==  \* However late the answer is, the deadline counts from the request.
  CanMove(n, node[n].due) /\ Local(n, [Moved(n, node[n].due) EXCEPT !.due = 0, !.active = TRUE])

(* Only then does it read the record. Its worker may start the service much later.      *)

IsMine(n, state) == node[n].active /\ record = [state |-> state, home |-> n]

Adopt(n)      == IsMine(n, "frozen") /\ WriteState("guarded")
Spawn(n)      == IsMine(n, "guarded") /\ node[n].service = "none" /\ Local(n, [node[n] EXCEPT !.service = "starting"])
Start(n)      == node[n].service = "starting" /\ Local(n, [node[n] EXCEPT !.service = "running"])
Stop(n)       == Local(n, [node[n] EXCEPT !.service = "none"])
ReportStop(n) == IsMine(n, "guarded") /\ node[n].service = "none" /\ WriteState("down")

(* An LRM may give up or be killed at any time, but its watchdog stays while needed.    *)

GiveUp(n) == \E rest \in {node[n].service, "none"}, open \in {node[n].request, NoRequest} :
               Local(n, [node[n] EXCEPT !.active = FALSE, !.due = 0, !.service = rest, !.request = open])

MayLeave(n) == /\ ~node[n].active /\ node[n].due = 0
               /\ node[n].service = "none" \/ record.state = "frozen"

Close(n)   == MayLeave(n) /\ Local(n, [node[n] EXCEPT !.reset = 0, !.request = NoRequest])
Release(n) == MayLeave(n) /\ lock[n].owner = "lrm" /\ WriteLock(n, Free)

-------------------------------------------------------------------------------
(* Lease extension. A renewal protects the node only because it restarts the count of   *)
(* each peer. So an LRM that cannot reach the store asks the peers for just that.       *)

Ask(n) == node[n].reset > 0 /\ Local(n, [node[n] EXCEPT !.request = [due |-> W, agreed |-> {}]])

Agree(p, n) ==  \* The reply may be lost, or be for a request that is no longer open.
  /\ lock[n].owner = "lrm"
  /\ lock' = [lock EXCEPT ![n].left[p] = L]
  /\ \/ node[n].request.due > 0 /\ node' = [node EXCEPT ![n].request.agreed = @ \cup {p}]
     \/ UNCHANGED node
  /\ UNCHANGED record

IsAgreed(n) == node[n].request.agreed = Peer

Extend(n) == IsAgreed(n) /\ CanMove(n, node[n].request.due) /\ Local(n, Moved(n, node[n].request.due))

-------------------------------------------------------------------------------
(* Power-offs. A fence device or an operator confirms that a node is off. The node may  *)
(* boot at once, but starts nothing before a renewal, and that voids the confirmation.  *)

PowerOff(n) == /\ node' = [node EXCEPT ![n] = Booted]
               /\ lock' = [lock EXCEPT ![n].off = TRUE]
               /\ UNCHANGED record

-------------------------------------------------------------------------------
(* The master. Each step is a transaction, which fails if what it has read has changed. *)
(* So safety depends neither on who is master, nor on why it suspects a node.           *)

Fence(n) == /\ lock[n].off \/ \E p \in Peer : lock[n].left[p] = 0
            /\ WriteLock(n, Written("fencing", 0))

Unfence(n) == lock[n].owner = "fencing" /\ WriteLock(n, Free)

HasEnded == \/ lock[record.home].owner = "fencing" /\ record.state = "guarded"
            \/ lock[record.home].off  \* the only evidence for a frozen service

Recover == /\ HasEnded
           /\ record' = [record EXCEPT !.state = "down"]
           /\ \/ UNCHANGED lock
              \/ lock[record.home].owner = "fencing" /\ lock' = [lock EXCEPT ![record.home] = Free]
           /\ UNCHANGED node

Place == /\ record.state = "down"
         /\ record' \in [state : {"guarded", "frozen", "down"}, home : Node]
         /\ UNCHANGED <<node, lock>>

Freeze == record.state = "guarded" /\ WriteState("frozen")

BasicNext == \/ Tick \/ Recover \/ Place \/ Freeze
             \/ \E n \in Node : \/ Arm(n) \/ Renew(n) \/ Feed(n) \/ GiveUp(n) \/ Close(n) \/ Release(n)
                                \/ Adopt(n) \/ Spawn(n) \/ Start(n) \/ Stop(n) \/ ReportStop(n)
                                \/ Ask(n) \/ (\E p \in Peer : Agree(p, n)) \/ Extend(n)
                                \/ Crash(n) \/ PowerOff(n) \/ Fence(n) \/ Unfence(n)

-------------------------------------------------------------------------------
(* The interlock, which enforces all this on each node, allows three more steps.        *)

FeedAndKeep(n) ==  \* A renewal may be used again, and a request to the peers stay open.
  CanMove(n, node[n].due) /\ Local(n, [node[n] EXCEPT !.reset = node[n].due + R, !.active = TRUE])

ReportEnd(n) ==  \* An end that was verified counts without a watchdog, also for a frozen service.
  record.home = n /\ node[n].service = "none" /\ WriteState("down")

\* @type: ($lock) => $lock;
AfterArrival(old) ==  \* An earlier power-off still lets a master take the lock, but is no evidence for the service.
  IF old.off THEN Written(old.owner, 0) ELSE old

Arrive(n) ==  \* A live move or an operator brings the service to a node, which need not be guarded.
  /\ record.state = "down" \/ node[record.home].service = "running"
  /\ node' = [m \in Node |-> [node[m] EXCEPT !.service = IF m = n THEN "running" ELSE "none"]]
  /\ lock' = [lock EXCEPT ![n] = AfterArrival(@)]
  /\ record' = [state |-> "frozen", home |-> n]

Next == BasicNext \/ \E n \in Node : FeedAndKeep(n) \/ ReportEnd(n) \/ Arrive(n)
Spec == Init /\ [][Next]_vars

-------------------------------------------------------------------------------
(* The safety properties.                                                               *)

Hosts == {n \in Node : node[n].service # "none"}
Guards(n) == node[n].active \/ (n \in Hosts /\ record.state = "guarded")

ResetBeforeTakeover ==  \* A node that has a guarded service, or may start one, ends before its lock can be taken.
  \A n \in Node : Guards(n) => ~lock[n].off /\ \A p \in Peer : node[n].reset \in 1..lock[n].left[p]

FenceBeforeRecover == record.state = "down" => Hosts = {}  \* So nothing is left when the home changes,
SingleOwner == \A m, n \in Hosts : m = n                   \* and the service is never on two nodes.

Safety == ResetBeforeTakeover /\ FenceBeforeRecover /\ SingleOwner

-------------------------------------------------------------------------------
(* Why they hold. Safety alone is not inductive: a state can be safe, and yet have a    *)
(* renewal in hand that would move the reset past the lock's expiry. Five more facts    *)
(* exclude such states.                                                                 *)

ReliesOnLock(n) == Guards(n) \/ node[n].due > 0

(* Each deadline that a node could still set is as safe as the one that it has. Renew   *)
(* and Agree establish that, because L >= W + R. Tick shortens both sides alike. So     *)
(* Feed and Extend keep ResetBeforeTakeover.                                            *)

RenewalBeforeTakeover ==
  \A n \in Node : node[n].due > 0 => \A p \in Peer : node[n].due + R <= lock[n].left[p]

AgreementBeforeTakeover ==
  \A n \in Node : ReliesOnLock(n) => \A p \in node[n].request.agreed : node[n].request.due + R <= lock[n].left[p]

(* So a lock does not expire while its node relies on it, and Fence has to wait. A lock *)
(* that is held for fencing thus shows that the node has no guarded service. A          *)
(* power-off shows that it has no service at all. These are the two cases of HasEnded.  *)

LockIsHeld == \A n \in Node : ReliesOnLock(n) => lock[n].owner = "lrm" /\ ~lock[n].off
OffHostsNothing == \A n \in Hosts : ~lock[n].off

(* Evidence about the home is enough, because the service is nowhere else. So Recover   *)
(* keeps FenceBeforeRecover, which in turn lets Place change the home.                  *)

OnlyAtHome == Hosts \subseteq {record.home}

Inductive == /\ TypeOK
             /\ OnlyAtHome /\ OffHostsNothing /\ LockIsHeld
             /\ RenewalBeforeTakeover /\ AgreementBeforeTakeover
             /\ ResetBeforeTakeover /\ FenceBeforeRecover

THEOREM Init => Inductive
THEOREM Inductive /\ Next => Inductive'
THEOREM Inductive => Safety
THEOREM Spec => []Safety  \* by the three above

(* Only for Core.cfg, to keep two nodes small: just one is extended or powered off.     *)
OthersArePlain == \A n \in Node \ {CHOOSE m \in Node : TRUE} : node[n].request = NoRequest /\ ~lock[n].off
===============================================================================

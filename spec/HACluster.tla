------------------------------ MODULE HACluster ------------------------------
(* How hacore runs each service on one node and never on two. Read module Core first:   *)
(* it has the reason in four pages. This module adds the daemons' phases, masters       *)
(* that decide and write in separate steps, and the optional features.                  *)
(*                                                                                      *)
(* Each node has an LRM (local resource manager), which starts and stops services       *)
(* there. One of the CRMs (cluster resource managers) is the master: it decides where   *)
(* services run. LRMs and master communicate only through documents in a store. Any     *)
(* message may be late or lost, any process may pause for any time between two steps,   *)
(* and any node may fail.                                                               *)
(*                                                                                      *)
(* Part I is all that a failover needs: state, environment, LRM and master.             *)
(* Part II has one section per optional feature; each can be skipped.                   *)
(* Part III puts the steps together. Module Properties states what must hold.           *)
(*                                                                                      *)
(* The comment beside a step names the rows of the tables in hacore/core/protocol that it    *)
(* represents. Some small definitions exist so that module Weakened can replace them.   *)
(*                                                                                      *)
(* Request ids, fencing tokens and generations (the numbers of requests for release)    *)
(* are only ever compared with the newest one. Here each is a single bit, which keeps   *)
(* the model finite. README.md lists what is not covered.                               *)
EXTENDS Naturals, FiniteSets

CONSTANTS
  Node, Service, Crm, NoCrm,
  W,            \* watchdog: the deadline is W ticks after the lock request was sent
  R,            \* reset: the node has ended at most R ticks after a missed deadline
  L,            \* lock: others may take it L ticks after its last renewal
  Failing,      \* nodes that may crash, be slow or cut off, or seem dead when they are not
  Updated,      \* nodes whose LRM is restarted, for package updates
  OperatorsAct, \* whether operators stop, start and move services
  Features,     \* the optional steps that may be taken; few of them keep a configuration small
  Survivors     \* nodes and CRMs that run, or return, once nothing fails any more

LockOutlastsNode == L >= W + R  \* the only assumption about time that safety needs

ASSUME W \in Nat \ {0} /\ R \in Nat /\ L \in Nat /\ LockOutlastsNode
ASSUME Failing \subseteq Node /\ Updated \subseteq Node /\ Survivors \subseteq Node \cup Crm
ASSUME NoCrm \notin Crm /\ OperatorsAct \in BOOLEAN
ASSUME Features \subseteq {
  "extend",   \* peers extend the lease of an LRM that cannot reach the store
  "join",     \* nodes join and leave, so locks list changing peers
  "kill",     \* an LRM kills its services instead of waiting for the reset
  "writes",   \* a kill may leave writes to shared storage pending
  "resume",   \* an LRM is killed, and the next one takes over its deadline
  "migrate",  \* services move while they run
  "power"}    \* fence devices switch nodes off

------------------------------------------------------------------------------
(* PART I. The state. Fields that only Part II changes have their feature in brackets.  *)

VARIABLES
  node,    \* node[n]: what a reset erases; see OffNode
  runs,    \* runs[s]: the nodes on which service s is actually running
  lock,    \* lock[n], in the store: see FreeLock
  mode,    \* mode[n], in the store: the mode that the LRM of n published last
  record,  \* record[s], in the store: see NewRecord
  master,  \* in the store: the CRM that owns the manager lock
  plan,    \* plan[c]: what CRM c has decided and not yet written: {[of, record]}, or {}
  stable   \* from now on nothing fails (used only by liveness properties)

vars == <<node, runs, lock, mode, record, master, plan, stable>>
store == <<lock, mode, record, master>>

NoLease == [
  needed |-> {},  \* the CRMs that must agree to an extension; {} if none is possible
  due    |-> 0,   \* ticks until the deadline that the open request allows
  agreed |-> {}]  \* the CRMs that have agreed to that request

OffNode == [
  phase             |-> "off",    \* the LRM's state, as in its table, or "off" if the node is down
  reset             |-> 0,        \* ticks until the watchdog resets the node; 0 if it is closed
  due               |-> 0,        \* ticks until the deadline that a granted lock request allows
  jobs              |-> {},       \* the pending workers, at most one per service
  release_requested |-> FALSE,    \* [updates] this LRM has published a request for release
  lease             |-> NoLease,  \* [extend]
  writes            |-> {},       \* [writes] the killed services whose writes the kernel may still deliver
  reset_needed      |-> FALSE,    \* [writes] an LRM has killed services that may use shared storage
  orphans           |-> {}]       \* [resume] the pending workers of an LRM that was killed

BootedNode == [OffNode EXCEPT !.phase = "wait_for_agent_lock"]

FreeLock == [
  owner    |-> "free",             \* or "lrm", or "fencing": the master holds it as evidence
  left     |-> [c \in Crm |-> 0],  \* the count of each CRM: ticks until the lock expires on its clock
  late     |-> FALSE,              \* [updates, kill] an LRM's release may still be carried out
  peers    |-> {},                 \* [extend] the CRMs whose counts matter; {} stands for all
  reported |-> FALSE,              \* [join] a peer has reported that the lock has expired
  delayed  |-> {},                 \* [join] the peers of a renewal that may still be carried out
  power    |-> "none"]             \* [power] what became of a power-off requested since the last write

NewRecord(state, home) == [
  state  |-> state,   \* as in the service table
  home   |-> home,    \* the node on which the service should run
  answer |-> "none",  \* the LRM's outcome for this state: the service is guarded, is stopped, or has left
  acked  |-> FALSE,   \* [updates] the freeze answers the newest request for release of its LRM
  target |-> {}]      \* [migrate] {the node to which the service moves live}

Job(s, kind, target) == [service |-> s, kind |-> kind, target |-> target]

Init ==  \* Services have just been configured, and may already be running.
  /\ \E home \in [Service -> Node] : record = [s \in Service |-> NewRecord("new", home[s])]
  /\ runs \in [Service -> SUBSET Node]
  /\ \A s \in Service : runs[s] \subseteq {record[s].home}
  /\ node = [n \in Node |-> BootedNode]
  /\ lock = [n \in Node |-> FreeLock]
  /\ mode = [n \in Node |-> "idle"]
  /\ master = NoCrm
  /\ plan = [c \in Crm |-> {}]
  /\ stable = FALSE

IsOn(n) == node[n].phase # "off"
InPhase(n, phase) == node[n].phase = phase

ServicesOn(n) == {s \in Service : record[s].home = n}
Places(s) == {record[s].home} \cup record[s].target
IsDown(r) == r.state \in {"stopped", "recovery"}
HasWork(n) == \E s \in Service : n \in Places(s) /\ record[s].state # "stopped"
NeedsGuard(n) == \E s \in Service : n \in Places(s) /\ ~IsDown(record[s])

(* The master marks a node for fencing, and its services, in one transaction. So here a *)
(* service in state fence stands for both marks.                                        *)

ServicesInFence(n) == {s \in ServicesOn(n) : record[s].state = "fence"}
IsMarked(n) == \E s \in Service : record[s].home = n /\ record[s].state = "fence"

(* Only some nodes fail, and only until the cluster is stable. On a first reading, take *)
(* MayFail as TRUE: then HeldWhenRead is TRUE too, and safety cannot rest on it.        *)

FaultsAllowed == ~stable  \* and also updates, moves and operators' commands
MayFail(n) == FaultsAllowed /\ n \in Failing
HeldWhenRead(n, condition) == ~MayFail(n) => condition  \* A slow LRM may act on an outdated read.

SetNode(n, new) == node' = [node EXCEPT ![n] = new] /\ UNCHANGED <<runs, store, plan, stable>>
SetPhase(n, phase) == SetNode(n, [node[n] EXCEPT !.phase = phase])

------------------------------------------------------------------------------
(* The environment. A node whose watchdog is not fed ends in the tick in which `reset`  *)
(* runs out. Nothing else is assumed about time: any number of ticks may pass between   *)
(* two steps of a node that may fail.                                                   *)

Decremented(ticks) == IF ticks = 0 THEN 0 ELSE ticks - 1
AgedLease(lease) == [lease EXCEPT !.due = Decremented(@), !.agreed = IF lease.due > 1 THEN @ ELSE {}]

Tick ==  \* On a node that cannot fail, the LRM renews in time if it may.
  LET ended == {n \in Node : node[n].reset = 1}
      IsRenewalDue(n) == node[n].reset = R + 1 /\ ~IsMarked(n) /\ ~node[n].reset_needed /\ ~MayFail(n)
  IN /\ \A n \in Node : ~IsRenewalDue(n)
     /\ node' = [n \in Node |-> IF n \in ended THEN OffNode
                                ELSE [node[n] EXCEPT !.reset = Decremented(@), !.due = Decremented(@),
                                                     !.lease = AgedLease(@)]]
     /\ runs' = [s \in Service |-> runs[s] \ ended]
     /\ lock' = [n \in Node |-> [lock[n] EXCEPT !.left = [c \in Crm |-> Decremented(@[c])]]]
     /\ UNCHANGED <<mode, record, master, plan, stable>>

EndedNodes == {OffNode, BootedNode}  \* The node stays off, or boots again at once.

EndNode(n) ==
  /\ \E new \in EndedNodes : node' = [node EXCEPT ![n] = new]
  /\ runs' = [s \in Service |-> runs[s] \ {n}]

Crash(n) ==
  /\ MayFail(n)
  /\ IsOn(n)
  /\ EndNode(n)
  /\ UNCHANGED <<store, plan, stable>>

PowerOn(n) ==
  /\ InPhase(n, "off")
  /\ SetPhase(n, "wait_for_agent_lock")

------------------------------------------------------------------------------
(* The LRM guards its node. Before it starts anything, it opens its watchdog, takes its *)
(* lock, moves the watchdog's deadline, and then reads again what there is to do.       *)
(*                                                                                      *)
(*   from phase               by           to phase                                     *)
(*   wait_for_agent_lock      Arm          wait.watchdog_answered                       *)
(*   wait.watchdog_answered   TakeLock     wait.lock_answered                           *)
(*   active.working           RenewLock    active.lock_answered                         *)
(*   lost_agent_lock          RetakeLock   lost.retake_answered                         *)
(*                                                                                      *)
(* From the last three, Feed leads to active.working. An LRM that cannot feed, or sees  *)
(* a fence mark, goes to lost_agent_lock, where its watchdog keeps running.             *)

Arm(n) ==  \* lrm.wait.needed, lrm.wait.arm. A watchdog that an earlier process left open cannot be opened again.
  /\ InPhase(n, "wait_for_agent_lock")
  /\ HeldWhenRead(n, HasWork(n) /\ ~IsMarked(n))
  /\ node[n].reset = 0
  /\ SetNode(n, [node[n] EXCEPT !.phase = "wait.watchdog_answered", !.reset = W + R])

(* A lock request. The watchdog's deadline counts from when the request was sent. That  *)
(* was W - due ticks ago, so `due` ticks are left. due = 0 means that no grant arrived: *)
(* the request failed, or it was carried out and the answer was lost. The peers that a  *)
(* request lists matter only for lease extension.                                       *)

PeerLists == IF "join" \in Features THEN SUBSET Crm \ {{}} ELSE IF "extend" \in Features THEN {Crm} ELSE {{}}
PossiblePeers(needed, peers) == IF needed = {} THEN {} ELSE needed \cup peers  \* even if no answer arrives

RewrittenLock(old, owner) == [FreeLock EXCEPT !.owner = owner]  \* Whatever rests on the old revision is void.
RenewedLock(old, peers) == [RewrittenLock(old, "lrm") EXCEPT !.peers = peers, !.left = [c \in Crm |-> L]]

RequestLock(n, peers, to, possible) ==
  /\ \E due \in 0..W :
       /\ node' = [node EXCEPT ![n].phase = to, ![n].due = due, ![n].lease.needed = PossiblePeers(@, peers)]
       /\ \/ /\ possible  \* carried out
             /\ due # W => MayFail(n)
             /\ lock' = [lock EXCEPT ![n] = RenewedLock(@, peers)]
          \/ /\ due = 0   \* refused or lost
             /\ possible => MayFail(n)
             /\ UNCHANGED lock
          \/ /\ due = 0   \* delayed: see RenewalArrives
             /\ "join" \in Features /\ node[n].lease.needed # {}
             /\ possible /\ MayFail(n)
             /\ lock' = [lock EXCEPT ![n].delayed = peers]
  /\ UNCHANGED <<runs, mode, record, master, plan, stable>>

CanTakeLock(n) == lock[n].owner \in {"free", "lrm"} /\ ~IsMarked(n)

TakeLock(n, peers) ==  \* lrm.wait.take_lock
  /\ InPhase(n, "wait.watchdog_answered")
  /\ RequestLock(n, peers, "wait.lock_answered", CanTakeLock(n))

RetakeLock(n, peers) ==  \* lrm.lost.retry, lrm.lost.take_lock
  /\ InPhase(n, "lost_agent_lock")
  /\ HeldWhenRead(n, ~IsMarked(n))
  /\ RequestLock(n, peers, "lost.retake_answered", CanTakeLock(n))

(* The answer. In Feed, lock[n].peers stands for the LRM's memory of its own request.   *)

HasLockAnswer(n) == node[n].phase \in {"wait.lock_answered", "active.lock_answered", "lost.retake_answered"}
IsDeadlineAhead(n) == node[n].reset > R  \* otherwise the deadline has passed, and the watchdog is never fed again
ResetAfterClose(n) == IF IsDeadlineAhead(n) THEN 0 ELSE node[n].reset

Feed(n) ==  \* lrm.wait.granted, lrm.active.confirmed, lrm.lost.regained: lrm.active.guarded
  /\ HasLockAnswer(n)
  /\ node[n].due > 0
  /\ IsDeadlineAhead(n)
  /\ SetNode(n, [node[n] EXCEPT !.phase = "active.working", !.reset = node[n].due + R, !.due = 0,
                                !.lease = [NoLease EXCEPT !.needed = lock[n].peers]])

FeedLate(n) ==  \* the same three rows, then lrm.active.deadline_passed. A failing multiplexer also refuses in time.
  /\ HasLockAnswer(n)
  /\ HeldWhenRead(n, node[n].due > 0)
  /\ IsDeadlineAhead(n) => MayFail(n)
  /\ SetNode(n, [node[n] EXCEPT !.phase = "lost_agent_lock", !.due = 0])

HandleRefusal(n) ==  \* lrm.wait.refused (nothing was started), lrm.active.unconfirmed, lrm.lost.not_regained
  /\ HasLockAnswer(n)
  /\ node[n].due = 0
  /\ IF InPhase(n, "wait.lock_answered")
     THEN SetNode(n, [node[n] EXCEPT !.phase = "wait_for_agent_lock", !.reset = ResetAfterClose(n)])
     ELSE SetPhase(n, "lost_agent_lock")

SeeMark(n) ==  \* lrm.active.fenced, lrm.active.marked: the master waits for this node to end
  /\ InPhase(n, "active.working")
  /\ HeldWhenRead(n, IsMarked(n))
  /\ SetPhase(n, "lost_agent_lock")

------------------------------------------------------------------------------
(* The LRM works. With lock and watchdog, it publishes that it is active, spawns a      *)
(* worker for each record that needs one, and reports the outcomes.                     *)

IsGuarded(n) == InPhase(n, "active.working") /\ ~IsMarked(n)
MayPublish(n) == InPhase(n, "active.working") /\ HeldWhenRead(n, ~IsMarked(n))

PublishMode(n, to) ==
  /\ mode[n] # to
  /\ mode' = [mode EXCEPT ![n] = to]
  /\ UNCHANGED <<node, runs, lock, record, master, plan, stable>>

PublishActive(n) ==  \* lrm.active.set_mode_active
  /\ MayPublish(n)
  /\ ~node[n].release_requested
  /\ PublishMode(n, "active")

PublishIdle(n) ==  \* lrm.wait.set_mode_idle
  /\ InPhase(n, "wait_for_agent_lock")
  /\ HeldWhenRead(n, ~NeedsGuard(n))
  /\ PublishMode(n, "idle")

HasWorker(n, s) == \E job \in node[n].jobs : job.service = s
MaySpawn(n) == IsGuarded(n)  \* so the records were read after lock and watchdog were taken
SeemsGuarded(n) == lock[n].owner = "lrm" /\ mode[n] # "idle"

DueJobs(s, n) ==
  LET r == record[s] IN
  CASE r.state = "started" /\ n \notin runs[s] -> {Job(s, "start", {})}
    [] r.state \in {"request_stop", "stopped"} /\ n \in runs[s] -> {Job(s, "stop", {})}
    [] r.state = "migrate" /\ n \in runs[s] /\ r.answer = "none" /\ (\A m \in r.target : SeemsGuarded(m))
         -> {Job(s, "migrate", r.target)}
    [] OTHER -> {}

Spawn(n, batch) ==  \* lrm.active.job, lrm.active.spawn: for one service, or for several after one read
  /\ MaySpawn(n)
  /\ \A s \in batch : record[s].home = n /\ ~HasWorker(n, s) /\ DueJobs(s, n) # {}
  /\ SetNode(n, [node[n] EXCEPT !.jobs = @ \cup UNION {DueJobs(s, n) : s \in batch}])

Perform(n, job) ==
  CASE job.kind = "start" -> runs' = [runs EXCEPT ![job.service] = @ \cup {n}]  \* worker.begin.start
    [] job.kind = "stop" -> runs' = [runs EXCEPT ![job.service] = @ \ {n}]      \* worker.begin.stop
    [] job.kind = "migrate" ->  \* worker.begin.move, then worker.moving.done or worker.moving.stuck
         \/ (\A m \in job.target : IsOn(m)) /\ runs' = [runs EXCEPT ![job.service] = (@ \ {n}) \cup job.target]
         \/ UNCHANGED runs

WaitingPhases == {"wait_for_agent_lock", "wait.watchdog_answered", "wait.lock_answered", "wait.orphans_answered"}

Work(n) ==  \* The worker acts, however late, and whatever happened to its LRM in the meantime.
  /\ node[n].phase \notin WaitingPhases
  /\ \E job \in node[n].jobs : Perform(n, job) /\ node' = [node EXCEPT ![n].jobs = @ \ {job}]
  /\ UNCHANGED <<store, plan, stable>>

IsAnswerDue(n, s) ==  \* The LRM starts to guard a new service whether it runs or not.
  /\ record[s].home = n
  /\ record[s].answer = "none"
  /\ ~HasWorker(n, s)
  /\ record[s].state \in {"new", "migrate"} \/ (record[s].state = "request_stop" /\ n \notin runs[s])

Outcome(n, s) == IF record[s].state = "migrate" /\ n \in runs[s] THEN "failure" ELSE "success"

Report(n, batch) ==  \* lrm.active.report, lrm.active.publish
  /\ MayPublish(n)
  /\ \A s \in batch : IsAnswerDue(n, s)
  /\ record' = [s \in Service |-> IF s \in batch THEN [record[s] EXCEPT !.answer = Outcome(n, s)] ELSE record[s]]
  /\ UNCHANGED <<node, runs, lock, mode, master, plan, stable>>

(* Then it renews its lock, unless it may exit for an update (Part II).                 *)

IsFrozenForExit(r) == r.state = "freeze" /\ r.acked
IsReleasable(n) == \A s \in Service : n \in Places(s) => IsDown(record[s]) \/ IsFrozenForExit(record[s])
MayExit(n) == IsGuarded(n) /\ node[n].release_requested /\ node[n].jobs = {} /\ IsReleasable(n)

Serve(n) == PublishActive(n) \/ \E batch \in (SUBSET Service) \ {{}} : Spawn(n, batch) \/ Report(n, batch)

RenewLock(n, peers) ==  \* lrm.active.done to lrm.active.renew_lock: after its other work
  /\ InPhase(n, "active.working")
  /\ HeldWhenRead(n, node[n].reset < W + R /\ ~IsMarked(n) /\ ~MayExit(n) /\ ~ENABLED Serve(n))
  /\ RequestLock(n, peers, "active.lock_answered", lock[n].owner = "lrm")

GuardAndWork(n) ==
  \/ Arm(n)
  \/ \E peers \in PeerLists : TakeLock(n, peers) \/ RenewLock(n, peers) \/ RetakeLock(n, peers)
  \/ Feed(n) \/ FeedLate(n) \/ HandleRefusal(n) \/ SeeMark(n)
  \/ Serve(n) \/ PublishIdle(n)

------------------------------------------------------------------------------
(* The master. It decides on what it has read, and writes later. Until the cluster is   *)
(* stable, another CRM may take over at any moment, and a node that may fail may seem   *)
(* dead although it is not. Safety depends on neither.                                  *)

IsAlive(c) == stable => c \in Survivors
IsReadyMaster(c) == IsAlive(c) /\ master = c /\ plan[c] = {}

TakeManagerLock(c) ==  \* crm.standby.campaign, crm.standby.elected: with a new token and no plan
  /\ IsAlive(c)
  /\ master # c
  /\ (master \in Survivors => FaultsAllowed)
  /\ master' = c
  /\ plan' = [plan EXCEPT ![c] = {}]
  /\ UNCHANGED <<node, runs, lock, mode, record, stable>>

(* Decisions. Each Row gives the records that may follow a record r, if r is in one of  *)
(* some states and a condition holds. A failover is: started, fence, recovery, started. *)

Row(r, from, condition, to) == IF r.state \in from /\ condition THEN to ELSE {}

MaySeemDead(n) == MayFail(n) \/ ~IsOn(n)
MaySeemAlive(n) == MayFail(n) \/ IsOn(n)
Online == {n \in Node : MaySeemAlive(n)}

IsFenced(n) == lock[n].owner = "fencing"
IsVerifiedOff(n) == lock[n].power = "verified"

RequestedStates == IF OperatorsAct THEN {"started", "request_stop"} ELSE {"started"}
AsRequested(nodes) == {NewRecord(state, n) : state \in RequestedStates, n \in nodes}
FenceRecord(r) == [NewRecord("fence", r.home) EXCEPT !.target = r.target]  \* The service may have arrived already.

FailoverDecisions(r) == UNION {
  \* service.new.start, service.new.stop
  Row(r, {"new"}, r.answer = "success", AsRequested({r.home})),
  \* service.started.lost, service.request_stop.lost, service.stopped.lost, service.migrate.lost
  Row(r, {"started", "request_stop", "stopped", "migrate"}, MaySeemDead(r.home), {FenceRecord(r)}),
  \* service.fence.fenced
  Row(r, {"fence"}, IsFenced(r.home) /\ r.target = {}, {NewRecord("recovery", r.home)}),
  \* service.recovery.start, service.recovery.stop
  Row(r, {"recovery"}, TRUE, AsRequested(Online))}

Decide(c, s, records) ==  \* crm.master.choose_changes
  /\ IsReadyMaster(c)
  /\ \E r \in records : plan' = [plan EXCEPT ![c] = {[of |-> s, record |-> r]}]
  /\ UNCHANGED <<node, runs, store, stable>>

(* Fencing. The master takes the lock of a marked node once it has expired.             *)

Timekeepers(n) == IF lock[n].peers # {} THEN lock[n].peers ELSE Crm
HasExpired(c, n) == lock[n].owner = "lrm" /\ c \in Timekeepers(n) /\ lock[n].left[c] = 0
HasLeaseEnded(c, n) == lock[n].owner = "free" \/ HasExpired(c, n) \/ lock[n].reported
MayFence(c, n) == IsReadyMaster(c) /\ IsMarked(n)  \* The mark is written before the lock is taken.

TakeAgentLock(c, n) ==  \* crm.master.take_agent_lock, crm.master.take_powered_off_lock. The store checks it all.
  /\ MayFence(c, n)
  /\ (HasLeaseEnded(c, n) \/ IsVerifiedOff(n))
  /\ lock' = [lock EXCEPT ![n] = RewrittenLock(@, "fencing")]
  /\ UNCHANGED <<node, runs, mode, record, master, plan, stable>>

(* crm.master.write: one transaction. Recovery requires the node's lock as evidence     *)
(* that the node has ended, and the store checks that evidence again. The lock is freed *)
(* with the last service of its node that leaves state fence (node.fence.done).         *)

HasToken(c) == master = c
FreesLock(s) == ServicesInFence(record[s].home) = {s}

HasEvidence(s, new) ==
  CASE record[s].state = "fence" -> IsFenced(record[s].home)
    [] record[s].state = "freeze" /\ new.state = "recovery" -> IsVerifiedOff(record[s].home)
    [] OTHER -> TRUE

Commit(s, new) ==
  /\ record' = [record EXCEPT ![s] = new]
  /\ lock' = IF FreesLock(s) THEN [lock EXCEPT ![record[s].home] = RewrittenLock(@, "free")] ELSE lock

Write(c) ==
  /\ IsAlive(c)
  /\ \E change \in plan[c] :
       LET possible == HasToken(c) /\ HasEvidence(change.of, change.record)
       IN \/ possible /\ Commit(change.of, change.record)
          \/ (possible => FaultsAllowed) /\ UNCHANGED <<record, lock>>
  /\ plan' = [plan EXCEPT ![c] = {}]
  /\ UNCHANGED <<node, runs, mode, master, stable>>

------------------------------------------------------------------------------
(* PART II. Operators (OperatorsAct). They stop and start services. A service that its  *)
(* LRM has reported as stopped may get another home without fencing.                    *)

IsCommanded == OperatorsAct /\ FaultsAllowed

OperatorDecisions(r) == UNION {
  \* service.started.stop
  Row(r, {"started"}, IsCommanded, {NewRecord("request_stop", r.home)}),
  \* service.request_stop.done
  Row(r, {"request_stop"}, r.answer = "success", {NewRecord("stopped", r.home)}),
  \* service.stopped.start, then service.request_start.start
  Row(r, {"stopped"}, IsCommanded, {NewRecord("started", r.home)}),
  \* service.stopped.configured_elsewhere. Configurations are not modelled, so any node may follow.
  Row(r, {"stopped"}, IsCommanded, {NewRecord("stopped", n) : n \in Node})}

------------------------------------------------------------------------------
(* Updates (Updated). An LRM requests its release: permission to exit while its         *)
(* services keep running. It exits once the master has frozen them in answer to its     *)
(* newest request. The master thaws them when the next LRM is active.                   *)
(*                                                                                      *)
(* A real request only increments a number, after which the numbers in records and      *)
(* plans are outdated. Here `acked` is that comparison, so the request clears it        *)
(* everywhere.                                                                          *)

Unacked(r, n) == IF r.home = n THEN [r EXCEPT !.acked = FALSE] ELSE r

RequestRelease(n) ==  \* lrm.active.set_mode_restart: a new request, which no freeze answers yet. Outcomes come with it.
  /\ FaultsAllowed
  /\ n \in Updated
  /\ HeldWhenRead(n, HasWork(n))
  /\ MayPublish(n)
  /\ ~node[n].release_requested
  /\ node' = [node EXCEPT ![n].release_requested = TRUE]
  /\ mode' = [mode EXCEPT ![n] = "restart"]
  /\ \E reported \in SUBSET {s \in Service : IsAnswerDue(n, s)} :
       record' = [s \in Service |->
         [Unacked(record[s], n) EXCEPT !.answer = IF s \in reported THEN Outcome(n, s) ELSE @]]
  /\ plan' = [c \in Crm |-> {[change EXCEPT !.record = Unacked(@, n)] : change \in plan[c]}]
  /\ UNCHANGED <<runs, lock, master, stable>>

LoseAnswer(n) ==  \* lrm.active.not_published: the store's answer was lost, so the LRM must publish its request again
  /\ MayFail(n)
  /\ InPhase(n, "active.working")
  /\ node[n].release_requested
  /\ SetNode(n, [node[n] EXCEPT !.release_requested = FALSE])

UpdateDecisions(r) == UNION {
  \* service.started.freeze, service.request_stop.freeze, service.stopped.freeze
  Row(r, {"started", "request_stop", "stopped"}, mode[r.home] = "restart" /\ MaySeemAlive(r.home),
      {[NewRecord("freeze", r.home) EXCEPT !.acked = TRUE]}),
  \* service.freeze.acknowledge
  Row(r, {"freeze"}, mode[r.home] = "restart" /\ ~r.acked, {[r EXCEPT !.acked = TRUE]}),
  \* service.freeze.thaw, service.freeze.thaw_stop
  Row(r, {"freeze"}, mode[r.home] = "active", AsRequested({r.home}))}

StartExit(n) ==  \* lrm.active.exit_frozen
  /\ MayExit(n)
  /\ SetPhase(n, "active.closing_to_exit")

CloseWatchdog(n) ==  \* lrm.active.close_to_exit
  /\ InPhase(n, "active.closing_to_exit")
  /\ SetNode(n, [node[n] EXCEPT !.phase = "active.releasing_to_exit", !.reset = ResetAfterClose(n), !.lease = NoLease])

ReleaseLock(n, new) ==  \* The LRM requests the release of its lock, and continues whatever the answer is.
  /\ node' = [node EXCEPT ![n] = new]
  /\ \/ lock[n].owner = "lrm" /\ lock' = [lock EXCEPT ![n] = FreeLock]   \* carried out
     \/ lock[n].owner = "lrm" /\ lock' = [lock EXCEPT ![n].late = TRUE]  \* delayed
     \/ (lock[n].owner = "lrm" => MayFail(n)) /\ UNCHANGED lock          \* refused or lost
  /\ UNCHANGED <<runs, mode, record, master, plan, stable>>

ReleaseArrives(n) ==  \* Later, or never. It has no effect once the lock has been taken again.
  /\ lock[n].late
  /\ \/ lock' = [lock EXCEPT ![n] = FreeLock]
     \/ MayFail(n) /\ lock' = [lock EXCEPT ![n].late = FALSE]
  /\ UNCHANGED <<node, runs, mode, record, master, plan, stable>>

ExitedNode(n) == [node[n] EXCEPT !.phase = "exited", !.release_requested = FALSE, !.lease = NoLease]

Exit(n) ==  \* lrm.active.exit
  /\ InPhase(n, "active.releasing_to_exit")
  /\ ReleaseLock(n, ExitedNode(n))

StartLrm(n) ==  \* after an update
  /\ InPhase(n, "exited")
  /\ SetPhase(n, "wait_for_agent_lock")

(* An LRM without its lock may exit too.                                                *)

StartExitLost(n) ==  \* lrm.lost.quit
  /\ FaultsAllowed
  /\ n \in Updated
  /\ InPhase(n, "lost_agent_lock")
  /\ node[n].jobs = {}
  /\ IsReleasable(n)
  /\ node[n].release_requested \/ ~NeedsGuard(n)
  /\ SetPhase(n, "lost.closing_to_exit")

ExitLost(n) ==  \* lrm.lost.exit
  /\ InPhase(n, "lost.closing_to_exit")
  /\ SetNode(n, [ExitedNode(n) EXCEPT !.reset = ResetAfterClose(n)])

Quit(n) ==  \* lrm.wait.quit: the LRM has neither lock nor watchdog
  /\ FaultsAllowed
  /\ n \in Updated
  /\ InPhase(n, "wait_for_agent_lock")
  /\ SetNode(n, ExitedNode(n))

------------------------------------------------------------------------------
(* Lease extension ("extend"). Without the store, an LRM asks the CRMs that its lock    *)
(* may list to restart their counts. The agreement of all of them is as good as a       *)
(* renewal. A CRM that refuses takes no step, so its reasons do not matter here. Agree  *)
(* includes the delivery of the reply; a late reply is a late Extend.                   *)

NewRequest(lease) == [lease EXCEPT !.due = W, !.agreed = {}]  \* An agreement counts for one request only.

AskPeers(n) ==  \* lrm.lost.ask_peers
  /\ InPhase(n, "lost_agent_lock")
  /\ MayFail(n)
  /\ node[n].lease.needed # {}
  /\ SetNode(n, [node[n] EXCEPT !.lease = NewRequest(@)])

RestartCount(c, n) == lock' = [lock EXCEPT ![n].left[c] = L]

Agree(c, n) ==  \* crm.master.extend_lease, crm.standby.extend_lease
  /\ "extend" \in Features
  /\ MayFail(n)
  /\ lock[n].owner = "lrm"
  /\ RestartCount(c, n)
  /\ \/ node[n].lease.due > 0 /\ node' = [node EXCEPT ![n].lease.agreed = @ \cup {c}]
     \/ UNCHANGED node  \* the reply is lost, or the request was delayed and is no longer open
  /\ UNCHANGED <<runs, mode, record, master, plan, stable>>

ExtendedReset(lease) == lease.due + R  \* An extension counts from when its request was sent.

Extend(n) ==  \* lrm.lost.extend, then lrm.lost.extended or lrm.lost.not_extended
  LET lease == node[n].lease
      closed == [node[n] EXCEPT !.lease.due = 0, !.lease.agreed = {}]
  IN /\ InPhase(n, "lost_agent_lock") /\ lease.due > 0 /\ lease.needed \subseteq lease.agreed
     /\ \/ IsDeadlineAhead(n) /\ SetNode(n, [closed EXCEPT !.reset = ExtendedReset(lease)])
        \/ SetNode(n, closed)

------------------------------------------------------------------------------
(* Joining nodes ("join"). While nodes join and leave, a lock may list any CRMs. A      *)
(* master that is not listed was not asked for extensions, so its count means nothing.  *)

ReportExpiry(c, n) ==  \* crm.standby.end_round: for a master that the lock does not list
  /\ "join" \in Features
  /\ HasExpired(c, n)
  /\ lock' = [lock EXCEPT ![n].reported = TRUE]
  /\ UNCHANGED <<node, runs, mode, record, master, plan, stable>>

RenewalArrives(n) ==  \* At any time before the next write of the lock. It matters because it may list other peers.
  /\ lock[n].delayed # {}
  /\ lock' = [lock EXCEPT ![n] = RenewedLock(@, @.delayed)]
  /\ UNCHANGED <<node, runs, mode, record, master, plan, stable>>

------------------------------------------------------------------------------
(* Killing instead of a reset ("kill", "writes"). An LRM whose lease ends, or whose     *)
(* node is marked, ends its workers and services. If it cannot verify that, it takes no *)
(* step, and the watchdog resets the node. A new or arriving service that the LRM has   *)
(* not read of survives.                                                                *)
(*                                                                                      *)
(* A kill does not discard writes to shared storage. The LRM detects such storage, but  *)
(* not the writes, so it repeats the kill until the reset.                              *)

KnownServices(n) == {s \in ServicesOn(n) : record[s].state = "new" => record[s].answer = "success"}

KillServices(n) ==  \* lrm.lost.give_up or lrm.lost.fenced, then lrm.lost.kill
  /\ "kill" \in Features
  /\ HeldWhenRead(n, IsMarked(n))
  /\ \/ InPhase(n, "lost_agent_lock")
     \/ InPhase(n, "lost.kill_answered") /\ node[n].reset_needed  \* lrm.lost.reset_needed
  /\ \E killed \in SUBSET Service, shared \in {FALSE, "writes" \in Features} :
       /\ KnownServices(n) \subseteq killed
       /\ runs' = [s \in Service |-> IF s \in killed THEN runs[s] \ {n} ELSE runs[s]]
       /\ node' = [node EXCEPT ![n].phase = "lost.kill_answered", ![n].jobs = {}, ![n].lease = NoLease,
                               ![n].writes = @ \cup {s \in killed : shared /\ n \in runs[s]},
                               ![n].reset_needed = @ \/ shared]
  /\ UNCHANGED <<store, plan, stable>>

WriteArrives(n) == \E s \in node[n].writes : SetNode(n, [node[n] EXCEPT !.writes = @ \ {s}])

IsKillEnough(n) == ~node[n].reset_needed

CloseAfterKill(n) ==  \* lrm.lost.killed
  /\ InPhase(n, "lost.kill_answered")
  /\ IsKillEnough(n)
  /\ SetNode(n, [node[n] EXCEPT !.phase = "lost.releasing", !.reset = ResetAfterClose(n)])

ReleaseAfterKill(n) ==  \* lrm.lost.release
  /\ InPhase(n, "lost.releasing")
  /\ ReleaseLock(n, [node[n] EXCEPT !.phase = "wait_for_agent_lock"])

------------------------------------------------------------------------------
(* Resuming ("resume"). A killed LRM leaves its deadline and its workers. The next one  *)
(* ends these workers, takes over the deadline, and continues as if it had lost the     *)
(* lock.                                                                                *)

LrmDies(n) ==
  /\ "resume" \in Features
  /\ MayFail(n)
  /\ IsOn(n)
  /\ \E started \in SUBSET node[n].jobs :
       SetNode(n, [OffNode EXCEPT !.phase = "wait_for_agent_lock", !.reset = node[n].reset,
                                  !.writes = node[n].writes, !.reset_needed = node[n].reset_needed,
                                  !.orphans = node[n].orphans \cup started])

OrphanWorks(n) ==
  /\ \E job \in node[n].orphans : Perform(n, job) /\ node' = [node EXCEPT ![n].orphans = @ \ {job}]
  /\ UNCHANGED <<store, plan, stable>>

WithoutOrphans(n) == [node[n] EXCEPT !.orphans = {}]

EndOrphans(n) ==  \* lrm.wait.end_orphans
  /\ "resume" \in Features
  /\ InPhase(n, "wait_for_agent_lock")
  /\ node[n].reset > 0
  /\ SetNode(n, [WithoutOrphans(n) EXCEPT !.phase = "wait.orphans_answered"])

MayResume(n) == IsDeadlineAhead(n) /\ ~node[n].reset_needed
ResumedNode(n) == [node[n] EXCEPT !.phase = "lost_agent_lock"]  \* The deadline stays as it is.

Resume(n) ==  \* lrm.wait.resume, then lrm.wait.resumed or lrm.wait.not_resumed; lrm.wait.reset_needed
  /\ InPhase(n, "wait.orphans_answered")
  /\ \/ MayResume(n) /\ SetNode(n, ResumedNode(n))
     \/ (MayResume(n) => MayFail(n)) /\ SetPhase(n, "wait_for_agent_lock")

------------------------------------------------------------------------------
(* Live moves ("migrate"). A worker begins the move when the target seems to be guarded *)
(* (DueJobs). But the target may have failed since, so a service may arrive on a node   *)
(* without lock and watchdog.                                                           *)

ArrivedRecord(m) == NewRecord("new", m)  \* Only the LRM of m can confirm that it guards the service.

(* The target may still have a worker from the time when the service was stopped there. *)
(* That worker had nothing to do, but now stops the service: an outage, and no risk.    *)

ArriveAtLateStop(n) ==  \* worker.begin.move, and worker.begin.stop on the target
  /\ node[n].phase \notin WaitingPhases
  /\ \E job \in node[n].jobs : \E m \in job.target :
       /\ IsOn(m) /\ node[m].phase \notin WaitingPhases /\ ~HasWorker(m, job.service)
       /\ runs' = [runs EXCEPT ![job.service] = (@ \ {n}) \cup {m}]
       /\ node' = [node EXCEPT ![n].jobs = @ \ {job}, ![m].jobs = @ \cup {Job(job.service, "stop", {})}]
  /\ UNCHANGED <<store, plan, stable>>

MoveDecisions(r) == UNION {
  \* service.started.migrate, service.started.move_live, service.stopped.migrate
  Row(r, {"started", "stopped"}, "migrate" \in Features /\ FaultsAllowed,
      {[NewRecord("migrate", r.home) EXCEPT !.target = {m}] : m \in Online \ {r.home}}),
  \* service.migrate.done
  Row(r, {"migrate"}, r.answer = "success", {ArrivedRecord(m) : m \in r.target}),
  \* service.migrate.failed, service.migrate.failed_stop
  Row(r, {"migrate"}, r.answer = "failure", AsRequested({r.home})),
  \* service.fence.moved_live
  Row(r, {"fence"}, IsFenced(r.home), {ArrivedRecord(m) : m \in r.target})}

------------------------------------------------------------------------------
(* Power fencing ("power"). It shortens the wait for a lock, and is the only way to     *)
(* recover a frozen service. The node may boot again at once, but its LRM starts        *)
(* nothing before it has written its lock. So the devices' answer counts until that     *)
(* write. A later answer is ignored, which leaves a Crash. Here any CRM may use the     *)
(* answer; in the tables, only the CRM that requested the power-off does.               *)

RequestPowerOff(c, n) ==  \* crm.master.choose_power_off, crm.master.power_off
  /\ "power" \in Features
  /\ IsReadyMaster(c)
  /\ lock[n].power = "none"
  /\ \/ IsMarked(n) /\ lock[n].owner = "lrm"
     \/ MaySeemDead(n) /\ \E s \in ServicesOn(n) : record[s].state = "freeze"
  /\ lock' = [lock EXCEPT ![n].power = "requested"]
  /\ UNCHANGED <<node, runs, mode, record, master, plan, stable>>

VerifyOff(n) ==  \* The devices switch the node off and report that: later, or never.
  /\ lock[n].power = "requested"
  /\ EndNode(n)
  /\ lock' = [lock EXCEPT ![n].power = "verified"]
  /\ UNCHANGED <<mode, record, master, plan, stable>>

PowerDecisions(r) ==  \* service.freeze.node_off
  Row(r, {"freeze"}, MaySeemDead(r.home) /\ IsVerifiedOff(r.home), {NewRecord("recovery", r.home)})

------------------------------------------------------------------------------
(* PART III. All steps.                                                                 *)

Decisions(r) ==
  FailoverDecisions(r)
  \cup OperatorDecisions(r) \cup UpdateDecisions(r) \cup MoveDecisions(r) \cup PowerDecisions(r)

Manage(c) ==
  \/ TakeManagerLock(c) \/ Write(c) \/ \E s \in Service : Decide(c, s, Decisions(record[s]))
  \/ \E n \in Node : TakeAgentLock(c, n) \/ RequestPowerOff(c, n)

Lrm(n) ==  \* what an LRM does as soon as it can
  \/ GuardAndWork(n)
  \/ StartExit(n) \/ CloseWatchdog(n) \/ Exit(n) \/ ExitLost(n)
  \/ AskPeers(n) \/ Extend(n)
  \/ KillServices(n) \/ CloseAfterKill(n) \/ ReleaseAfterKill(n)
  \/ EndOrphans(n) \/ Resume(n)

Happens(n) ==  \* what else may happen to a node and its lock
  \/ Work(n) \/ Crash(n) \/ PowerOn(n)
  \/ RequestRelease(n) \/ LoseAnswer(n) \/ StartExitLost(n) \/ Quit(n) \/ ReleaseArrives(n) \/ StartLrm(n)
  \/ RenewalArrives(n) \/ \E c \in Crm : Agree(c, n) \/ ReportExpiry(c, n)
  \/ WriteArrives(n)
  \/ LrmDies(n) \/ OrphanWorks(n)
  \/ ArriveAtLateStop(n)
  \/ VerifyOff(n)

Next ==
  \/ Tick
  \/ \E c \in Crm : Manage(c)
  \/ \E n \in Node : Lrm(n) \/ Happens(n)

Spec == Init /\ [][Next]_vars

(* For liveness properties: at some point nothing fails any more, and a step that stays *)
(* possible is eventually taken.                                                        *)

Stabilise ==
  /\ ~stable
  /\ stable' = TRUE
  /\ UNCHANGED <<node, runs, store, plan>>

LiveSpec ==
  /\ Init
  /\ [][Next \/ Stabilise]_vars
  /\ WF_vars(Tick)
  /\ \A c \in Crm : WF_vars(Manage(c))
  /\ \A n \in Node : WF_vars(Lrm(n)) /\ WF_vars(Work(n)) /\ WF_vars(ReleaseArrives(n))
                     /\ WF_vars(StartLrm(n)) /\ (n \in Survivors => WF_vars(PowerOn(n)))
==============================================================================

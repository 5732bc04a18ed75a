------------------------------ MODULE HACluster ------------------------------
(* How hacore runs each service on one node and never on two: the protocol, written for *)
(* human readers. The daemons run the tables in hacore/protocol. This specification     *)
(* describes the same protocol in a shorter form, and TLC checks it. docs/protocol.md   *)
(* explains the protocol in prose.                                                      *)
(*                                                                                      *)
(* Each node has an LRM (local resource manager), which starts and stops services       *)
(* there. One of the CRMs (cluster resource managers) is the master: it decides where   *)
(* services run. LRMs and master communicate only through documents in a store.         *)
(*                                                                                      *)
(* Any message may be late or lost, any process may pause for any time between two      *)
(* steps, and any node may fail. Two mechanisms keep services from running twice        *)
(* nevertheless. Each node has a lock in the store, which others may take L ticks after *)
(* its last renewal. And each node has a watchdog, which resets the node before its     *)
(* lock can be taken. Three features avoid most of these resets: peers extend the       *)
(* lease, the LRM kills its services, and a new LRM resumes after a killed one.         *)
(*                                                                                      *)
(* Module Properties states what must hold. The comment beside each step names the rows *)
(* of the tables that it represents. Module Properties also checks the steps against    *)
(* these rows, which the generated module Tables lists.                                 *)
(*                                                                                      *)
(* Request ids, fencing tokens and generations (the numbers of requests for release)    *)
(* are only ever compared with the newest one. Here each is a single bit, which keeps   *)
(* the model finite. Not covered are maintenance, disarming, shutdowns, errors, failed  *)
(* starts, crashes of services, live moves, placement, and the drift of clocks.         *)
EXTENDS Naturals, FiniteSets, Tables

CONSTANTS
  Node, Service, Crm, NoCrm,
  W,            \* watchdog: the deadline is W ticks after the lock request was sent
  R,            \* reset: the node has ended at most R ticks after a missed deadline
  L,            \* lock: others may take it L ticks after its last renewal. Safe iff L >= W + R
  Failing,      \* nodes that may crash, be slow or cut off, or seem dead when they are not
  Updated,      \* nodes whose LRM is restarted, for package updates
  OperatorsAct, \* whether operators stop, start and move services
  Features,     \* a subset of "extend", "join", "kill", "writes" and "resume", which keeps configurations small
  Survivors     \* nodes and CRMs that run, or return, once nothing fails any more

(* The safeguards. Each of these is TRUE. With any one of them FALSE, a property is     *)
(* violated: the configurations in must_fail/ override them, one at a time.             *)
RecheckAfterArming  == TRUE  \* the LRM reads the status again after it has lock and watchdog, and acts on that
ActiveOnlyGuarded   == TRUE  \* the LRM publishes mode active only when it has lock and watchdog
Generations         == TRUE  \* a freeze counts only if it answers the LRM's newest request for release
MarkFirst           == TRUE  \* the master writes the fence mark before it takes the node's lock
ReleaseChecked      == TRUE  \* the store frees a lock only for the owner that holds it now
TokenChecked        == TRUE  \* the store refuses what a former master writes
CountRestarted      == TRUE  \* a CRM restarts its count for a lock before it agrees to an extension
OnlyListedCount     == TRUE  \* a lock expires only on the clocks of the peers that it lists
UnansweredIncluded  == TRUE  \* the LRM also needs the peers of lock requests that got no answer
RequestsNumbered    == TRUE  \* an agreement counts only for the request that it answers
ExtendedFromRequest == TRUE  \* an extension counts from when its request was sent
KillVerified        == TRUE  \* after a kill, the LRM closes its watchdog only if nothing is left
ResetAwaited        == TRUE  \* nor does it if the kill may have left writes pending
ResetRemembered     == TRUE  \* a new LRM does not resume after such a kill
OrphansEnded        == TRUE  \* a new LRM ends the workers of a killed one before it resumes
DeadlineKept        == TRUE  \* resuming does not move the deadline

VARIABLES
  node,    \* what a reset erases: node[n] is a record of
           \*   phase: the LRM's state, as in its table, or "off" if the node is down
           \*   reset: ticks until the watchdog resets the node, 0 if it is closed
           \*   due: ticks until the deadline that a granted lock request allows
           \*   release_requested: this LRM has published a request for release
           \*   jobs: the pending worker, if any: {<<service, "start" or "stop">>}
           \*   orphans: the same, of an LRM that was killed
           \*   lease.needed: the CRMs that must agree to an extension; {} if none is possible
           \*   lease.due, lease.agreed: the deadline that the open request allows, and its agreements
           \*   writes: the killed services whose writes the kernel may still deliver
           \*   reset_needed: an LRM has killed services that may use shared storage
  runs,    \* runs[s] is the set of nodes on which service s is actually running
  lock,    \* in the store: lock[n] = [owner, peers, left, reported, late, delayed]
           \*   owner: "free", "lrm", or "fencing" (the master holds it as evidence)
           \*   peers: the CRMs whose clocks count for its expiry; {} stands for all
           \*   left:  left[c] is the count of CRM c: ticks until the lock expires on its clock
           \*   reported: a peer has reported that the lock has expired
           \*   late:  the release request of an LRM may still be carried out
           \*   delayed: the peers of a renewal that may still be carried out; {} if there is none
  mode,    \* in the store: mode[n] is the mode that the LRM of n published last
  record,  \* in the store: record[s] = [state, home, acked, answered]
           \*   home:     the node on which s should run
           \*   acked:    the freeze answers the newest request for release of its LRM
           \*   answered: the LRM has handled this state of the record: it guards s, or s is stopped
  master,  \* in the store: the CRM that owns the manager lock
  plan,    \* plan[c] is what CRM c has decided and not yet written: {[of, record]}, or {}
  stable   \* from now on nothing fails (used only by liveness properties)

vars == <<node, runs, lock, mode, record, master, plan, stable>>
store == <<lock, mode, record, master>>
NoLease == [needed |-> {}, due |-> 0, agreed |-> {}]
Dead == [phase |-> "off", reset |-> 0, due |-> 0, release_requested |-> FALSE, jobs |-> {},
         orphans |-> {}, lease |-> NoLease, writes |-> {}, reset_needed |-> FALSE]
FreeLock == [owner |-> "free", peers |-> {}, left |-> [c \in Crm |-> 0], reported |-> FALSE,
             late |-> FALSE, delayed |-> {}]
Records == [state : ServiceStates, home : Node, acked : BOOLEAN, answered : BOOLEAN]
New(state, home) == [state |-> state, home |-> home, acked |-> FALSE, answered |-> FALSE]

Init ==  \* Services have just been configured, and may already be running.
  /\ \E home \in [Service -> Node] : record = [s \in Service |-> New("new", home[s])]
  /\ runs \in [Service -> SUBSET Node] /\ \A s \in Service : runs[s] \subseteq {record[s].home}
  /\ node = [n \in Node |-> [Dead EXCEPT !.phase = "wait_for_agent_lock"]]
  /\ lock = [n \in Node |-> FreeLock]
  /\ mode = [n \in Node |-> "idle"]
  /\ master = NoCrm /\ plan = [c \in Crm |-> {}] /\ stable = FALSE
On(n) == node[n].phase # "off"
In(n, phase) == node[n].phase = phase
At(n) == {s \in Service : record[s].home = n}
Needed(n) == \E s \in At(n) : record[s].state # "stopped"
Marked(n) == \E s \in At(n) : record[s].state = "fence"
MayFail(n) == ~stable /\ n \in Failing
Reads(n, it) == ~MayFail(n) => it  \* What a slow LRM has read may be outdated when it acts on it.

----------------------------------------------------------------------------
(* The environment. A node whose watchdog is not fed ends in the tick in which `reset`  *)
(* runs out. Nothing else is assumed about time: any number of ticks may pass between   *)
(* two steps of a node that may fail.                                                   *)
Less(ticks) == IF ticks = 0 THEN 0 ELSE ticks - 1
Older(lease) == [lease EXCEPT !.due = Less(@), !.agreed = IF lease.due > 1 THEN @ ELSE {}]
Tick ==  \* On a node that cannot fail, the LRM renews in time if it may.
  LET ended == {n \in Node : node[n].reset = 1}
      Hurried(n) == node[n].reset = R + 1 /\ ~Marked(n) /\ ~MayFail(n)
  IN /\ \A n \in Node : ~Hurried(n)
     /\ node' = [n \in Node |-> IF n \in ended THEN Dead
                                ELSE [node[n] EXCEPT !.reset = Less(@), !.due = Less(@), !.lease = Older(@)]]
     /\ runs' = [s \in Service |-> runs[s] \ ended]
     /\ lock' = [n \in Node |-> [lock[n] EXCEPT !.left = [c \in Crm |-> Less(@[c])]]]
     /\ UNCHANGED <<mode, record, master, plan, stable>>
Becomes(n, it) == node' = [node EXCEPT ![n] = it] /\ UNCHANGED <<runs, store, plan, stable>>
Goes(n, phase) == Becomes(n, [node[n] EXCEPT !.phase = phase])

Crash(n) ==
  /\ MayFail(n) /\ On(n)
  /\ node' = [node EXCEPT ![n] = Dead]
  /\ runs' = [s \in Service |-> runs[s] \ {n}]
  /\ UNCHANGED <<store, plan, stable>>
PowerOn(n) == In(n, "off") /\ Goes(n, "wait_for_agent_lock")
StartLrm(n) == In(n, "exited") /\ Goes(n, "wait_for_agent_lock")  \* the init system starts the new LRM after the update
Stabilise == ~stable /\ stable' = TRUE /\ UNCHANGED <<node, runs, store, plan>>

----------------------------------------------------------------------------
(* The LRM. Before it starts anything, it opens its watchdog, takes its lock, moves the *)
(* watchdog's deadline, and then reads again what there is to do.                       *)
Arm(n) ==  \* lrm.wait.needed, lrm.wait.arm. A watchdog that an earlier process left open cannot be opened again.
  /\ In(n, "wait_for_agent_lock") /\ Reads(n, Needed(n) /\ ~Marked(n)) /\ node[n].reset = 0
  /\ Becomes(n, [node[n] EXCEPT !.phase = "wait.watchdog_answered", !.reset = W + R])

(* A lock request. The watchdog's deadline counts from when the request was sent. That  *)
(* was W - due ticks ago, so `due` ticks are left. due = 0 means that no grant arrived: *)
(* the request failed, or it was carried out and the answer was lost.                   *)
(* The request lists peers. While nodes join and leave, these may be any CRMs.          *)
PeerLists == IF "join" \in Features THEN SUBSET Crm \ {{}} ELSE IF "extend" \in Features THEN {Crm} ELSE {{}}
Rewritten(it, owner) == [FreeLock EXCEPT !.owner = owner, !.late = it.late /\ ~ReleaseChecked]
Renewed(it, peers) == [Rewritten(it, "lrm") EXCEPT !.peers = peers, !.left = [c \in Crm |-> L]]
Request(n, peers, to, possible) ==
  /\ \E due \in 0..W :
       /\ node' = [node EXCEPT ![n].phase = to, ![n].due = due,
                               ![n].lease.needed = IF @ # {} /\ UnansweredIncluded THEN @ \cup peers ELSE @]
       /\ \/ due = 0 /\ (possible => MayFail(n)) /\ UNCHANGED lock
          \/ possible /\ (due # W => MayFail(n)) /\ lock' = [lock EXCEPT ![n] = Renewed(@, peers)]
          \/ /\ "join" \in Features /\ due = 0 /\ MayFail(n) /\ node[n].lease.needed # {}
             /\ possible /\ lock' = [lock EXCEPT ![n].delayed = peers]
  /\ UNCHANGED <<runs, mode, record, master, plan, stable>>
RenewalArrives(n) ==  \* At any time before the next write of the lock. It matters because it may list other peers.
  /\ lock[n].delayed # {} /\ lock' = [lock EXCEPT ![n] = Renewed(@, @.delayed)]
  /\ UNCHANGED <<node, runs, mode, record, master, plan, stable>>
Takeable(n) == lock[n].owner \in {"free", "lrm"} /\ ~Marked(n)
Take(n, peers) ==  \* lrm.wait.take_lock
  /\ In(n, "wait.watchdog_answered") /\ Request(n, peers, "wait.lock_answered", Takeable(n))
Retake(n, peers) ==  \* lrm.lost.retry, lrm.lost.take_lock
  /\ In(n, "lost_agent_lock") /\ Reads(n, ~Marked(n)) /\ Request(n, peers, "lost.retake_answered", Takeable(n))
LockAnswered(n) == \E phase \in {"wait.lock_answered", "active.lock_answered", "lost.retake_answered"} : In(n, phase)
Ahead(n) == node[n].reset > R  \* otherwise the deadline has passed, and the watchdog is never fed again
Closed(n) == IF Ahead(n) THEN 0 ELSE node[n].reset
Feed(n) ==  \* lrm.wait.granted, lrm.active.confirmed, lrm.lost.regained: lrm.active.guarded
  /\ LockAnswered(n) /\ node[n].due > 0 /\ Ahead(n)
  /\ Becomes(n, [node[n] EXCEPT !.phase = "active.working", !.reset = node[n].due + R, !.due = 0,
                                !.lease = [NoLease EXCEPT !.needed = lock[n].peers]])
FeedLate(n) ==  \* the same three rows, then lrm.active.deadline_passed. A failing multiplexer also refuses in time.
  /\ LockAnswered(n) /\ Reads(n, node[n].due > 0) /\ (Ahead(n) => MayFail(n))
  /\ Becomes(n, [node[n] EXCEPT !.phase = "lost_agent_lock", !.due = 0])
Refused(n) ==  \* lrm.wait.refused (nothing was started), lrm.active.unconfirmed, lrm.lost.not_regained
  /\ LockAnswered(n) /\ node[n].due = 0
  /\ IF In(n, "wait.lock_answered")
     THEN Becomes(n, [node[n] EXCEPT !.phase = "wait_for_agent_lock", !.reset = Closed(n)])
     ELSE Goes(n, "lost_agent_lock")
SeeMark(n) ==  \* lrm.active.fenced, lrm.active.marked: the master waits for this node to end
  /\ In(n, "active.working") /\ Reads(n, Marked(n)) /\ Goes(n, "lost_agent_lock")

(* An LRM with lock and watchdog publishes that it is active, does what the records     *)
(* require, and may request its release: permission to exit while its services keep     *)
(* running.                                                                             *)
Guarded(n) == In(n, "active.working") /\ ~Marked(n)
MayPublish(n) == In(n, "active.working") /\ Reads(n, ~Marked(n))  \* It may publish on the basis of an outdated read.
Publishes(n, to) ==
  /\ mode[n] # to /\ mode' = [mode EXCEPT ![n] = to]
  /\ UNCHANGED <<node, runs, lock, record, master, plan, stable>>
PublishActive(n) ==  \* lrm.active.set_mode_active
  /\ MayPublish(n) \/ (~ActiveOnlyGuarded /\ In(n, "wait_for_agent_lock"))
  /\ ~node[n].release_requested /\ Publishes(n, "active")
PublishIdle(n) ==  \* lrm.wait.set_mode_idle
  /\ In(n, "wait_for_agent_lock") /\ Reads(n, ~Needed(n)) /\ Publishes(n, "idle")
Jobs(s, n) ==
  CASE record[s].state = "started" /\ n \notin runs[s] -> {<<s, "start">>}
    [] record[s].state \in {"request_stop", "stopped"} /\ n \in runs[s] -> {<<s, "stop">>}
    [] OTHER -> {}
Spawn(n, s) ==  \* lrm.active.job, lrm.active.spawn
  /\ Guarded(n) \/ (~RecheckAfterArming /\ In(n, "wait_for_agent_lock"))
  /\ s \in At(n) /\ node[n].jobs = {} /\ Jobs(s, n) # {}
  /\ Becomes(n, [node[n] EXCEPT !.jobs = Jobs(s, n)])
Performs(n, job) == runs' = [runs EXCEPT ![job[1]] = IF job[2] = "start" THEN @ \cup {n} ELSE @ \ {n}]
Work(n) ==  \* The worker acts, however late, and whatever happened to its LRM in the meantime.
  /\ node[n].phase \notin LrmWithin["wait_for_agent_lock"]
  /\ \E job \in node[n].jobs : Performs(n, job)
  /\ node' = [node EXCEPT ![n].jobs = {}]
  /\ UNCHANGED <<store, plan, stable>>
Answers(n) == {s \in At(n) :  \* The LRM starts to guard a new service whether it runs or not.
  /\ node[n].jobs = {} /\ ~record[s].answered
  /\ record[s].state = "new" \/ (record[s].state = "request_stop" /\ n \notin runs[s])}
Report(n, s) ==  \* lrm.active.report, lrm.active.publish
  /\ MayPublish(n) /\ s \in Answers(n) /\ record' = [record EXCEPT ![s].answered = TRUE]
  /\ UNCHANGED <<node, runs, lock, mode, master, plan, stable>>
Outdated(r, n) == IF r.home = n THEN [r EXCEPT !.acked = FALSE] ELSE r
RequestRelease(n) ==  \* lrm.active.set_mode_restart: a new request, which no freeze answers yet. Outcomes come with it.
  /\ ~stable /\ n \in Updated /\ Reads(n, Needed(n)) /\ MayPublish(n) /\ ~node[n].release_requested
  /\ node' = [node EXCEPT ![n].release_requested = TRUE] /\ mode' = [mode EXCEPT ![n] = "restart"]
  /\ \E reported \in SUBSET Answers(n) :
       record' = [s \in Service |-> [Outdated(record[s], n) EXCEPT !.answered = @ \/ s \in reported]]
  /\ plan' = [c \in Crm |-> {[it EXCEPT !.record = Outdated(@, n)] : it \in plan[c]}]
  /\ UNCHANGED <<runs, lock, master, stable>>

LoseAnswer(n) ==  \* lrm.active.not_published: the store's answer was lost, so the LRM must publish its request again
  /\ MayFail(n) /\ In(n, "active.working") /\ node[n].release_requested
  /\ Becomes(n, [node[n] EXCEPT !.release_requested = FALSE])
Releasable(n) == \A s \in At(n) :
  record[s].state = "stopped" \/ (record[s].state = "freeze" /\ (Generations => record[s].acked))
StartExit(n) ==  \* lrm.active.exit_frozen
  /\ Guarded(n) /\ node[n].release_requested /\ node[n].jobs = {} /\ Releasable(n) /\ Goes(n, "active.closing_to_exit")
StartExitLost(n) ==  \* lrm.lost.quit
  /\ ~stable /\ n \in Updated /\ In(n, "lost_agent_lock") /\ node[n].jobs = {} /\ Releasable(n)
  /\ node[n].release_requested \/ ~Needed(n)
  /\ Goes(n, "lost.closing_to_exit")
CloseWatchdog(n) ==  \* lrm.active.close_to_exit
  /\ In(n, "active.closing_to_exit")
  /\ Becomes(n, [node[n] EXCEPT !.phase = "active.releasing_to_exit", !.reset = Closed(n), !.lease = NoLease])
Exited(n) == [node[n] EXCEPT !.phase = "exited", !.release_requested = FALSE, !.lease = NoLease]
Quit(n) ==  \* lrm.wait.quit: the LRM has neither lock nor watchdog
  /\ ~stable /\ n \in Updated /\ In(n, "wait_for_agent_lock") /\ Becomes(n, Exited(n))
ExitLost(n) ==  \* lrm.lost.exit
  /\ In(n, "lost.closing_to_exit") /\ Becomes(n, [Exited(n) EXCEPT !.reset = Closed(n)])
Releases(n, it) ==  \* The LRM requests the release of its lock, and continues without waiting.
  /\ node' = [node EXCEPT ![n] = it]
  /\ lock' = [lock EXCEPT ![n].late = lock[n].owner = "lrm" \/ ~ReleaseChecked]
  /\ UNCHANGED <<runs, mode, record, master, plan, stable>>
Exit(n) == In(n, "active.releasing_to_exit") /\ Releases(n, Exited(n))  \* lrm.active.exit
ReleaseArrives(n) ==  \* Later, or never. If checked, it has no effect once the lock has been taken again.
  /\ lock[n].late
  /\ \/ lock' = [lock EXCEPT ![n] = FreeLock]
     \/ MayFail(n) /\ lock' = [lock EXCEPT ![n].late = FALSE]
  /\ UNCHANGED <<node, runs, mode, record, master, plan, stable>>
Serve(n) == PublishActive(n) \/ StartExit(n) \/ \E s \in Service : Spawn(n, s) \/ Report(n, s)
Renew(n, peers) ==  \* lrm.active.done to lrm.active.renew_lock: after its other work. It may have missed a recent mark.
  /\ In(n, "active.working") /\ Reads(n, node[n].reset < W + R /\ ~Marked(n) /\ ~ENABLED Serve(n))
  /\ Request(n, peers, "active.lock_answered", lock[n].owner = "lrm")

----------------------------------------------------------------------------
(* Lease extension. Without the store, an LRM asks the CRMs that its lock may list to   *)
(* restart their counts. The agreement of all of them is as good as a renewal. A CRM    *)
(* that refuses takes no step, so its reasons do not matter here.                       *)
AskPeers(n) ==  \* lrm.lost.ask_peers
  /\ In(n, "lost_agent_lock") /\ MayFail(n) /\ node[n].lease.needed # {}
  /\ Becomes(n, [node[n] EXCEPT !.lease.due = W, !.lease.agreed = IF RequestsNumbered THEN {} ELSE @])
Agree(c, n) ==  \* crm.master.extend_lease, crm.standby.extend_lease
  /\ "extend" \in Features /\ MayFail(n) /\ lock[n].owner = "lrm"
  /\ lock' = [lock EXCEPT ![n].left[c] = IF CountRestarted THEN L ELSE @]
  /\ \/ node[n].lease.due > 0 /\ node' = [node EXCEPT ![n].lease.agreed = @ \cup {c}]
     \/ UNCHANGED node  \* the reply is lost, or the request was delayed and is no longer open
  /\ UNCHANGED <<runs, mode, record, master, plan, stable>>
Extend(n) ==  \* lrm.lost.extend, then lrm.lost.extended or lrm.lost.not_extended
  LET lease == node[n].lease
      closed == [node[n] EXCEPT !.lease.due = 0, !.lease.agreed = {}]
  IN /\ In(n, "lost_agent_lock") /\ lease.due > 0 /\ lease.needed \subseteq lease.agreed
     /\ \/ Ahead(n) /\ Becomes(n, [closed EXCEPT !.reset = R + IF ExtendedFromRequest THEN lease.due ELSE W])
        \/ Becomes(n, closed)
Timekeepers(n) == IF lock[n].peers # {} /\ OnlyListedCount THEN lock[n].peers ELSE Crm
Expired(c, n) == lock[n].owner = "lrm" /\ c \in Timekeepers(n) /\ lock[n].left[c] = 0
ReportExpiry(c, n) ==  \* crm.standby.end_round: for a master that the lock does not list
  /\ "join" \in Features /\ Expired(c, n) /\ lock' = [lock EXCEPT ![n].reported = TRUE]
  /\ UNCHANGED <<node, runs, mode, record, master, plan, stable>>

(* Killing instead of a reset. An LRM whose lease ends, or whose node is marked, ends   *)
(* its workers and services. If it cannot verify that, it takes no step, and the        *)
(* watchdog resets the node. A new service that the LRM has not read of survives.       *)
(* A kill does not discard writes to shared storage. The LRM detects such storage, but  *)
(* not the writes, so it repeats the kill until the reset.                              *)
Known(n) == {s \in At(n) : record[s].state = "new" => record[s].answered}
KillServices(n) ==  \* lrm.lost.give_up or lrm.lost.fenced, then lrm.lost.kill
  /\ "kill" \in Features /\ Reads(n, Marked(n))
  /\ In(n, "lost_agent_lock") \/ (In(n, "lost.kill_answered") /\ node[n].reset_needed)  \* lrm.lost.reset_needed
  /\ \E killed \in SUBSET Service, shared \in {FALSE, "writes" \in Features} :
       /\ KillVerified => Known(n) \subseteq killed
       /\ runs' = [s \in Service |-> IF s \in killed THEN runs[s] \ {n} ELSE runs[s]]
       /\ node' = [node EXCEPT ![n].phase = "lost.kill_answered", ![n].jobs = {}, ![n].lease = NoLease,
                               ![n].writes = @ \cup {s \in killed : shared /\ n \in runs[s]},
                               ![n].reset_needed = @ \/ shared]
  /\ UNCHANGED <<store, plan, stable>>
WriteArrives(n) == \E s \in node[n].writes : Becomes(n, [node[n] EXCEPT !.writes = @ \ {s}])
CloseAfterKill(n) ==  \* lrm.lost.killed
  /\ In(n, "lost.kill_answered") /\ (ResetAwaited => ~node[n].reset_needed)
  /\ Becomes(n, [node[n] EXCEPT !.phase = "lost.releasing", !.reset = Closed(n)])
ReleaseAfterKill(n) ==  \* lrm.lost.release
  /\ In(n, "lost.releasing") /\ Releases(n, [node[n] EXCEPT !.phase = "wait_for_agent_lock"])

(* Resuming. A killed LRM leaves its deadline and its workers. The next one ends these  *)
(* workers, takes over the deadline, and continues as if it had lost the lock.          *)
LrmDies(n) ==
  /\ "resume" \in Features /\ MayFail(n) /\ On(n)
  /\ \E started \in SUBSET node[n].jobs :
       Becomes(n, [Dead EXCEPT !.phase = "wait_for_agent_lock", !.reset = node[n].reset,
                               !.writes = node[n].writes, !.reset_needed = node[n].reset_needed,
                               !.orphans = node[n].orphans \cup started])
OrphanWorks(n) ==
  /\ \E job \in node[n].orphans : Performs(n, job) /\ node' = [node EXCEPT ![n].orphans = @ \ {job}]
  /\ UNCHANGED <<store, plan, stable>>
EndOrphans(n) ==  \* lrm.wait.end_orphans
  /\ "resume" \in Features /\ In(n, "wait_for_agent_lock") /\ node[n].reset > 0
  /\ Becomes(n, [node[n] EXCEPT !.phase = "wait.orphans_answered", !.orphans = IF OrphansEnded THEN {} ELSE @])
Resume(n) ==  \* lrm.wait.resume, then lrm.wait.resumed or lrm.wait.not_resumed; lrm.wait.reset_needed
  /\ In(n, "wait.orphans_answered")
  /\ \/ /\ Ahead(n) /\ (ResetRemembered => ~node[n].reset_needed)
        /\ Becomes(n, [node[n] EXCEPT !.phase = "lost_agent_lock", !.reset = IF DeadlineKept THEN @ ELSE W + R])
     \/ (Ahead(n) => MayFail(n) \/ node[n].reset_needed) /\ Goes(n, "wait_for_agent_lock")

----------------------------------------------------------------------------
(* The master. It decides on what it has read, and writes later. Until the cluster is   *)
(* stable, another CRM may take over at any moment, and a node that may fail may seem   *)
(* dead although it is not. Safety depends on neither.                                  *)

Alive(c) == stable => c \in Survivors
Idle(c) == Alive(c) /\ master = c /\ plan[c] = {}
MaySeemDead(n) == MayFail(n) \/ ~On(n)
MaySeemAlive(n) == MayFail(n) \/ On(n)
RequestedStates == IF OperatorsAct THEN {"started", "request_stop"} ELSE {"started"}
TakeManagerLock(c) ==  \* crm.standby.campaign, crm.standby.elected: with a new token and no plan
  /\ Alive(c) /\ master # c /\ (stable => master \notin Survivors)
  /\ master' = c /\ plan' = [plan EXCEPT ![c] = {}]
  /\ UNCHANGED <<node, runs, lock, mode, record, stable>>
Decisions(s) ==  \* the records that the rows of the service table allow next
  LET r == record[s]
      n == r.home
      Commanded == OperatorsAct /\ ~stable
      Row(from, condition, to) == IF r.state \in from /\ condition THEN to ELSE {}
  IN UNION {
    \* service.new.start, service.new.stop; service.freeze.thaw, service.freeze.thaw_stop
    Row({"new"}, r.answered, {New(to, n) : to \in RequestedStates}),
    Row({"freeze"}, mode[n] = "active", {New(to, n) : to \in RequestedStates}),
    \* service.started.freeze, service.request_stop.freeze, service.stopped.freeze; service.freeze.acknowledge
    Row({"started", "request_stop", "stopped"}, mode[n] = "restart" /\ MaySeemAlive(n),
        {[New("freeze", n) EXCEPT !.acked = TRUE]}),
    Row({"freeze"}, mode[n] = "restart" /\ ~r.acked, {[r EXCEPT !.acked = TRUE]}),
    \* service.started.lost, service.request_stop.lost, service.stopped.lost; service.fence.fenced
    Row({"started", "request_stop", "stopped"}, MaySeemDead(n), {New("fence", n)}),
    Row({"fence"}, lock[n].owner = "fencing", {New("recovery", n)}),
    \* service.recovery.start, service.recovery.stop
    Row({"recovery"}, TRUE, {New(to, m) : to \in RequestedStates, m \in {m \in Node : MaySeemAlive(m)}}),
    \* service.started.stop; service.request_stop.done
    Row({"started"}, Commanded, {New("request_stop", n)}),
    Row({"request_stop"}, r.answered, {New("stopped", n)}),
    \* service.stopped.start and service.request_start.start; service.stopped.configured_elsewhere
    Row({"stopped"}, Commanded, {New("started", n)} \cup {New("stopped", m) : m \in Node \ {n}}) }
Decide(c, s) ==  \* crm.master.choose_changes
  /\ Idle(c)
  /\ \E r \in Decisions(s) : plan' = [plan EXCEPT ![c] = {[of |-> s, record |-> r]}]
  /\ UNCHANGED <<node, runs, store, stable>>

(* crm.master.write: one transaction. Recovery requires the node's lock as evidence     *)
(* that the node has ended. The store checks that evidence again, and the write frees   *)
(* the lock (node.fence.done). The fence mark is written on services and on their node  *)
(* in one transaction, so here a service in state fence stands for both.                *)
Write(c) ==
  /\ Alive(c) /\ \E it \in plan[c] :
       LET n == it.record.home
           recovery == it.record.state = "recovery"
           possible == (TokenChecked => master = c) /\ (recovery => lock[n].owner = "fencing")
       IN \/ /\ possible
             /\ record' = [record EXCEPT ![it.of] = it.record]
             /\ lock' = IF recovery THEN [lock EXCEPT ![n].owner = "free"] ELSE lock
          \/ ~(stable /\ possible) /\ UNCHANGED <<record, lock>>
  /\ plan' = [plan EXCEPT ![c] = {}]
  /\ UNCHANGED <<node, runs, mode, master, stable>>

TakeAgentLock(c, n) ==  \* crm.master.fence, crm.master.take_agent_lock. The store checks all conditions.
  /\ Alive(c) /\ master = c
  /\ (Idle(c) /\ Marked(n)) \/ (~MarkFirst /\ New("fence", n) \in {it.record : it \in plan[c]})
  /\ lock[n].owner = "free" \/ Expired(c, n) \/ lock[n].reported
  /\ lock' = [lock EXCEPT ![n] = Rewritten(@, "fencing")]
  /\ UNCHANGED <<node, runs, mode, record, master, plan, stable>>

----------------------------------------------------------------------------
Lrm(n) == \/ Arm(n) \/ Feed(n) \/ FeedLate(n) \/ Refused(n) \/ SeeMark(n)
          \/ Serve(n) \/ CloseWatchdog(n) \/ Exit(n) \/ ExitLost(n) \/ PublishIdle(n)
          \/ AskPeers(n) \/ Extend(n) \/ EndOrphans(n) \/ Resume(n)
          \/ KillServices(n) \/ CloseAfterKill(n) \/ ReleaseAfterKill(n)
          \/ \E peers \in PeerLists : Take(n, peers) \/ Renew(n, peers) \/ Retake(n, peers)
RestartLrm(n) == RequestRelease(n) \/ LoseAnswer(n) \/ StartExitLost(n) \/ Quit(n)
Manage(c) == \/ TakeManagerLock(c) \/ Write(c) \/ \E s \in Service : Decide(c, s)
             \/ \E n \in Node : TakeAgentLock(c, n)
Next == \/ Tick \/ \E c \in Crm : Manage(c)
        \/ \E n \in Node : \/ Lrm(n) \/ RestartLrm(n) \/ Work(n) \/ ReleaseArrives(n) \/ WriteArrives(n)
                           \/ Crash(n) \/ PowerOn(n) \/ StartLrm(n) \/ LrmDies(n) \/ OrphanWorks(n)
                           \/ RenewalArrives(n) \/ \E c \in Crm : Agree(c, n) \/ ReportExpiry(c, n)
Spec == Init /\ [][Next]_vars

(* Fairness, for liveness properties: a step that stays possible is eventually taken.   *)
LiveSpec ==
  /\ Init /\ [][Next \/ Stabilise]_vars /\ WF_vars(Tick)
  /\ \A c \in Crm : WF_vars(Manage(c))
  /\ \A n \in Node : WF_vars(Lrm(n)) /\ WF_vars(Work(n)) /\ WF_vars(ReleaseArrives(n))
                     /\ WF_vars(StartLrm(n)) /\ (n \in Survivors => WF_vars(PowerOn(n)))
==============================================================================

------------------------------- MODULE Properties ------------------------------
(* The properties of module HACluster. Their names are those that hacore's other checks *)
(* use. Two properties cannot be expressed here: that a request is executed only once   *)
(* (request ids are single bits), and that no healthy node is reset (steps take no      *)
(* time, so none is ever late). OneMaster would only repeat the guard HasToken;         *)
(* must_fail/MCOldMaster.cfg shows why that guard is needed.                            *)
EXTENDS HACluster

IsUntouched(s) == record[s].state \in {"freeze", "new"}
MayRunUnguarded(s, n) == IsUntouched(s) \/ n \in record[s].target
Workers(n) == node[n].jobs \cup node[n].orphans

Phases == WaitingPhases \cup {
  "active.working", "active.lock_answered", "active.closing_to_exit", "active.releasing_to_exit",
  "lost_agent_lock", "lost.retake_answered", "lost.closing_to_exit", "lost.kill_answered", "lost.releasing",
  "exited", "off"}
ServiceStates == {"new", "started", "fence", "recovery", "request_stop", "stopped", "freeze", "migrate"}
Jobs == [service : Service, kind : {"start", "stop", "migrate"}, target : SUBSET Node]
Records == [state : ServiceStates, home : Node, target : SUBSET Node, acked : BOOLEAN,
            answer : {"none", "success", "failure"}]

TypeOK ==
  /\ node \in [Node -> [phase : Phases, reset : 0..W+R, due : 0..W, release_requested : BOOLEAN,
                        jobs : SUBSET Jobs, orphans : SUBSET Jobs, writes : SUBSET Service, reset_needed : BOOLEAN,
                        lease : [needed : SUBSET Crm, due : 0..W, agreed : SUBSET Crm]]]
  /\ runs \in [Service -> SUBSET Node]
  /\ lock \in [Node -> [owner : {"free", "lrm", "fencing"}, peers : SUBSET Crm, left : [Crm -> 0..L],
                        reported : BOOLEAN, late : BOOLEAN, delayed : SUBSET Crm,
                        power : {"none", "requested", "verified"}]]
  /\ mode \in [Node -> {"idle", "active", "restart"}]
  /\ record \in [Service -> Records]
  /\ master \in Crm \cup {NoCrm}
  /\ plan \in [Crm -> SUBSET [of : Service, record : Records]] /\ \A c \in Crm : Cardinality(plan[c]) <= 1
  /\ stable \in BOOLEAN
----------------------------------------------------------------------------
(* Safety: nothing bad ever happens.                                                    *)

SingleOwner ==  \* No service runs on two nodes.
  \A s \in Service : Cardinality(runs[s]) <= 1

ResetBeforeTakeover ==  \* The reason: a guarded service ends before its node's lock can be taken.
  \A s \in Service : \A n \in runs[s] :
    \/ MayRunUnguarded(s, n)
    \/ /\ lock[n].owner = "lrm" /\ ~lock[n].reported /\ ~IsVerifiedOff(n) /\ node[n].reset > 0
       /\ \A c \in Timekeepers(n) : node[n].reset <= lock[n].left[c]

FenceBeforeRecover ==  \* A service in recovery runs nowhere, and no worker is about to start it.
  \A s \in Service : record[s].state = "recovery" =>
    runs[s] = {} /\ \A n \in Node : \A job \in Workers(n) : job.service # s

NoLateWrite ==  \* No write of a killed service can reach shared storage once the service may run on another node.
  \A n \in Node : \A s \in node[n].writes :
    n \in Places(s) /\ record[s].state \notin {"recovery", "stopped"} /\ runs[s] \subseteq {n}

FrozenUntouched ==  \* A frozen service is not moved, and no worker is started for it.
  [][\A s \in Service : record[s].state = "freeze" /\ record'[s].state = "freeze" =>
       /\ record'[s].home = record[s].home
       /\ \A n \in Node : \A job \in node'[n].jobs \ node[n].jobs : job.service # s]_vars

SafeWatchdogClose ==  \* A watchdog that ends leaves no worker, and only services that may run unguarded.
  [][\A n \in Node : node[n].reset > 0 /\ node'[n].reset = 0 =>
       Workers(n)' = {} /\ \A s \in Service : n \in runs'[s] => MayRunUnguarded(s, n)]_vars
----------------------------------------------------------------------------
(* Liveness: once nothing fails any more, something good eventually happens.            *)

IsAsRequested(s) ==
  \/ record[s].state = "started" /\ record[s].home \in runs[s]
  \/ record[s].state = "stopped"
  \/ IsUntouched(s) /\ ~IsOn(record[s].home)  \* it may still be running, so an operator must decide

Converges ==  \* Whatever has failed, each service eventually runs, or is stopped as requested.
  \A s \in Service : stable ~> IsAsRequested(s)

FrozenIsThawed ==  \* A frozen service is thawed if the LRM of its node returns.
  \A s \in Service : stable /\ record[s].state = "freeze" /\ record[s].home \in Survivors ~> record[s].state # "freeze"

MasterEmerges ==  \* Some CRM becomes master.
  stable ~> master \in Survivors
----------------------------------------------------------------------------
(* TLC checks these theorems for the constants in models/; they have no proofs in TLA+. *)
(* The proof with Z3 is about the tables.                                               *)

THEOREM Spec => [](TypeOK /\ SingleOwner /\ ResetBeforeTakeover /\ FenceBeforeRecover /\ NoLateWrite)
THEOREM Spec => FrozenUntouched /\ SafeWatchdogClose
THEOREM ASSUME Survivors \cap Node # {}, Survivors \cap Crm # {},
               Cardinality(Service) = 1,  \* see README.md
               W > 1,  \* otherwise no tick fits between two renewals
               Features \subseteq {"extend", "kill", "resume"}
        PROVE  LiveSpec => Converges /\ FrozenIsThawed /\ MasterEmerges
==============================================================================

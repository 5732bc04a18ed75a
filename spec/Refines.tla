-------------------------------- MODULE Refines --------------------------------
(* Checks that the daemons' tables implement HACluster. Module Model is generated from  *)
(* the tables, and so is module Tables, which defines ShownAs (the LRM's state to which *)
(* a phase belongs) and Targets (the state to which a row of the service table leads).  *)
(*                                                                                      *)
(* The first part maps a state of Model to a state of HACluster. Model has more detail: *)
(* that an answer is under way, that a job has been chosen but not started, or to which *)
(* request id an outcome belongs. Steps that change only such details leave the state   *)
(* of HACluster as it is, which is always allowed.                                      *)
EXTENDS Model, Tables

CONSTANT Features  \* of HACluster: those for which Model's configuration has events
CONSTANTS W, R, L  \* of HACluster: the durations of Model's configuration

Phase(n) ==
  CASE lrm[n] = "wait.watchdog_answered" ->
         IF watchdog_accepted[n] THEN "wait.watchdog_answered" ELSE "wait_for_agent_lock"
    [] lrm[n] = "active.deadline_answered" -> IF watchdog_accepted[n] THEN "active.working" ELSE "lost_agent_lock"
    [] lrm[n] = "wait.orphans_answered" -> IF nothing_left[n] THEN lrm[n] ELSE "wait_for_agent_lock"
    [] lrm[n] = "wait.resume_answered" -> IF watchdog_accepted[n] THEN "lost_agent_lock" ELSE "wait_for_agent_lock"
    [] lrm[n] \in {"lost.killing", "lost.kill_answered"} ->
         IF nothing_left[n] \/ reset_needed[n] THEN "lost.kill_answered" ELSE "lost_agent_lock"
    [] lrm[n] \in {"wait.lock_answered", "active.lock_answered", "lost.retake_answered", "active.closing_to_exit",
                    "active.releasing_to_exit", "lost.closing_to_exit", "lost.releasing"} ->
         lrm[n]
    [] OTHER -> IF ShownAs[lrm[n]] = "active" THEN "active.working" ELSE ShownAs[lrm[n]]

Pending(n, s, jobs) ==  \* chosen, or given to a worker that has not started
  \/ lrm[n] = "active.spawning" /\ job_pending[n][s] /\ job_kind[n][s] \in jobs
  \/ worker[n][s] = "begin" /\ worker_job[n][s] \in jobs
Target(s) == {target[s]} \ {None}
Jobs(n) ==  \* without those that find nothing to do
  LET JobOf(s, kind, to) == [service |-> s, kind |-> kind, target |-> to] IN
  {JobOf(s, "start", {}) : s \in {s \in Service : Pending(n, s, {"start"}) /\ ~runs[n][s]}} \cup
  {JobOf(s, "stop", {}) : s \in {s \in Service : Pending(n, s, {"stop"}) /\ runs[n][s]}} \cup
  {JobOf(s, "migrate", Target(s)) : s \in {s \in Service : Pending(n, s, {"migrate"}) /\ runs[n][s]}}

Lease(n) ==  \* without what can no longer lead to an extension
  LET usable == Phase(n) # "lost.kill_answered"
  IN [needed |-> {m \in Manager : usable /\ needed[n][m]},
      due |-> IF usable THEN asked_deadline[n] ELSE 0,
      agreed |-> {m \in Manager : usable /\ agreed[n][m] /\ asked_deadline[n] > 0}]

Nodes == [n \in Node |-> [
  phase |-> Phase(n),
  reset |-> IF armed[n] THEN reset_at[n] ELSE 0,
  due |-> IF store_answer[n] = "granted" THEN next_deadline[n] ELSE 0,
  release_requested |-> release_published[n] /\ lrm[n] # "exited",
  jobs |-> IF orphaned[n] THEN {} ELSE Jobs(n),
  orphans |-> IF orphaned[n] THEN Jobs(n) ELSE {},
  writes |-> {s \in Service : pending_write[n][s]},
  reset_needed |-> reset_needed[n],
  lease |-> Lease(n)]]

Runs == [s \in Service |-> {n \in Node : runs[n][s]}]

Evidence(n) == \E s \in Service : node_of[s] = n /\ state[s] = "fence"  \* afterwards HACluster has freed the lock
Power(n) ==
  LET IsAt(stage) == \E m \in Manager : lock_untouched[m][n] /\ power_off[m][n] = stage
  IN IF IsAt("verified") THEN "verified" ELSE IF IsAt("requested") THEN "requested" ELSE "none"
Locks == [n \in Node |-> [
  owner |-> IF lock[n] = "fencing" /\ ~Evidence(n) THEN "free" ELSE lock[n],
  peers |-> {m \in Manager : lock[n] = "lrm" /\ listed[n][m]},
  left |-> [m \in Manager |-> IF "extend" \in Features /\ lock[n] = "lrm" THEN count_end[n][m] ELSE lock_expiry[n]],
  reported |-> lock[n] = "lrm" /\ expiry_reported[n],
  delayed |-> {m \in Manager : lock[n] = "lrm" /\ late_listed[n][m]},
  power |-> Power(n),
  late |-> late_request[n] = "release" /\ late_valid[n]]]

Modes == [n \in Node |-> IF mode[n] = "none" THEN "idle" ELSE mode[n]]

Record(named, home, to, acked_generation, reported) == [
  state |-> IF named = "request_start" THEN "stopped" ELSE named,  \* request_start leads to started
  home |-> home,
  target |-> to,
  acked |-> named = "freeze" /\ acked_generation = generation[home],
  answer |-> CASE named \in {"new", "request_stop", "migrate"} /\ reported = "success" -> "success"
               [] named = "migrate" /\ reported = "stuck" -> "failure"
               [] OTHER -> "none"]
Documents == [s \in Service |-> Record(state[s], node_of[s], Target(s), acknowledged[s], published_outcome[s])]

StateAfter == [row \in {row \in DOMAIN Targets : Targets[row] # "request_start"} |-> Targets[row]]
PlannedRecord(m) ==
  LET s == plan_service[m]
      Planned(home, to) == Record(StateAfter[plan[m]], home, to, read_generation[m], "none")
  IN CASE StateAfter[plan[m]] = "migrate" -> Planned(plan_node[m], {plan_destination[m]})
       [] plan[m] = "service.migrate.lost" -> Planned(plan_node[m], Target(s))
       [] plan[m] \in {"service.migrate.done", "service.fence.moved_live"} -> Planned(target[s], {})
       [] OTHER -> Planned(IF plan_destination[m] = None THEN plan_node[m] ELSE plan_destination[m], {})
Plans == [m \in Manager |->
  IF plan[m] \in DOMAIN StateAfter THEN {[of |-> plan_service[m], record |-> PlannedRecord(m)]} ELSE {}]

(* A Model with live moves also has moves that stop the service first. HACluster does   *)
(* not cover those, so they are left out.                                               *)
HasOnlyLiveMoves == "migrate" \in Features =>
  \A m \in Manager : plan[m] \in DOMAIN StateAfter => StateAfter[plan[m]] \notin {"relocate", "request_start_balance"}

(* The mapped state is kept in a variable, so that TLC computes it once per state.      *)
VARIABLE mapped
View == [node |-> Nodes, runs |-> Runs, lock |-> Locks, mode |-> Modes, record |-> Documents, plan |-> Plans,
         master |-> manager_lock_owner]
MappedSpec == Init /\ mapped = View /\ [][Next /\ HasOnlyLiveMoves' /\ mapped' = View']_<<vars, mapped>>

Abstract == INSTANCE HACluster WITH  \* with every possible fault
  Crm <- Manager, NoCrm <- None,
  Failing <- Node, Updated <- Node, OperatorsAct <- TRUE, Survivors <- {},
  node <- mapped.node, runs <- mapped.runs, lock <- mapped.lock, mode <- mapped.mode, record <- mapped.record,
  plan <- mapped.plan, master <- mapped.master, stable <- FALSE

(* Abstract!Spec, in two parts, so that TLC can name the one that is violated.          *)
RefinesInit == Abstract!Init
RefinesNext == [][UNCHANGED mapped \/ Abstract!Next]_mapped

THEOREM MappedSpec => RefinesInit /\ RefinesNext
==============================================================================

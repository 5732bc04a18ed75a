------------------------------ MODULE RefinesCore ------------------------------
(* HACluster implements Core: seen from any one service, each step of HACluster is a    *)
(* step of Core, or changes nothing that Core has.                                      *)
(*                                                                                      *)
(* README.md lists the configurations in which TLC checks that. Live moves and changing *)
(* peers are safe for reasons that Core!BasicNext does not state. For these, TLC checks *)
(* only module Properties.                                                              *)
EXTENDS HACluster

CoreFeatures == {"extend", "kill", "writes", "resume", "power"}

Presence(s, n) ==  \* A killed service counts as running until its last write has arrived.
  IF n \in runs[s] \/ s \in node[n].writes THEN "running"
  ELSE IF Job(s, "start", {}) \in node[n].jobs \cup node[n].orphans THEN "starting"
  ELSE "none"

CoreNodes(s) == [n \in Node |-> [
  reset   |-> node[n].reset,
  due     |-> node[n].due,
  active  |-> node[n].phase \in {"active.working", "active.lock_answered"},
  service |-> Presence(s, n),
  request |-> [due |-> node[n].lease.due, agreed |-> node[n].lease.agreed]]]

CoreLocks == [n \in Node |-> [owner |-> lock[n].owner, left |-> lock[n].left, off |-> lock[n].power = "verified"]]

(* In Core, the LRM itself writes that it has adopted or stopped a service. Here it     *)
(* publishes that, and the master changes the record later. The publication counts.     *)

MayBeThawed(s) ==
  \/ ~record[s].acked
  \/ mode[record[s].home] = "active"
  \/ \E change \in plan[master] : change.of = s /\ change.record.state \notin {"freeze", "recovery"}

CoreState(s) ==
  LET r == record[s] IN
  CASE r.state = "new" /\ r.answer = "none"             -> "frozen"
    [] r.state = "freeze" /\ ~MayBeThawed(s)            -> "frozen"
    [] r.state = "request_stop" /\ r.answer = "success" -> "down"
    [] IsDown(r)                                        -> "down"
    [] OTHER                                            -> "guarded"

Core(s) == INSTANCE Core WITH
  Peer <- Crm, node <- CoreNodes(s), lock <- CoreLocks, record <- [state |-> CoreState(s), home |-> record[s].home]

(* Core(s)!Spec, in two parts, so that TLC can name the one that is violated.           *)
CoreInit == \A s \in Service : Core(s)!Init
CoreNext == [][\A s \in Service : UNCHANGED Core(s)!vars \/ Core(s)!BasicNext]_vars

THEOREM Features \subseteq CoreFeatures => (Spec => CoreInit /\ CoreNext)
===============================================================================

------------------------------- MODULE Weakened -------------------------------
(* Wrong versions of definitions of HACluster. Each removes one safeguard. A            *)
(* configuration uses one with a line such as `HasToken <- AnyToken`, and TLC must then *)
(* find a violation. That shows that the safeguard is needed, and that the property can *)
(* fail in that configuration.                                                          *)
EXTENDS Properties

(* Locks and fencing                                                                    *)
AnyTiming == TRUE
AnyToken(c) == TRUE
EndedAtOnce(c, n) == ~IsFenced(n)
NeverEnded(c, n) == FALSE
SharedEvidence(n) == lock[n].owner = "fencing" \/ \E s \in ServicesOn(n) : record[s].state = "recovery"
FenceBeforeMark(c, n) ==
  \/ IsReadyMaster(c) /\ IsMarked(n)
  \/ IsAlive(c) /\ master = c /\ NewRecord("fence", n) \in {change.record : change \in plan[c]}
KeepsLateRelease(old, owner) == [FreeLock EXCEPT !.owner = owner, !.late = old.late]
NoElection(c) == FALSE
NoSecondElection(c) ==
  /\ master = NoCrm /\ IsAlive(c) /\ master' = c
  /\ UNCHANGED <<node, runs, lock, mode, record, plan, stable>>

(* Guarding and updates                                                                 *)
SpawnBeforeArming(n) == IsGuarded(n) \/ InPhase(n, "wait_for_agent_lock")
ActiveBeforeArming(n) ==
  /\ MayPublish(n) \/ InPhase(n, "wait_for_agent_lock")
  /\ ~node[n].release_requested /\ PublishMode(n, "active")
NeverActive(n) == FALSE
AnyFreeze(r) == r.state = "freeze"
StartsFrozen(s, n) == IF record[s].state = "freeze" THEN {Job(s, "start", {})} ELSE {}
CloseWhenMarked(n) ==
  /\ InPhase(n, "active.working") /\ IsMarked(n)
  /\ SetNode(n, [node[n] EXCEPT !.phase = "wait_for_agent_lock", !.reset = ResetAfterClose(n)])

(* Lease extension                                                                      *)
KeepCount(c, n) == UNCHANGED lock
AllCrms(n) == Crm
OnlyAnsweredPeers(needed, peers) == needed
KeepsAgreements(lease) == [lease EXCEPT !.due = W]
CountsFromNow(lease) == W + R

(* Killing and resuming                                                                 *)
NoServices(n) == {}
AnyKill(n) == TRUE
ForgetsReset(n) == IsDeadlineAhead(n)
WithOrphans(n) == node[n]
WithNewDeadline(n) == [node[n] EXCEPT !.phase = "lost_agent_lock", !.reset = W + R]

(* Live moves and power fencing                                                         *)
StartedAtOnce(m) == NewRecord("started", m)
ForgetsTarget(r) == NewRecord("fence", r.home)
OffOnRequest(n) == lock[n].power # "none"
KeepsPowerOff(old, owner) == [FreeLock EXCEPT !.owner = owner, !.power = old.power]
==============================================================================

----------------------------- MODULE WeakenedCore -----------------------------
(* Wrong versions of definitions of Core, each without one safeguard. TLC checks this   *)
(* module with the configurations whose names begin with Core.                          *)
EXTENDS Core

AnyDurations == TRUE

FeedFromNow(n) ==
  /\ node[n].due > 0
  /\ node[n].reset > R
  /\ Local(n, [node[n] EXCEPT !.reset = W + R, !.due = 0, !.active = TRUE])

MineWithoutGuard(n, state) == record = [state |-> state, home |-> n]

LeavesService(n) == ~node[n].active /\ node[n].due = 0

FenceAtOnce(n) == WriteLock(n, [owner |-> "fencing", left |-> 0])

EndedWithoutFence == record.state = "guarded"

EndedIfFrozen == lock[record.home].owner = "fencing"
===============================================================================

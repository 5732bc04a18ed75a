----------------------------- MODULE WeakenedCore -----------------------------
(* Wrong versions of definitions of Core, each without one safeguard. TLC checks this   *)
(* module with the configurations whose names begin with Core.                          *)
EXTENDS Core

AnyDurations == TRUE

MovedFromNow(n, due) == [node[n] EXCEPT !.reset = W + R, !.request = NoRequest]

MineWithoutGuard(n, state) == record = [state |-> state, home |-> n]

LeavesService(n) == ~node[n].active /\ node[n].due = 0

FenceAtOnce(n) == WriteLock(n, Written("fencing", 0))

EndedWithoutFence == record.state = "guarded"

EndedIfFrozen == lock[record.home].owner = "fencing"

AgreedByOne(n) == node[n].request.agreed # {}

OffUnverified(n) == WriteLock(n, [lock[n] EXCEPT !.off = TRUE])

OffOutlastsArrival(old) == old

(* Weaker versions of the inductive invariant, and of its conjuncts.                    *)

SafetyAlone == TypeOK /\ Safety

Omitted == TRUE
===============================================================================

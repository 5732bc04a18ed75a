--------------------------- MODULE InterlockRefines ---------------------------
(* Checks that the interlock implements Core. Module Model is generated from the tables *)
(* lease, lock and owner, with daemons that may ask for anything.                       *)
(*                                                                                      *)
(* A step of Model is at most one step of Core, and then at most one more that writes   *)
(* only the record: one transaction can recover a service and place it.                 *)
EXTENDS Model

CONSTANTS W, R, L  \* of Core: the durations of Model's configuration

(* Core has one word for what Model tells apart. A service runs until its last permit   *)
(* and its last write have ended. So the mapped state depends on the one before.        *)

IsPresent(n) == running[n] \/ permit[n] \/ orphan[n] \/ unflushed[n] \/ stray_writes[n]

Service(n, old) == CASE ~IsPresent(n)                         -> "none"
                     [] running[n] \/ old.service = "running" -> "running"
                     [] OTHER                                 -> "starting"

CoreNode(n, old) == [
  reset   |-> ends_at[n],
  due     |-> due[n],
  active  |-> renewed[n] /\ (old.active \/ call[n] = "fed"),
  service |-> Service(n, old),
  request |-> [due |-> asked_due[n], agreed |-> {p \in Peer : asked_due[n] > 0 /\ has_agreed[n][p]}]]

CoreLock(n, is_spent) == [  \* is_spent: the service has arrived since the node was first off
  owner |-> IF lock_state[n] = "held" THEN "lrm" ELSE lock_state[n],
  left  |-> [p \in Peer |-> IF is_spent THEN 0 ELSE expires_at[n][p]],
  off   |-> was_off[n] /\ ~is_spent]

(* A service is frozen on its target from the moment of its arrival, and is guarded as  *)
(* soon as a write has been sent that makes it so.                                      *)

Record(state, n) == [state |-> state, home |-> n]
Unguarded(n) == Record(IF \E w \in Write : sent[w] = "guarded" /\ sent_home[w] = n THEN "guarded" ELSE "frozen", n)

CoreRecord ==
  CASE owner = "absent" /\ (\E n \in Node : IsPresent(n)) -> Unguarded(CHOOSE n \in Node : IsPresent(n))
    [] owner \in {"absent", "free"}                       -> Record("down", home)
    [] delivered                                          -> Unguarded(target)
    [] owner = "frozen"                                   -> Unguarded(home)
    [] OTHER                                              -> Record("guarded", home)

VARIABLES mapped, spent

MappedInit == /\ Init
              /\ spent = {}
              /\ mapped = [node   |-> [n \in Node |-> CoreNode(n, [active |-> FALSE, service |-> "none"])],
                           lock   |-> [n \in Node |-> CoreLock(n, FALSE)],
                           record |-> Record("frozen", home)]

MappedNext == /\ Next
              /\ \E old \in {mapped.node} :  \* a bound name is not primed
                   /\ spent' = {n \in Node : was_off'[n] /\ (n \in spent \/ (running'[n] /\ old[n].service = "none"))}
                   /\ mapped' = [node   |-> [n \in Node |-> CoreNode(n, old[n])],
                                 lock   |-> [n \in Node |-> CoreLock(n, n \in spent)],
                                 record |-> CoreRecord]'

MappedSpec == MappedInit /\ [][MappedNext]_<<vars, mapped, spent>>

-------------------------------------------------------------------------------
(* Between(now, a, b) is Core in state a before this step, and in state b after it.     *)

Between(now, a, b) == INSTANCE Core WITH node   <- IF mapped = now THEN a.node ELSE b.node,
                                         lock   <- IF mapped = now THEN a.lock ELSE b.lock,
                                         record <- IF mapped = now THEN a.record ELSE b.record

(* Core lets an end be reported whenever it is true. The interlock needs evidence.      *)
HasEvidence(n) == \/ ended[n] \/ (owner_off /\ home = n)
                  \/ \E w \in Write : sent[w] = "free" \/ sent_is_new[w]  \* it had some when it sent that write
                  \/ "absent" \in {owner, owner'}                          \* or operators have the service

IsStep(now, a, b) ==
  \/ a = b
  \/ Between(now, a, b)!BasicNext
  \/ \E n \in Node : \/ Between(now, a, b)!FeedAndKeep(n)
                     \/ Between(now, a, b)!Arrive(n)
                     \/ Between(now, a, b)!ReportEnd(n) /\ HasEvidence(n)

Records == [state : {"guarded", "frozen", "down"}, home : Node]

RefinesInit == Between(mapped, mapped, mapped)!Init
RefinesNext == [][\E old \in {mapped}, new \in {mapped'} :
                    \/ IsStep(old, old, new)
                    \/ \E half \in {[new EXCEPT !.record = r] : r \in Records} :
                         IsStep(old, old, half) /\ IsStep(old, half, new)]_mapped

THEOREM MappedSpec => RefinesInit /\ RefinesNext
===============================================================================

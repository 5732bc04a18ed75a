---------------------------------- MODULE MC ----------------------------------
(* The module that TLC checks with each configuration in models/ and must_fail/.        *)
EXTENDS Properties, TLC

CrmSymmetry == Permutations(Crm)
Symmetry == Permutations(Node) \cup CrmSymmetry

(* Constraints for two CRMs whose nodes join and leave. Only one of them becomes        *)
(* master, and modes are not published: they matter only for updates.                   *)
FixedMaster == master \in {NoCrm, CHOOSE c \in Crm : TRUE} /\ \A n \in Node : mode[n] = "idle"
ShortRuns ==  \* enough to find a violation
  FixedMaster /\ \A n \in Node : lock[n].delayed = {} /\ ~lock[n].reported /\ lock[n].peers # Crm /\ node[n].jobs = {}
==============================================================================

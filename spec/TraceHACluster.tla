------------------------------ MODULE TraceHACluster ------------------------------
(* Checks that a trace of daemons, simulated or real, is a behaviour of HACluster. For  *)
(* each event of the trace, TLC takes the step that the event represents, until it      *)
(* reaches the end. TLC finds out by itself what a trace does not show: when time       *)
(* passes, when an LRM loses an answer to a publication, whether an unanswered request  *)
(* was carried out, and whether the service was running initially.                      *)
(*                                                                                      *)
(* The generated module TraceSteps defines Traces. Each trace has the initial home of   *)
(* its only service, and the events that concern it, as numbers in DistinctEvents. TLC  *)
(* follows all traces in one run.                                                       *)
EXTENDS HACluster, TraceSteps, Sequences, TLC

VARIABLES
  trace,    \* the number of this trace
  position  \* the number of the next event in it
Events == Traces[trace].events
NextEvent == DistinctEvents[Events[position]]
TracedService == CHOOSE s \in Service : TRUE

(* Decide and Write in one step, because a trace shows only the write.                  *)
DecideAndWrite(c, state, home) ==
  /\ master = c
  /\ \E r \in Decisions(record[TracedService]) : r.state = state /\ r.home = home /\ Commit(TracedService, r)
  /\ UNCHANGED <<node, runs, mode, master, plan, stable>>

DelaysRelease(n) == lock[n].owner = "lrm" => lock'[n].late  \* Its arrival is an event of its own.

StepOf(e) ==
  LET n == e.node IN
  CASE e.do = "arm" -> Arm(n)
    [] e.do = "take" -> /\ TakeLock(n, e.peers) \/ RenewLock(n, e.peers) \/ RetakeLock(n, e.peers)
                        /\ lock'[n].delayed = {}
                        /\ IF e.yes THEN lock'[n].owner = "lrm" ELSE node'[n].due = 0
                        /\ e.time \/ node'[n].due \in {0, W}
    [] e.do = "feed" -> Feed(n)
    [] e.do = "late" -> FeedLate(n) \/ HandleRefusal(n)
    [] e.do = "refused" -> HandleRefusal(n)
    [] e.do = "mark" -> SeeMark(n)
    [] e.do = "active" -> PublishActive(n)
    [] e.do = "idle" -> PublishIdle(n)
    [] e.do = "restart" -> RequestRelease(n)
    [] e.do = "report" -> Report(n, {TracedService})
    [] e.do = "spawn" -> Spawn(n, {TracedService})
    [] e.do = "work" -> Work(n)
    [] e.do = "leave" -> StartExit(n)
    [] e.do = "close" -> CloseWatchdog(n)
    [] e.do = "exit" -> Exit(n) /\ DelaysRelease(n)
    [] e.do = "released" -> ReleaseArrives(n) /\ lock'[n].owner = "free"
    [] e.do = "quit" -> Quit(n)
    [] e.do = "leave_lost" -> StartExitLost(n)
    [] e.do = "exit_lost" -> ExitLost(n)
    [] e.do = "ask" -> AskPeers(n)
    [] e.do = "agree" -> Agree(n, e.home) /\ n \in node'[e.home].lease.agreed
    [] e.do = "extend" -> Extend(n) /\ node'[n].reset = node[n].lease.due + R
    [] e.do = "kill" -> KillServices(n)
    [] e.do = "close_killed" -> CloseAfterKill(n)
    [] e.do = "release_killed" -> ReleaseAfterKill(n) /\ DelaysRelease(n)
    [] e.do = "die" -> LrmDies(n)
    [] e.do = "end_orphans" -> EndOrphans(n)
    [] e.do = "resume" -> Resume(n) /\ node'[n].phase = "lost_agent_lock"
    [] e.do = "return" -> StartLrm(n)
    [] e.do = "crash" -> (Crash(n) /\ node'[n] = OffNode) \/ (InPhase(n, "off") /\ UNCHANGED vars)
    [] e.do = "on" -> PowerOn(n)
    [] e.do = "master" -> TakeManagerLock(n)
    [] e.do = "write" -> DecideAndWrite(n, e.state, e.home)
    [] e.do = "fence" -> TakeAgentLock(n, e.home)

TraceInit == Init /\ trace \in DOMAIN Traces /\ record[TracedService].home = Traces[trace].home /\ position = 1
(* Time passes only before events that are marked: something later depends on it.       *)
UnrecordedStep ==
  LET e == NextEvent IN
  \/ e.time /\ Tick
  \/ e.do = "restart" /\ LoseAnswer(e.node)
  \/ e.do = "end_orphans" /\ OrphanWorks(e.node)
  \/ e.do = "fence" /\ (ReleaseArrives(e.home) \/ \E c \in Crm : ReportExpiry(c, e.home))
TraceNext ==
  /\ position <= Len(Events) /\ trace' = trace
  /\ \/ UnrecordedStep /\ position' = position
     \/ StepOf(NextEvent) /\ position' = position + 1
TraceSpec == TraceInit /\ [][TraceNext]_<<vars, trace, position>>

(* Print how far each trace was followed.                                               *)
PrintProgress ==
  IF TLCGet(trace) < position THEN TLCSet(trace, position) /\ PrintT(<<"event", trace, position>>) ELSE TRUE
ASSUME \A number \in DOMAIN Traces : TLCSet(number, 0)
==============================================================================

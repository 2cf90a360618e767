------------------------------- MODULE MCRaft -------------------------------
(***************************************************************************)
(* Raft with bounds, so that TLC can explore every state. A bound is a     *)
(* guard of an action, never a state constraint, so TLC counts exactly the *)
(* states that the bounded system can reach. Each .cfg file is one         *)
(* configuration; README.md describes them.                                *)
(***************************************************************************)
EXTENDS Raft, TLC

CONSTANTS
    MaxTerm,        \* the highest term of an election
    MaxElections,   \* elections and pre-votes of all servers together
    MaxForgets,     \* timeouts in which a follower forgets its leader, in total
    MaxCrashes,     \* crashes of all servers together
    MaxWrites,      \* writes submitted by all sessions together, retries included
    MaxSequence,    \* the highest sequence number of a session
    MaxReads,       \* reads submitted
    MaxSnapshots,   \* snapshots that servers take of their own state, in total
    MaxUnsynced,    \* unsynced batches of one server
    Heartbeats,     \* whether leaders send heartbeats
    Sought          \* the situations that must be reached (see Happens)

\* The number of leadership transfers. A .cfg file may override this.
MaxHandOvers == 0

\* The number of membership changes, and the voters that they request. A .cfg file may
\* override both.
MaxChanges == 0
Wish == {}

VARIABLE spent      \* ghost: how much of each bound is used

mcvars == <<vars, spent>>

(***************************************************************************)
(* To reach a long scenario, a .cfg file can override these two operators. *)
(* They restrict who starts an election in which term, and which messages  *)
(* are received.                                                           *)
(***************************************************************************)
MayStand(s, term) == TRUE
MayReceive(m) == TRUE

MayBeat(s) == Heartbeats

\* The first leader requests lease promises once, when its whole log is committed.
AsksOnce(s) ==
    /\ IsLeader(s) /\ node[s].term = 1 /\ node[s].commit = Len(node[s].log)
    /\ node[s].lead.lease.asked = 0 /\ ~node[s].lead.lease.asks

MayRead(s) == TRUE

\* Reads begin only after the leader has requested a lease.
OnceAsked(s) == IsLeader(s) /\ node[s].lead.lease.asked > 0

\* A snapshot must cover at least one new entry.
MayTakeSnapshot(s) == Up(s) /\ Reach(node[s]) > node[s].base

\* Restricts a run to elections: all appends are lost.
NoAppend(m) == m.kind # "Append"

(* A scenario in which two rivals lead in turn. Each starts an election    *)
(* while the other leads the previous term. All disks are synced first.    *)
Rivals == CHOOSE pair \in Server \X Server : pair[1] # pair[2]
DisksAtRest == \A s \in Server : unsynced[s] = <<>>
InTurn(s, term) ==
    /\ DisksAtRest
    /\ s = IF term % 2 = 1 THEN Rivals[1] ELSE Rivals[2]
    /\ term = 1 \/ \E u \in Leaders : node[u].term = term - 1
AfterSync(m) == DisksAtRest

\* The third server receives no appends from the first leader.
OneIsBehind(m) == DisksAtRest /\ (m.kind = "Append" /\ m.term = 1 => m.to = Rivals[2])

\* A moving partition: the second server reaches the first in term 1, and the third
\* later.
SecondMoves(m) ==
    LET ends == {m.from, m.to}
    IN  DisksAtRest /\ Rivals[2] \in ends /\ (m.term = 1 <=> Rivals[1] \in ends)

OldEntryOnMajority ==
    \E s \in Leaders :
        LET durable == DurableOnMajority(node[s])
        IN  durable > 0 /\ TermAt(node[s].log, durable) < node[s].term

(* The rivals are elected by the third server's vote, and only that server *)
(* receives their appends. Refused votes are lost. For Figure 8 of the     *)
(* paper, all appends of the first two terms are lost, and the fourth term *)
(* begins once an old entry is on a majority.                              *)
ThroughTheThird(m) ==
    /\ DisksAtRest
    /\ m.kind = "Append" => m.to \notin {Rivals[1], Rivals[2]}
    /\ m.kind = "Voted" => m.granted /\ m.from \notin {Rivals[1], Rivals[2]}
TurnsOfFigure8(s, term) == InTurn(s, term) /\ (term = 4 => OldEntryOnMajority)
LossOfFigure8(m) == ThroughTheThird(m) /\ (m.kind = "Append" => m.term > 2)

MCInit ==
    Init /\ spent = [elections |-> 0, forgets |-> 0, crashes |-> 0, writes |-> 0, reads |-> 0,
                     snapshots |-> 0, handovers |-> 0, changes |-> 0]

Free == UNCHANGED spent
Spend(what) == spent' = [spent EXCEPT ![what] = @ + 1]

MCStep ==
    \/ Free /\ \E m \in net : MayReceive(m) /\ Receive(m)
    \/ \E s \in Server :
        \/ /\ spent.elections < MaxElections /\ Spend("elections")
           /\ Up(s) /\ node[s].leader = Nil
           /\ node[s].term < MaxTerm /\ MayStand(s, node[s].term + 1)
           /\ Timeout(s)
        \/ /\ spent.forgets < MaxForgets /\ Spend("forgets")
           /\ Up(s) /\ node[s].leader # Nil
           /\ Timeout(s)
        \/ Free /\ MayBeat(s) /\ Heartbeat(s)
        \/ Free /\ QuorumCheck(s)
        \/ Free /\ Replicate(s)
        \/ Free /\ Sync(s)
        \/ Free /\ Recover(s)
        \/ spent.crashes < MaxCrashes /\ Spend("crashes") /\ Crash(s)
        \/ spent.reads < MaxReads /\ Spend("reads") /\ MayRead(s) /\ ClientRead(s)
        \/ /\ spent.snapshots < MaxSnapshots /\ Spend("snapshots")
           /\ MayTakeSnapshot(s) /\ TakeSnapshot(s)
        \/ Free /\ SavePart(s)
        \/ /\ spent.handovers < MaxHandOvers /\ Spend("handovers")
           /\ \E to \in Server : HandOver(s, to)
        \/ Free /\ (GoOn(s) \/ LeaseEnds(s) \/ PromiseEnds(s))
        \/ /\ spent.changes < MaxChanges /\ Spend("changes")
           /\ ChangeMembers(s, Wish)
        \/ /\ spent.writes < MaxWrites /\ Spend("writes")
           /\ \E write \in [session : Session, sequence : 1..MaxSequence] : ClientWrite(s, write)

MCNext == MCStep /\ \A s \in Server : Len(unsynced'[s]) <= MaxUnsynced

MCSpec == MCInit /\ [][MCNext]_mcvars

\* Servers are interchangeable and no liveness property is checked here, so states that
\* differ only by a renaming of servers count as one.
Symmetry == Permutations(Server)

-----------------------------------------------------------------------------
(***************************************************************************)
(* Situations that must be reachable, so that the properties do not hold   *)
(* vacuously. TLC evaluates `Sometimes' on every step, and prints each     *)
(* situation when a worker first reaches it. specs/check fails unless all  *)
(* those in `Sought' are printed.                                          *)
(***************************************************************************)
NewlyDecided == Len(decided') > Len(decided)

Happens(what) ==
    CASE what = "crash-before-sync" ->
            \E s \in Server : Up(s) /\ ~Up(s)' /\ unsynced[s] # <<>>
      [] what = "entry-replaced" ->
            \E s \in Server : Runs(s) /\ ~IsPrefix(node[s].log, node'[s].log)
      [] what = "commit-in-term-1" -> NewlyDecided /\ decided'[Len(decided')].by = 1
      [] what = "commit-in-term-2" -> NewlyDecided /\ decided'[Len(decided')].by = 2
      [] what = "commit-ahead-of-own-disk" ->
            NewlyDecided /\ \E s \in Leaders : /\ Runs(s)
                                              /\ node'[s].commit = Len(decided')
                                              /\ Len(disk[s].log) < Len(decided')
      [] what = "old-entry-on-majority" -> OldEntryOnMajority
      [] what = "leader-steps-down" ->
            \E s \in Leaders : /\ Runs(s) /\ node'[s].role = "Follower"
                               /\ node'[s].term = node[s].term
      [] what = "two-leaders" -> Cardinality(Leaders) > 1
      [] what = "logs-conflict" ->
            \E m \in net' \ net : m.kind = "Conflicted" /\ m.hint.index > 0
      [] what = "retry-committed" ->
            NewlyDecided /\ \E i, j \in 1..Len(decided') :
                /\ i < j /\ IsWrite(decided'[i].entry)
                /\ decided'[i].entry.session = decided'[j].entry.session
                /\ decided'[i].entry.sequence = decided'[j].entry.sequence
      [] what = "snapshot-installed" ->
            \E m \in net : /\ m.kind = "Install" /\ Runs(m.to)
                           /\ node[m.to].log # m.log /\ node'[m.to].log = m.log
      [] what = "handed-over" ->
            \E m \in net : /\ m.kind = "HandOver" /\ m.successor = m.to
                           /\ IsLeader(m.to) /\ node[m.to].term = m.term + 1
      [] what = "members-changed" ->
            NewlyDecided /\ LET last == decided'[Len(decided')].entry
                            IN  IsMembers(last) /\ IsSettled(last.session)
                                    /\ last.session.voters = Wish
      [] what = "change-ended-by-a-successor" ->
            NewlyDecided /\ LET last == decided'[Len(decided')].entry
                            IN  IsMembers(last) /\ IsSettled(last.session) /\ last.term > 1
      [] what = "change-taken-back" ->
            \E s \in Server : Runs(s) /\ MembersAt(node'[s].log) < MembersAt(node[s].log)
      [] what = "read-answered" -> answers' # answers
      [] what = "read-without-a-round" ->
            answers' # answers /\ \A s \in Leaders : node[s].lead.round = 0
      [] what = "lease-outlived" ->
            \E s, u \in Leaders : /\ node[s].lead.lease.asked > 0 /\ ~node[s].lead.lease.runs
                                  /\ node[u].term > node[s].term
      [] what = "read-of-later-term" ->
            answers' # answers /\ \E s \in Leaders : Runs(s) /\ node[s].term > 1
                                    /\ node[s].lead.reads # node'[s].lead.reads

Occasions == <<
    "crash-before-sync", "entry-replaced", "commit-in-term-1", "commit-in-term-2",
    "commit-ahead-of-own-disk", "old-entry-on-majority", "leader-steps-down", "two-leaders",
    "logs-conflict", "retry-committed", "snapshot-installed", "handed-over", "read-answered",
    "read-of-later-term", "members-changed", "change-ended-by-a-successor", "change-taken-back",
    "read-without-a-round", "lease-outlived" >>

Wanted == {i \in 1..Len(Occasions) : Occasions[i] \in Sought}

ASSUME /\ Cardinality(Wanted) = Cardinality(Sought)
       /\ \A i \in Wanted : TLCSet(i, FALSE)

Sometimes ==
    \A i \in Wanted :
        IF TLCGet(i) THEN TRUE
        ELSE IF Happens(Occasions[i])
             THEN TLCSet(i, TRUE) /\ PrintT(<<"sometimes", Occasions[i]>>)
             ELSE TRUE
=============================================================================

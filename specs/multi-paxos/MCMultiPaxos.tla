---------------------------- MODULE MCMultiPaxos ----------------------------
(***************************************************************************)
(* Multi-Paxos within bounds.  A bound is the guard of an action, and each *)
(* kind of step has a name, so that verification/refinement can compare    *)
(* TLC's graph with that of the Rust code.                                 *)
(***************************************************************************)
EXTENDS MultiPaxos, TLC

CONSTANTS
    MaxBallot, MaxWrites, MaxReads, MaxCrashes,
    MaxUnsynced,    \* the unsynced batches of one server
    Heartbeats,     \* whether leaders send heartbeats
    InstantSyncs,   \* whether only a crash can come between a write and its sync
    Cut,            \* the links that deliver nothing, each as 10 * sender + receiver
    Sought          \* what must be reached

VARIABLE spent

mcvars == <<vars, spent>>

Spend(what, limit) == spent[what] < limit /\ spent' = [spent EXCEPT ![what] = @ + 1]
MayStep == InstantSyncs => \A s \in Server : unsynced[s] = <<>>
Free == MayStep /\ UNCHANGED spent
Fits == \A s \in Server : Len(unsynced'[s]) <= MaxUnsynced

Arrives(kind) == \E m \in net : m.kind = kind /\ 10 * m.from + m.to \notin Cut /\ Receive(m)
ReceivesPrepare == Free /\ Arrives("Prepare") /\ Fits
ReceivesPromise == Free /\ Arrives("Promise") /\ Fits
ReceivesAccept == Free /\ Arrives("Accept") /\ Fits
ReceivesAccepted == Free /\ Arrives("Accepted") /\ Fits
ReceivesRejected == Free /\ Arrives("Rejected") /\ Fits

TimesOut(s) == Free /\ Up(s) /\ NextBallot(s, node[s].promised) <= MaxBallot /\ ElectionTimeout(s) /\ Fits
Heartbeat(s) == Free /\ Heartbeats /\ HeartbeatTimeout(s)
Proposes(s) == Free /\ ProposeTimeout(s) /\ Fits
Writes(s) == MayStep /\ Spend("writes", MaxWrites) /\ Write(s, spent.writes + 1)
Reads(s) == MayStep /\ Spend("reads", MaxReads) /\ Read(s)
Syncs(s) == UNCHANGED spent /\ Sync(s) /\ Fits
Crashes(s) == Spend("crashes", MaxCrashes) /\ Crash(s)
Recovers(s) == Free /\ Recover(s)

Next ==
    \/ ReceivesPrepare \/ ReceivesPromise \/ ReceivesAccept \/ ReceivesAccepted \/ ReceivesRejected
    \/ \E s \in Server :
        \/ TimesOut(s) \/ Heartbeat(s) \/ Proposes(s) \/ Writes(s) \/ Reads(s)
        \/ Syncs(s) \/ Crashes(s) \/ Recovers(s)

Spec == Init /\ spent = [writes |-> 0, reads |-> 0, crashes |-> 0] /\ [][Next]_mcvars

-----------------------------------------------------------------------------
(* Disks on which earlier ballots have left votes, as in past.rs. *)

Disk(b, votes) ==
    [promised |-> b, chosen |-> 0, votes |-> {[slot |-> v[1], ballot |-> v[2], value |-> 100 * v[2] + v[1]] : v \in votes}]

Gap(s) == Disk(1, <<{<<1, 1>>, <<2, 1>>, <<3, 1>>}, {<<1, 1>>}, {<<3, 1>>}>>[s])
Rivals(s) == <<Disk(1, {<<1, 1>>}), Disk(2, {<<1, 2>>}), Disk(2, {<<1, 2>>})>>[s]
Behind(s) == [Disk(1, IF s = 2 THEN {} ELSE {<<1, 1>>, <<2, 1>>}) EXCEPT !.chosen = IF s = 2 THEN 0 ELSE 1]

-----------------------------------------------------------------------------
(* Liveness with one proposer and without heartbeats.  Every step then     *)
(* makes progress, so it is enough that the group does not stop early.     *)

FairSpec == Spec /\ WF_mcvars(Next)

AllIsExecuted == <>[](\E s \in Server : IsLeader(s) /\ node[s].chosen >= node[s].role.recovered + spent.writes)

-----------------------------------------------------------------------------
(* TLC prints each of these states when it first sees it, and specs/check  *)
(* insists on all of `Sought'.                                             *)

Happens(what) ==
    CASE what = "executed" -> \E v \in Executed : v.value # Noop
      [] what = "hole" -> \E s \in Alive : SlotsOf(node[s].votes) # 1..Last(node[s].votes)
      [] what = "noop" -> \E v \in Executed : v.value = Noop
      [] what = "repair" -> \E s, p \in Server : IsLeader(s) /\ node[s].role.progress[p].repaired
      [] what = "two-leaders" -> Cardinality({s \in Server : IsLeader(s)}) > 1
      [] what = "pages" -> \E m \in net : m.kind = "Promise" /\ m.more
      [] what = "read" -> spent.reads > 0 /\ \E s \in Server :
                            IsLeader(s) /\ node[s].role.round > 0 /\ node[s].role.reads = <<>>

Occasions == <<"executed", "hole", "noop", "repair", "two-leaders", "pages", "read">>
Wanted == {i \in DOMAIN Occasions : Occasions[i] \in Sought}

ASSUME Cardinality(Wanted) = Cardinality(Sought) /\ \A i \in Wanted : TLCSet(i, FALSE)

Sometimes ==
    \A i \in Wanted :
        IF ~TLCGet(i) /\ Happens(Occasions[i]) THEN TLCSet(i, TRUE) /\ PrintT(<<"sometimes", Occasions[i]>>) ELSE TRUE
=============================================================================

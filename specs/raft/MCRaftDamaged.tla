---------------------------- MODULE MCRaftDamaged ----------------------------
(***************************************************************************)
(* Batches of records are damaged, on one server or on several. A damaged  *)
(* server stops until it is repaired from the intact batches of all        *)
(* servers (crates/protocols/raft/src/repair.rs).                          *)
(*                                                                         *)
(* The variable `disk' keeps the state from before the damage. A repair    *)
(* reads a part of it only if the intact batches or the outline show that  *)
(* part. There are no snapshots and no membership changes here, and a      *)
(* repair reads all servers in one step.                                   *)
(***************************************************************************)
EXTENDS MCRaft

CONSTANT MaxDamages \* damaged batches of all servers together

VARIABLES
    written,    \* per server, its durable batches
    gaps,       \* per server, the numbers of its damaged batches
    stale,      \* the damaged servers whose outline is older than their last gap
    granted,    \* ghost: every vote that was ever sent
    damages     \* ghost: batches damaged so far

damagevars == <<mcvars, written, gaps, stale, granted, damages>>

Damaged == {s \in Server : gaps[s] # {}}
Highest(S) == CHOOSE n \in S \cup {0} : \A m \in S : m <= n
MeetsEveryMajority(S) == ~IsMajority(Server \ S, Server)

DamagedInit ==
    /\ MCInit /\ written = [s \in Server |-> <<>>] /\ gaps = [s \in Server |-> {}]
    /\ stale = {} /\ granted = {} /\ damages = 0

Damage(s, k, isStale) ==
    /\ damages < MaxDamages /\ damages' = damages + 1
    /\ k \notin gaps[s] /\ gaps' = [gaps EXCEPT ![s] = @ \cup {k}]
    /\ stale' = IF isStale THEN stale \cup {s} ELSE stale
    /\ node' = [node EXCEPT ![s] = Down]
    /\ unsynced' = [unsynced EXCEPT ![s] = <<>>]
    /\ promised' = [promised EXCEPT ![s] = <<>>]
    /\ UNCHANGED <<disk, net, decided, acked, answers, spent, written, granted>>

-----------------------------------------------------------------------------
(* What the damaged log of a server shows.                                 *)

Intact(s) == (1..Len(written[s])) \ gaps[s]
Records(s, K, kind) ==
    {r \in UNION {{written[s][k][i] : i \in DOMAIN written[s][k]} : k \in K} : r.kind = kind}
Positions(s, K) ==
    UNION {{[term |-> r.entries[i].term, index |-> r.after + i] : i \in DOMAIN r.entries}
           : r \in Records(s, K, "Append")}

\* A part of the state is known from the outline, or from a record after the last gap.
Shows(s, kind) ==
    s \notin stale \/ Records(s, {k \in Intact(s) : k > Highest(gaps[s])}, kind) # {}
KnowsVote(s) == Shows(s, "Vote")
KnowsEnd(s) == Shows(s, "Append")

HighestTerm(S) ==
    Highest(UNION {{r.term : r \in Records(s, Intact(s), "Vote")}
                   \cup {p.term : p \in Positions(s, Intact(s))}
                   \cup (IF KnowsVote(s) THEN {disk[s].term} ELSE {}) : s \in S})

\* An entry of a new term is linked to its predecessor by a server that has written both
\* without a gap in between.
IsLinked(log, i, S) ==
    \/ i = 1 \/ log[i - 1].term = log[i].term
    \/ \E s \in S : \E j, k \in Intact(s) :
          /\ j <= k /\ j..k \subseteq Intact(s)
          /\ Position(log, i - 1) \in Positions(s, {j})
          /\ Position(log, i) \in Positions(s, {k})

CanRebuild(log, S) ==
    \A i \in 1..Len(log) :
        IsLinked(log, i, S) /\ \E s \in S : Position(log, i) \in Positions(s, Intact(s))

-----------------------------------------------------------------------------
(* The repair. Each operator gives a set with at most one new disk.        *)

Repaired(s, log, S) ==
    LET term == HighestTerm(S)
        vote == IF ~KnowsVote(s) THEN s ELSE IF disk[s].term = term THEN disk[s].vote ELSE Nil
    IN  [term |-> term, vote |-> vote, log |-> log, base |-> 0]

\* The server returns as it was, with the answers of the servers S.
Exactly(s, S) ==
    IF KnowsVote(s) /\ KnowsEnd(s) /\ CanRebuild(disk[s].log, S)
    THEN {Repaired(s, disk[s].log, S)} ELSE {}

\* The servers that provably have nothing beyond `log'.
Witnesses(log) == {u \in Server : KnowsEnd(u) /\ UpToDate(Last(log), Last(disk[u].log))}

FromAll(s) ==
    LET logs == {log \in {disk[u].log : u \in {u \in Server : KnowsEnd(u)}} : CanRebuild(log, Server)}
        best == {log \in logs : \A other \in logs : UpToDate(Last(log), Last(other))}
        termIsSafe == \/ \A u \in Server : KnowsEnd(u)
                      \/ MeetsEveryMajority({u \in Server : KnowsVote(u)})
    IN  {Repaired(s, log, Server)
         : log \in {log \in best : termIsSafe /\ MeetsEveryMajority(Witnesses(log))}}

Results(s, S) == IF Exactly(s, S) = {} /\ S = Server THEN FromAll(s) ELSE Exactly(s, S)

\* Each record of the repaired log may become a batch of its own. The vote is the last.
Batches(d) ==
    [i \in 1..(Len(d.log) + 1) |->
        IF i <= Len(d.log) THEN <<[kind |-> "Append", after |-> i - 1, entries |-> <<d.log[i]>>]>>
                           ELSE <<[kind |-> "Vote", term |-> d.term, vote |-> d.vote]>>]

\* A server answers once its records are durable. If all do, they also drop the messages
\* of the damaged server's earlier process.
Repair(s, S) ==
    /\ s \in Damaged \cap S /\ \A u \in S : unsynced[u] = <<>>
    /\ \E d \in Results(s, S) :
          disk' = [disk EXCEPT ![s] = d] /\ written' = [written EXCEPT ![s] = Batches(d)]
    /\ gaps' = [gaps EXCEPT ![s] = {}] /\ stale' = stale \ {s}
    /\ net' = IF S = Server THEN {m \in net : s \notin {m.from, m.to}} ELSE net
    /\ UNCHANGED <<node, unsynced, promised, decided, acked, answers, spent, granted, damages>>

Votes(messages) ==
    {[from |-> m.from, term |-> m.term, to |-> m.to]
     : m \in {m \in messages : m.kind = "Voted" /\ m.granted}}

DamagedNext ==
    \/ /\ MCNext /\ \A s \in Damaged : ~Up(s)'
       /\ written' = [s \in Server |->
                        IF Sync(s) THEN Append(written[s], Head(unsynced[s])) ELSE written[s]]
       /\ granted' = granted \cup Votes(net')
       /\ UNCHANGED <<gaps, stale, damages>>
    \/ \E s \in Server :
        \/ \E k \in 1..Len(written[s]), isStale \in BOOLEAN : Damage(s, k, isStale)
        \/ \E S \in SUBSET Server : Repair(s, S)

DamagedSpec == DamagedInit /\ [][DamagedNext]_damagevars

-----------------------------------------------------------------------------
(* Properties, beside those of Raft.tla.                                   *)

NoVoteTwice == \A v, w \in granted : v.from = w.from /\ v.term = w.term => v.to = w.to

\* Every entry has an intact copy, and so has its link to an entry of an earlier term.
HasCopies == stale = {} /\ \A s \in Server : CanRebuild(disk[s].log, Server)
Repairable == Cardinality(Damaged) = 1 \/ HasCopies => \A s \in Damaged : Results(s, Server) # {}

\* The situations of a repair that must be reached. They replace `Occasions' and `Happens'.
DamageOccasions == <<"two-can-be-repaired", "repair-with-one-absent", "loss-reported", "later-commit">>
DamageHappens(what) ==
    CASE what = "two-can-be-repaired" ->
            Cardinality(Damaged) = 2 /\ decided # <<>> /\ \A s \in Damaged : Results(s, Server) # {}
      [] what = "repair-with-one-absent" ->
            \E s \in Damaged : \E u \in Server \ {s} :
                Exactly(s, {s}) = {} /\ Exactly(s, Server \ {u}) # {}
      [] what = "loss-reported" -> \E s \in Damaged : Results(s, Server) = {}
      [] what = "later-commit" -> damages > 0 /\ Damaged = {} /\ NewlyDecided

-----------------------------------------------------------------------------
(* Bugs.                                                                   *)

Nothing == [term |-> 0, vote |-> Nil, log |-> <<>>, base |-> 0]
RECURSIVE UpToGap(_, _, _)
UpToGap(s, k, d) == IF k \in Intact(s) THEN UpToGap(s, k + 1, ApplyAll(d, written[s][k])) ELSE d

\* The server cuts its log at the first gap, and keeps its term and vote.
CutsTheLog(s, S) == {[disk[s] EXCEPT !.log = UpToGap(s, 1, Nothing).log]}

\* A server counts as if its damaged entries had never been there.
DeniesEntries(log) == {u \in Server : UpToDate(Last(log), Last(UpToGap(u, 1, Nothing).log))}

\* The server does not abstain in the term whose vote it has lost.
ForgetsTheVote(s, log, S) == [term |-> HighestTerm(S), vote |-> Nil, log |-> log, base |-> 0]
=============================================================================

----------------------------- MODULE MCRaftLost -----------------------------
(***************************************************************************)
(* A server loses its disk. All others readmit it, which ends their        *)
(* connections to its earlier incarnation. It then learns from each of     *)
(* them in turn, while the cluster keeps running, and restarts with the    *)
(* result (crates/protocols/raft/src/restore.rs). Only one server is lost  *)
(* at a time.                                                              *)
(***************************************************************************)
EXTENDS MCRaft

VARIABLES
    lost,       \* the server that has lost its disk, if any
    readmitted, \* the servers that have readmitted it
    learned,    \* the servers that it has learned from
    losses      \* ghost: disks lost so far

lostvars == <<mcvars, lost, readmitted, learned, losses>>

Nothing == [term |-> 0, vote |-> Nil, log |-> <<>>, base |-> 0]

LostInit == MCInit /\ lost = {} /\ readmitted = {} /\ learned = {} /\ losses = 0

LoseDisk(s) ==
    /\ losses = 0
    /\ losses' = 1 /\ lost' = {s} /\ readmitted' = {} /\ learned' = {}
    /\ node' = [node EXCEPT ![s] = Down]
    /\ disk' = [disk EXCEPT ![s] = Nothing]
    /\ unsynced' = [unsynced EXCEPT ![s] = <<>>]
    /\ promised' = [promised EXCEPT ![s] = <<>>]
    /\ UNCHANGED <<net, decided, acked, answers, spent>>

\* The server may have voted in the highest term of the others, but in no later one,
\* because a candidate persists its term first.
Restored(s, d, peer) ==
    LET newer == ~UpToDate(Last(d.log), Last(peer.log))
        follows == Contains(d.log, Position(peer.log, peer.base))
    IN  [term |-> Max(d.term, peer.term),
         vote |-> IF peer.term > d.term THEN s ELSE d.vote,
         log |-> IF newer THEN peer.log ELSE d.log,
         base |-> IF newer /\ ~follows THEN peer.base ELSE d.base]

\* A server readmits only after all its records are durable.
Readmit(s, t) ==
    /\ s \in lost /\ t \notin lost \cup readmitted /\ unsynced[t] = <<>>
    /\ readmitted' = readmitted \cup {t}
    /\ net' = {m \in net : <<m.from, m.to>> # <<s, t>>}
    /\ UNCHANGED <<node, disk, unsynced, promised, decided, acked, answers, spent, lost, learned, losses>>

\* AtOnce is the bug: learning begins before all have readmitted the server.
MayLearn(s, t) == lost \cup readmitted = Server
AtOnce(s, t) == t \in readmitted

\* A server that returns is connected anew.
Learn(s, t) ==
    /\ s \in lost /\ t \notin lost \cup learned /\ unsynced[t] = <<>>
    /\ MayLearn(s, t)
    /\ disk' = [disk EXCEPT ![s] = Restored(s, @, disk[t])]
    /\ IF learned \cup {s, t} = Server
       THEN /\ lost' = {} /\ readmitted' = {} /\ learned' = {}
            /\ net' = {m \in net : s \notin {m.from, m.to}}
       ELSE /\ lost' = lost /\ learned' = learned \cup {t}
            /\ UNCHANGED <<readmitted, net>>
    /\ UNCHANGED <<node, unsynced, promised, decided, acked, answers, spent, losses>>

LostNext ==
    \/ MCNext /\ (\A s \in lost : ~Up(s)') /\ UNCHANGED <<lost, readmitted, learned, losses>>
    \/ \E s \in Server : LoseDisk(s) \/ \E t \in Server : Readmit(s, t) \/ Learn(s, t)

LostSpec == LostInit /\ [][LostNext]_lostvars

LostCommittedIsDurable == lost # {} \/ CommittedIsDurable
LostReleasedIsBacked == \A m \in net : m.from \in lost \/ Backed(m, disk[m.from])

\* A bug: the server starts with an empty disk.
StartsFromNothing(s, d, peer) == Nothing
=============================================================================

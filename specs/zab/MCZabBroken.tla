---------------------------- MODULE MCZabBroken ----------------------------
(***************************************************************************)
(* ZAB with a mistake.  Each configuration MCZabBroken*.cfg replaces one   *)
(* operator by one of these, and TLC must refute it.                       *)
(***************************************************************************)
EXTENDS MCZab

\* Discovery does not compare histories.
AnyHistory(theirs, own) == TRUE

\* A server promises an epoch to every prospective leader.
NoRival(n, m) == FALSE

\* The leader never truncates.
NeverDiverges(log, last) == FALSE

\* A follower stores the new epoch before it has the history (ZOOKEEPER-4643).
EpochFirst(t, m) ==
    Report(IF ~IsSynchronized(t.n) /\ Last(t.n.log) = m.last THEN Write(Adopt(t), m.keep[2], <<>>) ELSE t, m.from)

\* A follower acknowledges before its disk has the history and the epoch (ZOOKEEPER-4646).
AcknowledgeEarly(t, leader) ==
    IF leader = t.self THEN Send(t, leader, "Ack", [matched |-> End(t.n.log)])
                       ELSE SendNow(t, leader, "Ack", [matched |-> End(t.n.log)])
=============================================================================

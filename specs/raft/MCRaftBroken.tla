---------------------------- MODULE MCRaftBroken ----------------------------
(***************************************************************************)
(* Raft with deliberate bugs, which the properties must detect. Each       *)
(* MCRaftBroken*.cfg replaces a correct operator by one of those below,    *)
(* and TLC must find a counterexample.                                     *)
(***************************************************************************)
EXTENDS MCRaft

(* Figure 8: commits any entry that a majority has, regardless of its      *)
(* term.                                                                   *)
CommitsOldTerms(t) == CommitTo(t, DurableOnMajority(t.n))

(* A vote leaves before it is durable: after a crash, the same server may  *)
(* vote again in the same term.                                            *)
VoteLeavesAtOnce(t, message) ==
    IF message.kind = "Voted" /\ message.to # t.self
    THEN [t EXCEPT !.now = @ \cup {message}]
    ELSE [t EXCEPT !.after = @ \cup {message}]

(* The leader's acknowledgement to itself does not wait, so it counts its  *)
(* own entries before they are durable.                                    *)
CountsItselfAtOnce(t, message) ==
    IF message.to = t.self
    THEN [t EXCEPT !.before = @ \cup {message}]
    ELSE [t EXCEPT !.after = @ \cup {message}]

(* A new leader answers reads before it knows what earlier ones committed. *)
ForgetsItsFirstEntry(n) == n.commit

(* The clocks of two servers differ more than a promise allows for.        *)
EndsEarly(s) == TRUE

(* A server acknowledges a snapshot that its disk does not have yet.       *)
AcknowledgesSnapshotAtOnce(t, message) ==
    IF \E i \in 1..Len(t.records) : t.records[i].kind = "SnapshotComplete"
    THEN [t EXCEPT !.now = @ \cup {message}]
    ELSE [t EXCEPT !.after = @ \cup {message}]

(* A snapshot covers the whole log, including uncommitted entries.         *)
ReachesAsFarAsTheLog(n) == Len(n.log)

(* Compares logs by length alone.                                          *)
LongerIsBetter(p, q) == p.index >= q.index
=============================================================================

---------------------------- MODULE MCPaxosBroken ----------------------------
(***************************************************************************)
(* Paxos with deliberate bugs, which the properties must detect. Each      *)
(* MCPaxosBroken*.cfg replaces a correct operator by one of those below,   *)
(* and TLC must find a counterexample.                                     *)
(***************************************************************************)
EXTENDS MCPaxos

(* A scenario: servers communicate only with the third one, all disks are  *)
(* synced first, and announcements of the decision are lost.               *)
ThroughTheThird(m) ==
    /\ AfterSync(m)
    /\ m.kind # "Decided"
    /\ m.kind \in {"Prepare", "Accept"} => m.to = 3

(* Accepting does not promise: an acceptor that a proposal reached first   *)
(* still accepts a lower one.                                              *)
DoesNotRaise(known, b) == known

(* Messages do not wait for the disk, so a crash can erase a promise that  *)
(* others have received.                                                   *)
SpeaksAtOnce(t, messages) == [t EXCEPT !.before = @ \cup messages]

(* Ballots are rounds, and every server counts its own.                    *)
RoundsOnly(b, c) == b[1] < c[1]

(* A proposer takes the first accepted value that is reported, not that of *)
(* the highest ballot.                                                     *)
FirstHeard(t, m) ==
    LET phase == t.n.attempt.phase
        now == [phase EXCEPT !.promised = @ \cup {m.from},
                             !.uncovered = IF @ = Nil THEN m.accepted ELSE @]
    IN  IF t.n.attempt = Nil THEN t
        ELSE IF phase.kind # "Preparing" THEN t
        ELSE IF phase.ballot # m.ballot THEN t
        ELSE IF IsQuorum(now.promised) THEN Conclude(t, m.ballot, now.uncovered)
        ELSE [t EXCEPT !.n.attempt.phase = now]

(* A read joins a phase 1 that began before it.                            *)
CoveredAtOnce(must) == [wish |-> "Answer", covered |-> TRUE, must |-> must]
=============================================================================

------------------------------ MODULE Barrier -------------------------------
(***************************************************************************)
(* A barrier with repeated rounds. A round opens once all parties have     *)
(* arrived, and breaks if one of them is lost or gives up. All parties of  *)
(* a round get the same outcome.                                           *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets

CONSTANTS
    Parties,   \* the clients that may arrive
    Wanted,    \* the number of parties that a round needs
    EntriesMax \* the maximum length of the log

VARIABLES
    index,   \* the index of the last log entry
    round,   \* the current round: the index of its first entry, or 0 if no party has arrived
    present, \* the parties that have arrived in it
    ended,   \* the outcomes so far: party, round, and open or broken
    passed   \* the last round whose outcome each party has received

vars == <<index, round, present, ended, passed>>

Init ==
    /\ index = 0
    /\ round = 0
    /\ present = {}
    /\ ended = {}
    /\ passed = [p \in Parties |-> 0]

Answered(all, of, answer) == ended \union {<<p, of, answer>> : p \in all}

Come(p) ==
    LET of == IF round = 0 THEN index + 1 ELSE round
        all == present \union {p}
    IN  /\ index < EntriesMax
        /\ p \notin present
        /\ \A answer \in ended : answer[1] = p => answer[2] <= passed[p]
        /\ index' = index + 1
        /\ IF Cardinality(all) >= Wanted
           THEN round' = 0 /\ present' = {} /\ ended' = Answered(all, of, "open")
           ELSE round' = of /\ present' = all /\ UNCHANGED ended
        /\ UNCHANGED passed

\* The parties that are notified when p breaks a round.
Rest(p) == present

\* A waiting party gives up, or its lease ends.
GiveUp(p) ==
    /\ index < EntriesMax
    /\ p \in present
    /\ index' = index + 1
    /\ ended' = Answered(Rest(p), round, "broken")
    /\ IF Rest(p) = present THEN round' = 0 /\ present' = {}
       ELSE present' = present \ Rest(p) /\ UNCHANGED round
    /\ UNCHANGED passed

Hear(p, of) ==
    /\ of > passed[p]
    /\ passed' = [passed EXCEPT ![p] = of]
    /\ UNCHANGED <<index, round, present, ended>>

Next ==
    \/ \E p \in Parties : Come(p) \/ GiveUp(p)
    \/ \E answer \in ended : Hear(answer[1], answer[2])

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------

SameAnswer == \A a, b \in ended : a[2] = b[2] => a[3] = b[3]

AllHaveCome == \A a \in ended :
    a[3] = "open" => Cardinality({b \in ended : b[2] = a[2]}) >= Wanted

=============================================================================

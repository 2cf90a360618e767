----------------------------- MODULE MCExternal -----------------------------
(***************************************************************************)
(* External.tla with one unsynced batch for each node, and with the two    *)
(* presumptions of Commit as deliberate bugs. Node a coordinates, and c is *)
(* the successor.                                                          *)
(***************************************************************************)
EXTENDS External, TLC

CONSTANTS a, b, c, Sought

mcvars == <<vars, own>>

Yes == TRUE
OneCoordinates == [t \in Txn |-> a]
BothTakePart == [t \in Txn |-> {a, b}]
OtherTakesPart == [t \in Txn |-> {b}]

Fits == \A s \in Node : Len(unsynced'[s]) <= 1
MCNext == ExternalNext /\ Fits
MCSpec == ExternalInit /\ [][MCNext]_mcvars

Change(step) == replaced /\ step /\ UNCHANGED own /\ Fits

(* A node aborts a prepared transaction of which it has no record.         *)
AbortsUnknown(s, t) == IsUnknown(s, t) /\ IsPrepared(s, t) /\ Vote(s, t, "Yes")
AbortingSpec ==
    ExternalInit /\ [][MCNext \/ Change(\E s \in Members, t \in Txn : AbortsUnknown(s, t))]_mcvars

(* The remaining participants have all voted yes, and commit.              *)
CommitsOrphan(s, t) ==
    /\ IsOrphaned(s, t) /\ \A p \in Participants[t] \ {Lost} : IsOrphaned(p, t)
    /\ Takes(s, OnDecided(Me(s), t, "Commit"))
CommittingSpec ==
    ExternalInit /\ [][MCNext \/ Change(\E s \in Members, t \in Txn : CommitsOrphan(s, t))]_mcvars

-----------------------------------------------------------------------------
(* Situations that must be reachable, so that the properties do not hold   *)
(* vacuously.                                                              *)

Learns(what) ==
    \E t \in Txn : /\ replaced /\ unresolved = {}
                   /\ resource[Successor][t].told = {} /\ what \in resource'[Successor][t].told

Happens(what) ==
    CASE what = "successor-commits" -> Learns("Commit")
      [] what = "successor-aborts" -> Learns("Abort")
      [] what = "resolved" -> \E pair \in unresolved : resource'[pair[1]][pair[2]].told # {}

Occasions == <<"successor-commits", "successor-aborts", "resolved">>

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

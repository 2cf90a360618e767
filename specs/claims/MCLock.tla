------------------------------- MODULE MCLock -------------------------------
(***************************************************************************)
(* The lock with bounds, and the situations that must be reachable.        *)
(***************************************************************************)
EXTENDS Lock, FiniteSets, TLC

CONSTANT Sought \* the situations that must be reached

(***************************************************************************)
(* Situations that must be reachable, so that the properties do not hold   *)
(* vacuously. TLC prints each when it first reaches it, and specs/check    *)
(* requires all those in `Sought'.                                         *)
(***************************************************************************)
Happens(what) ==
    CASE what = "two-believe" ->
            \E c, d \in Clients : c # d /\ believes[c] > 0 /\ believes[d] > 0
      [] what = "refused" -> \E change \in changes : change < highest /\ change \notin changes'
      [] what = "two-have-changed" -> highest > 0 /\ highest' > highest

Occasions == <<"two-believe", "refused", "two-have-changed">>

Wanted == {i \in 1..Len(Occasions) : Occasions[i] \in Sought}

ASSUME /\ Cardinality(Wanted) = Cardinality(Sought)
       /\ \A i \in Wanted : TLCSet(i, FALSE)

Sometimes ==
    \A i \in Wanted :
        IF TLCGet(i) THEN TRUE
        ELSE IF Happens(Occasions[i])
             THEN TLCSet(i, TRUE) /\ PrintT(<<"sometimes", Occasions[i]>>)
             ELSE TRUE

(* A bug: the resource accepts every change.                               *)
TakesAll(change) == TRUE
=============================================================================

----------------------------- MODULE MCBarrier ------------------------------
(***************************************************************************)
(* The barrier with bounds, and the situations that must be reachable.     *)
(***************************************************************************)
EXTENDS Barrier, Sequences, TLC

CONSTANT Sought \* the situations that must be reached

(***************************************************************************)
(* Situations that must be reachable, so that the properties do not hold   *)
(* vacuously. TLC prints each when it first reaches it, and specs/check    *)
(* requires all those in `Sought'.                                         *)
(***************************************************************************)
Happens(what) ==
    CASE what = "opens-again" -> Cardinality({a[2] : a \in {b \in ended : b[3] = "open"}}) > 1
      [] what = "breaks-for-others" ->
            \E a, b \in ended : a[1] # b[1] /\ a[2] = b[2] /\ a[3] = "broken"

Occasions == <<"opens-again", "breaks-for-others">>

Numbers == {i \in 1..Len(Occasions) : Occasions[i] \in Sought}

ASSUME /\ Cardinality(Numbers) = Cardinality(Sought)
       /\ \A i \in Numbers : TLCSet(i, FALSE)

Sometimes ==
    \A i \in Numbers :
        IF TLCGet(i) THEN TRUE
        ELSE IF Happens(Occasions[i])
             THEN TLCSet(i, TRUE) /\ PrintT(<<"sometimes", Occasions[i]>>)
             ELSE TRUE

(* A bug: only the party that gives up learns that the round is broken.    *)
(* The others keep waiting, and pass with later arrivals.                  *)
OnlyItself(p) == {p}
=============================================================================

------------------------------- MODULE MCSaga -------------------------------
(***************************************************************************)
(* Sagas with bounds, the situations that must be reachable, and           *)
(* deliberate bugs.                                                        *)
(***************************************************************************)
EXTENDS Saga, Sequences, TLC

CONSTANT Sought \* the situations that must be reached

(***************************************************************************)
(* Situations that must be reachable, so that the properties do not hold   *)
(* vacuously. TLC prints each when it first reaches it, and specs/check    *)
(* requires all those in `Sought'.                                         *)
(***************************************************************************)
Happens(what) ==
    CASE what = "done" -> Done
      [] what = "undone" -> Undone
      [] what = "late-step" -> Undone /\ \E s \in 1..Steps : <<"do", s>> \in asked

Occasions == <<"done", "undone", "late-step">>

Wanted == {i \in 1..Len(Occasions) : Occasions[i] \in Sought}

ASSUME /\ Cardinality(Wanted) = Cardinality(Sought)
       /\ \A i \in Wanted : TLCSet(i, FALSE)

Sometimes ==
    \A i \in Wanted :
        IF TLCGet(i) THEN TRUE
        ELSE IF Happens(Occasions[i])
             THEN TLCSet(i, TRUE) /\ PrintT(<<"sometimes", Occasions[i]>>)
             ELSE TRUE

(* A bug: a compensation that finds nothing to undo is not recorded.       *)
NoTrace == "open"

(* A bug: the refused step is assumed to have had no effect.               *)
TheOneBefore(s) == s - 1
=============================================================================

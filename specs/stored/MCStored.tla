------------------------------ MODULE MCStored ------------------------------
(***************************************************************************)
(* State machines on disk with bounds, the situations that must be         *)
(* reachable, and deliberate bugs.                                         *)
(***************************************************************************)
EXTENDS Stored, TLC

CONSTANT Sought \* the situations that must be reached

Symmetry == Permutations(Members)

(***************************************************************************)
(* TLC prints each situation when it first reaches it, and specs/check     *)
(* requires all those in `Sought'.                                         *)
(***************************************************************************)
Happens(what) ==
    \E m \in Members :
        CASE what = "skip" -> output'[m] = output[m] + 1 /\ store' = store /\ last' = last
          [] what = "image-ahead" -> last'[m] > last[m] /\ marker'[m] > marker[m] /\ store'[m].index > marker'[m]
          [] what = "restored-imports" -> m \in restored /\ store'[m].index > 0

Occasions == <<"skip", "image-ahead", "restored-imports">>

Wanted == {i \in 1..Len(Occasions) : Occasions[i] \in Sought}

ASSUME /\ Cardinality(Wanted) = Cardinality(Sought)
       /\ \A i \in Wanted : TLCSet(i, FALSE)

Sometimes ==
    \A i \in Wanted :
        IF TLCGet(i) THEN TRUE
        ELSE IF Happens(Occasions[i])
             THEN TLCSet(i, TRUE) /\ PrintT(<<"sometimes", Occasions[i]>>)
             ELSE TRUE

(* A bug: the log is cut before the store's sync.                          *)
HasApplied(m, i) == store[m].index >= i

(* A bug: a marker is admitted without an image.                           *)
AnyMarker(m, i) == TRUE

(* A bug: the last command is applied again after a restart.               *)
SkipsEarlier(m, i) == i < store[m].index

(* A bug: a member does not compare its store with its marker.             *)
Unchecked(m) == TRUE
=============================================================================

------------------------------ MODULE MCOutbox ------------------------------
(***************************************************************************)
(* The links and items of the configurations, and what must be reached.    *)
(* Each .cfg beside this file is one configuration.                        *)
(***************************************************************************)
EXTENDS Outbox, FiniteSets, TLC

CONSTANT Sought

OneReplica == {<<1, 2>>}
TwoReplicas == {<<1, 2>>, <<1, 3>>}
BothDirections == {<<1, 2>>, <<2, 1>>}

OneItem == <<1>>
TwoItems == <<1, 1>>
ThreeItems == <<1, 1, 2>>

(***************************************************************************)
(* What must be reachable, or the properties hold of nothing.  TLC prints  *)
(* what it sees for the first time; specs/check insists on all of `Sought'.*)
(***************************************************************************)
Happens(what) ==
    CASE what = "released" -> \A l \in Links : deleted[l[1]] = Len(Sizes)
      [] what = "full" -> Last(disk[1]) < Len(Sizes) /\ ~HasRoom(disk[1], Sizes[Last(disk[1]) + 1])
      [] what = "overlap" -> \E m \in net : m.after < disk[m.to].applied[m.from] /\ disk[m.to].applied[m.from] < m.last
                                            /\ m.kind = "Batch"
      [] what = "repeated" -> \E s, r \in Nodes : IsApplying(s, r) /\ node[r].applying[s][1] < stored[s][r]
      [] what = "ahead" -> \E r \in Nodes : disk[1].acked[r] > disk[1].released

Occasions == <<"released", "full", "overlap", "repeated", "ahead">>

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

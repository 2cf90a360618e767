------------------------------ MODULE MCGossip ------------------------------
(***************************************************************************)
(* The states that configurations must reach.  Each .cfg beside this file  *)
(* is one configuration.                                                   *)
(***************************************************************************)
EXTENDS Gossip, Sequences, TLC

CONSTANT Sought

(***************************************************************************)
(* TLC prints an occasion when it first sees it, and specs/check requires  *)
(* all of `Sought'.  Otherwise the properties could hold vacuously.        *)
(***************************************************************************)
Happens(what) ==
    CASE what = "siblings" -> \E n \in Nodes : \E v, w \in node[n].versions : v # w /\ v.key = w.key
      [] what = "purged" -> \A n \in Nodes : node[n].purged # Zero
      [] what = "staged" -> \E n, m \in Nodes : node[n].peer[m].incoming # Nil
      [] what = "whole" -> \E m \in net : /\ m.kind = "Part" /\ m.delta.base = Zero
                                          /\ Values(m.to) # {} /\ ~Covers(node[m.to].vector, m.delta.purged)
      [] what = "spread" -> Cardinality(writes) = MaxWrites /\ \A n \in Nodes, w \in writes : Has(node[n].vector, w.version.dot)

Occasions == <<"siblings", "purged", "staged", "whole", "spread">>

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

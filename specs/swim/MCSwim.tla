------------------------------- MODULE MCSwim -------------------------------
(***************************************************************************)
(* What must be reachable in SWIM.  Each .cfg beside this file is one      *)
(* configuration.  TLC prints what it sees for the first time, and         *)
(* specs/check insists on all of `Sought'.                                 *)
(***************************************************************************)
EXTENDS Swim, TLC

CONSTANT Sought

Happens(what) ==
    CASE what = "death" -> \E s \in Running, m \in Server : Belief(s, m)[2] = Dead
      [] what = "later-generation" -> \E s \in Running, m \in Server : Belief(s, m)[1] > 1
      [] what = "indirect-ack" -> \E m \in net : m.kind = "IndirectAck"
      [] what = "nack" -> \E m \in net : m.kind = "Nack"
      [] what = "confirmation" -> \E s \in Running, m \in Server : Cardinality(node[s].peers[m].accusers) > 1

Occasions == <<"death", "later-generation", "indirect-ack", "nack", "confirmation">>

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

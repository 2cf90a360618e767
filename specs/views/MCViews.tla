------------------------------ MODULE MCViews ------------------------------
(***************************************************************************)
(* Views with bounds, so that TLC can explore every state. Each .cfg file  *)
(* is one configuration.                                                   *)
(***************************************************************************)
EXTENDS Views, TLC, Sequences

CONSTANT Sought \* the situations that must be reached

\* One of three members is replaced.
Replaced == <<{1, 2, 3}, {1, 2, 4}>>
\* A member leaves and comes back with an empty disk.
Returns == <<{1, 2, 3}, {1, 2}, {1, 2, 3}>>
\* A member that has entered a view leaves, while another one has missed that view.
Misses == <<{1, 2, 3}, {1, 2, 3}, {2, 3}>>

(***************************************************************************)
(* Situations that must be reachable, so that the properties do not hold   *)
(* vacuously. TLC prints each when it first reaches it, and specs/check    *)
(* requires all those in `Sought'.                                         *)
(***************************************************************************)
Happens(what) ==
    CASE what = "held-before" -> \E one \in held : one[2] = 0
      [] what = "held-after" -> \E one \in held : one[2] = Last
      [] what = "all-entered" -> \A s \in Members(Last) : view[s] = Last
      [] what = "entered-behind-others" ->
            \E s \in Nodes : /\ view'[s] > view[s]
                             /\ view'[s] = next[s]
                             /\ \E t \in DOMAIN told[s] : told[s][t][1] = next[s]
                             /\ ~Stops(Stopped(s), Members(next[s] - 1))

      [] what = "entered-after-one-that-missed" ->
            \E s \in Nodes : /\ view'[s] > view[s]
                             /\ view'[s] = next[s]
                             /\ \A t \in DOMAIN told[s] : told[s][t][1] < next[s]
                             /\ ~Stops(Stopped(s), Members(next[s] - 1))

Occasions == <<"held-before", "held-after", "all-entered", "entered-behind-others", "entered-after-one-that-missed">>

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

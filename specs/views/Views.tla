------------------------------- MODULE Views -------------------------------
(***************************************************************************)
(* Membership changes, as implemented in crates/protocols/views, around    *)
(* the smallest protocol that has state to lose. A note is held once a     *)
(* majority of a view has it on disk. The next view begins when members of *)
(* the previous one have stopped. A node enters it with the notes of a set *)
(* of nodes that intersects every majority of the previous view.           *)
(*                                                                         *)
(* A record is durable as soon as it is written. The other specifications  *)
(* cover the gate, which holds messages until then.                        *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets

CONSTANTS Nodes, Notes, Views
          \* Views[n + 1] is the set of members of view n.

ASSUME \A n \in DOMAIN Views : Views[n] \subseteq Nodes /\ Views[n] # {}

VARIABLES view,    \* the latest view that a node has entered or left
          next,    \* the latest view that it knows of; it has stopped if that is a later one
          kept,    \* the notes on its disk
          told,    \* the reports that it has fetched for the next view: node -> that node's view and notes
          acked,   \* the acknowledgements: note, view and node
          held     \* the notes that a majority had, each with the number of the view

vars == <<view, next, kept, told, acked, held>>

Members(n) == Views[n + 1]
Last == Cardinality(DOMAIN Views) - 1
IsMember(s, n) == s \in Members(n)
Runs(s) == view[s] = next[s] /\ IsMember(s, view[s])
\* Every majority of `all' contains a node of `some'.
Stops(some, all) == 2 * Cardinality(all \ some) <= Cardinality(all)
Majority(some, all) == 2 * Cardinality(some \cap all) > Cardinality(all)

Nothing == [s \in {} |-> 0]

Init == /\ view = [s \in Nodes |-> 0]
        /\ next = [s \in Nodes |-> 0]
        /\ kept = [s \in Nodes |-> {}]
        /\ told = [s \in Nodes |-> Nothing]
        /\ acked = {}
        /\ held = {}

(* A member stores and acknowledges a note, either a new one or that of    *)
(* another member of its view.                                             *)
Keep(s, m) == /\ Runs(s)
              /\ <<m, view[s], s>> \notin acked
              /\ \/ \A t \in Nodes : m \notin kept[t]
                 \/ \E t \in Members(view[s]) : <<m, view[s], t>> \in acked
                 \/ m \in kept[s]
              /\ kept' = [kept EXCEPT ![s] = @ \cup {m}]
              /\ acked' = acked \cup {<<m, view[s], s>>}
              /\ UNCHANGED <<view, next, told, held>>

(* A majority of a view has acknowledged a note.                           *)
Hold(m, n) == /\ Majority({s \in Nodes : <<m, n, s>> \in acked}, Members(n))
              /\ <<m, n>> \notin held
              /\ held' = held \cup {<<m, n>>}
              /\ UNCHANGED <<view, next, kept, told, acked>>

(* A node learns of a view and stops, or leaves and discards its notes. A  *)
(* majority must have entered the previous view.                           *)
Entered(n) == Majority({s \in Nodes : view[s] >= n /\ IsMember(s, n)}, Members(n))
Hear(s, n) == /\ n > next[s]
              /\ Entered(n - 1)
              /\ next' = [next EXCEPT ![s] = n]
              /\ told' = [told EXCEPT ![s] = Nothing]
              /\ IF IsMember(s, n)
                 THEN UNCHANGED <<view, kept>>
                 ELSE /\ view' = [view EXCEPT ![s] = n]
                      /\ kept' = [kept EXCEPT ![s] = {}]
              /\ UNCHANGED <<acked, held>>

(* Whether t has stopped in its view, which it must do before it reports   *)
(* its notes to s.                                                         *)
HasStopped(t, s) == next[t] >= next[s]

\* Node s fetches the notes of t, which has stopped in the previous view or has entered
\* the next one. If t has missed the previous view, it reports that it will never enter it.
Fetch(s, t) == /\ s # t
               /\ next[s] > view[s]
               /\ t \in DOMAIN told[s] => told[s][t][1] + 1 < next[s] /\ view[t] + 1 >= next[s]
               /\ \/ view[t] = next[s] /\ IsMember(t, view[t])
                  \/ view[t] + 1 = next[s] /\ HasStopped(t, s) /\ IsMember(t, view[t])
                  \/ view[t] + 1 < next[s] /\ HasStopped(t, s)
               /\ told' = [told EXCEPT ![s] = [u \in DOMAIN @ \cup {t} |->
                              IF u = t THEN <<view[t], IF view[t] + 1 < next[s] THEN {} ELSE kept[t]>> ELSE @[u]]]
               /\ UNCHANGED <<view, next, kept, acked, held>>

(* A node has enough reports if every majority of the previous view        *)
(* contains a node that has stopped in that view or has missed it.         *)
Stopped(s) == {t \in DOMAIN told[s] : told[s][t][1] + 1 = next[s]}
              \cup (IF view[s] + 1 = next[s] /\ IsMember(s, view[s]) THEN {s} ELSE {})
Missed(s) == {t \in DOMAIN told[s] : told[s][t][1] + 1 < next[s]}
             \cup (IF view[s] + 1 < next[s] THEN {s} ELSE {})
IsKnown(s) == \/ \E t \in DOMAIN told[s] : told[s][t][1] = next[s]
              \/ /\ Stopped(s) # {}
                 /\ Stops(Stopped(s) \cup Missed(s), Members(next[s] - 1))

(* A node that missed a view in which it was not a member joins as a new   *)
(* one, and discards its notes.                                            *)
WasAway(s) == \E n \in view[s]..(next[s] - 1) : ~IsMember(s, n)

Enter(s) == /\ next[s] > view[s]
            /\ IsKnown(s)
            /\ view' = [view EXCEPT ![s] = next[s]]
            /\ kept' = [kept EXCEPT ![s] = (IF WasAway(s) THEN {} ELSE @) \cup UNION {told[s][t][2] : t \in DOMAIN told[s]}]
            /\ told' = [told EXCEPT ![s] = Nothing]
            /\ UNCHANGED <<next, acked, held>>

(* A crash loses only the fetched reports.                                 *)
Crash(s) == /\ told[s] # Nothing
            /\ told' = [told EXCEPT ![s] = Nothing]
            /\ UNCHANGED <<view, next, kept, acked, held>>

Next == \E s \in Nodes :
          \/ \E m \in Notes : Keep(s, m) \/ \E n \in 0..Last : Hold(m, n)
          \/ \E n \in 1..Last : Hear(s, n)
          \/ \E t \in Nodes : Fetch(s, t)
          \/ Enter(s)
          \/ Crash(s)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* Every node that runs in a later view has the notes that were held in an *)
(* earlier one.                                                            *)
HeldIsKnown == \A one \in held, s \in Nodes :
                 Runs(s) /\ view[s] > one[2] => one[1] \in kept[s]

(* Once a node runs in a later view, no majority still runs in an earlier  *)
(* one.                                                                    *)
OneViewDecides == \A n \in 0..Last :
                    (\E s \in Nodes : view[s] > n /\ IsMember(s, view[s]) /\ Runs(s))
                      => ~Majority({t \in Nodes : Runs(t) /\ view[t] = n}, Members(n))
=============================================================================

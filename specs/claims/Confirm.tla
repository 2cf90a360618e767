------------------------------- MODULE Confirm ------------------------------
(* One round of a barrier whose parties may be killed. It refines the last *)
(* Come of Barrier.tla: a full round opens after the waiting parties have  *)
(* confirmed that they are alive.                                          *)
EXTENDS Naturals, FiniteSets

CONSTANTS Parties, Wanted

VARIABLES present,     \* the parties that have arrived
          unconfirmed, \* those of them that must confirm
          killed,
          countedDead, \* whether a party was dead at the last arrival
          broken
vars == <<present, unconfirmed, killed, countedDead, broken>>

Init == present = {} /\ unconfirmed = {} /\ killed = {} /\ countedDead = FALSE /\ broken = FALSE

Full == Cardinality(present) = Wanted
Open == Full /\ unconfirmed = {} /\ ~broken

Attend(p) == /\ ~Full /\ ~broken /\ p \notin present
             /\ present' = present \union {p}
             /\ unconfirmed' = IF Full' THEN unconfirmed ELSE unconfirmed \union {p}
             /\ countedDead' = (Full' /\ killed # {})
             /\ UNCHANGED <<killed, broken>>

MayConfirm == Full

Confirm(p) == /\ MayConfirm /\ p \notin killed /\ unconfirmed' = unconfirmed \ {p}
              /\ UNCHANGED <<present, killed, countedDead, broken>>

Kill(p) == p \in present /\ killed' = killed \union {p} /\ UNCHANGED <<present, unconfirmed, countedDead, broken>>

\* A party gives up, or its lease ends.
Break == present # {} /\ ~Open /\ broken' = TRUE /\ UNCHANGED <<present, unconfirmed, killed, countedDead>>

Next == Break \/ \E p \in Parties : Attend(p) \/ Confirm(p) \/ Kill(p)
Spec == Init /\ [][Next]_vars

AllWereAlive == Open => ~countedDead

\* Mutant: a confirmation counts before the last arrival.
Early == TRUE
=============================================================================

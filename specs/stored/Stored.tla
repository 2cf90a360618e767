------------------------------- MODULE Stored -------------------------------
(***************************************************************************)
(* A state machine on disk, beside a replicated log that becomes durable   *)
(* independently.                                                          *)
(*                                                                         *)
(* Consensus is assumed: there is one sequence of entries, and each member *)
(* has acknowledged a prefix of it. The command of entry i appends i to a  *)
(* list. A marker replaces the beginning of a member's log, and has no     *)
(* data. An image is a copy of another member's store.                     *)
(***************************************************************************)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS Members,
          Entries  \* the number of entries

VARIABLES commit,   \* the last committed entry
          last,     \* the last entry that each member has acknowledged
          marker,   \* each member's log begins after this entry
          output,   \* the last entry that the protocol has given to each applier
          store,    \* the latest version of each store
          durable,  \* the version of its last sync
          restored  \* the members that have been restored, and have not taken part since

vars == <<commit, last, marker, output, store, durable, restored>>

Empty == [index |-> 0, list |-> <<>>]

IsQuorum(members) == 2 * Cardinality(members) > Cardinality(Members)

IsLogged(m, i) == marker[m] < i /\ i <= last[m]

(***************************************************************************)
(* The applier's rules.                                                    *)
(***************************************************************************)
Skips(m, i) == i <= store[m].index
MayCut(m, i) == durable[m].index >= i
Admits(m, i) == durable[m].index >= i
TakesPart(m) == store[m].index >= marker[m]
MayApply(m) == store[m].index >= marker[m]

Init ==
    /\ commit = 0
    /\ last = [m \in Members |-> 0]
    /\ marker = last
    /\ output = last
    /\ store = [m \in Members |-> Empty]
    /\ durable = store
    /\ restored = {}

\* The member acknowledges a new entry, or one from another member's log.
Acknowledge(m) ==
    /\ TakesPart(m)
    /\ last[m] < Entries
    /\ \/ \A other \in Members : last[other] <= last[m]
       \/ \E other \in Members : IsLogged(other, last[m] + 1)
    /\ last' = [last EXCEPT ![m] = @ + 1]
    /\ restored' = restored \ {m}
    /\ UNCHANGED <<commit, marker, output, store, durable>>

Commit ==
    /\ IsQuorum({m \in Members : TakesPart(m) /\ last[m] > commit})
    /\ commit' = commit + 1
    /\ UNCHANGED <<last, marker, output, store, durable, restored>>

\* The command and the index are written in one transaction.
Apply(m) ==
    LET i == output[m] + 1 IN
    /\ i <= commit /\ i <= last[m]
    /\ MayApply(m)
    /\ output' = [output EXCEPT ![m] = i]
    /\ store' = IF Skips(m, i) THEN store
                ELSE [store EXCEPT ![m] = [index |-> i, list |-> Append(@.list, i)]]
    /\ UNCHANGED <<commit, last, marker, durable, restored>>

Sync(m) ==
    /\ durable' = [durable EXCEPT ![m] = store[m]]
    /\ UNCHANGED <<commit, last, marker, output, store, restored>>

Cut(m) ==
    \E i \in (marker[m] + 1)..output[m] :
        /\ MayCut(m, i)
        /\ marker' = [marker EXCEPT ![m] = i]
        /\ UNCHANGED <<commit, last, output, store, durable, restored>>

\* The member's own marker, and those that a leader may have offered.
Needed(m) == {marker[m]} \cup {i \in {marker[other] : other \in Members} : i > last[m]}

\* The source's store need not be durable, but the import is.
Import(m, source) ==
    /\ \E i \in Needed(m) : store[m].index < i /\ i <= store[source].index
    /\ store' = [store EXCEPT ![m] = store[source]]
    /\ durable' = [durable EXCEPT ![m] = store[source]]
    /\ restored' = restored \ {m}
    /\ UNCHANGED <<commit, last, marker, output>>

Install(m, leader) ==
    LET i == marker[leader] IN
    /\ TakesPart(m) /\ TakesPart(leader)
    /\ i > last[m]
    /\ Admits(m, i)
    /\ last' = [last EXCEPT ![m] = i]
    /\ marker' = [marker EXCEPT ![m] = i]
    /\ output' = [output EXCEPT ![m] = i]
    /\ UNCHANGED <<commit, store, durable, restored>>

\* The protocol repeats its log from the marker. After a Sync, the store loses nothing.
Restart(m) ==
    /\ store' = [store EXCEPT ![m] = durable[m]]
    /\ output' = [output EXCEPT ![m] = marker[m]]
    /\ UNCHANGED <<commit, last, marker, durable, restored>>

\* The member loses both disks, and copies the longest log with its marker.
Restore(m, source) ==
    /\ restored = {}
    /\ source # m
    /\ \A other \in Members \ {m} : last[other] <= last[source]
    /\ last' = [last EXCEPT ![m] = last[source]]
    /\ marker' = [marker EXCEPT ![m] = marker[source]]
    /\ output' = [output EXCEPT ![m] = marker[source]]
    /\ store' = [store EXCEPT ![m] = Empty]
    /\ durable' = [durable EXCEPT ![m] = Empty]
    /\ restored' = IF marker[source] > 0 THEN {m} ELSE {}
    /\ UNCHANGED commit

Next ==
    \/ Commit
    \/ \E m \in Members :
          \/ Acknowledge(m) \/ Apply(m) \/ Sync(m) \/ Cut(m) \/ Restart(m)
          \/ \E other \in Members : Import(m, other) \/ Install(m, other) \/ Restore(m, other)

Spec == Init /\ [][Next]_vars

(***************************************************************************)
(* The properties.                                                         *)
(***************************************************************************)
StoreIsCommitted ==
    \A m \in Members :
        /\ store[m].index <= commit
        /\ store[m].list = [i \in 1..store[m].index |-> i]

StoreReachesMarker == \A m \in Members \ restored : durable[m].index >= marker[m]

\* A restored member counts while another member has the command, because it fetches an image before it takes part.
CommittedIsDurable ==
    \A i \in 1..commit :
        LET holders == {m \in Members : IsLogged(m, i) \/ durable[m].index >= i} IN
        holders # {} /\ IsQuorum(holders \cup restored)
=============================================================================

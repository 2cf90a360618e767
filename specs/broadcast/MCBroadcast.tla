----------------------------- MODULE MCBroadcast -----------------------------
(***************************************************************************)
(* Causal broadcast with bounds, so that TLC can explore every state. A    *)
(* bound is a guard of an action, never a state constraint. Each .cfg file *)
(* is one configuration.                                                   *)
(*                                                                         *)
(* Each kind of step has a name. TLC labels its graph with these names,    *)
(* and verification/refinement compares that graph with the Rust           *)
(* machine's.                                                              *)
(***************************************************************************)
EXTENDS Broadcast, TLC

CONSTANTS
    Senders,        \* members whose applications broadcast
    MaxBroadcasts,  \* messages that each of them broadcasts
    Replies,        \* whether all senders but the first broadcast only after a delivery
    Consumers,      \* members whose applications consume
    MaxRepairs,     \* repair timeouts of all members together
    MaxCrashes,     \* crashes of all together
    MaxUnsynced,    \* outstanding records of one member
    Lossy,          \* members to whom no Update with a message arrives: only repair helps them
    Sought          \* the situations that must be reached

VARIABLE spent      \* ghost: how much of each bound is used

mcvars == <<vars, spent>>

MCInit == Init /\ spent = [repairs |-> 0, crashes |-> 0]

Free == UNCHANGED spent
Spend(what) == spent' = [spent EXCEPT ![what] = @ + 1]
FewRecords == \A s \in Member : Len(unsynced'[s]) <= MaxUnsynced

Submits(s) ==
    /\ Free /\ s \in Senders /\ Len(asked[s]) < MaxBroadcasts
    /\ s = 1 \/ ~Replies \/ told[s] # {}
    /\ Submit(s) /\ FewRecords
Consuming(s) == Free /\ s \in Consumers /\ Consumes(s) /\ FewRecords
Flushes(s) == Free /\ Flush(s) /\ FewRecords
Repairs(s) == spent.repairs < MaxRepairs /\ Spend("repairs") /\ Repair(s) /\ FewRecords
Syncs(s) == Free /\ Sync(s) /\ FewRecords
Crashes(s) == spent.crashes < MaxCrashes /\ Spend("crashes") /\ Crash(s) /\ FewRecords
Recovers(s) == Free /\ Recover(s) /\ FewRecords

Arrives(kind) ==
    \E m \in net :
        /\ m.kind = kind
        /\ m.to \in Lossy => m.kind # "Update" \/ m.batches = <<>>
        /\ Receive(m)
ReceivesUpdate == Free /\ Arrives("Update") /\ FewRecords
ReceivesOffer  == Free /\ Arrives("Offer")  /\ FewRecords
ReceivesAsk    == Free /\ Arrives("Ask")    /\ FewRecords
ReceivesSupply == Free /\ Arrives("Supply") /\ FewRecords

MCNext ==
    \/ ReceivesUpdate \/ ReceivesOffer \/ ReceivesAsk \/ ReceivesSupply
    \/ \E s \in Member :
        \/ Submits(s) \/ Consuming(s) \/ Flushes(s) \/ Repairs(s)
        \/ Syncs(s) \/ Crashes(s) \/ Recovers(s)

MCSpec == MCInit /\ [][MCNext]_mcvars

-----------------------------------------------------------------------------
(* Situations that must be reachable, so that the properties do not hold   *)
(* vacuously.                                                              *)

Happens(what) ==
    CASE what = "all-told" ->
            \A s \in Member : Cardinality(told'[s]) = MaxBroadcasts * Cardinality(Senders)
      [] what = "waits-for-cause" ->
            \E s \in Member : node'[s].up /\ \E p \in Member : node'[s].ledger.pending[p] > 0
      [] what = "orders-differ" ->
            \E s, q \in Member : \E a, b \in told'[s] : \E c, d \in told'[q] :
                /\ What(a) = What(c) /\ What(b) = What(d)
                /\ a.position < b.position /\ c.position > d.position
      [] what = "collected" ->
            \E s, p \in Member : disk'[s].holds[p] > 0 /\ disk'[s].kept[p] = <<>>
      [] what = "crash-before-sync" ->
            \E s \in Member : Up(s) /\ ~node'[s].up /\ unsynced[s] # <<>>
      [] what = "relayed" ->
            \E m \in net' \ net : m.kind = "Supply"
                /\ \E i \in 1..Len(m.batches) :
                    m.batches[i].sender # m.from /\ ~node'[m.batches[i].sender].up
      [] what = "batched" ->
            \E m \in net' \ net : \E i \in 1..Len(m.batches) : Len(m.batches[i].payloads) > 1
      [] what = "window-full" ->
            \E s \in Member : node'[s].up /\ ~Accepts(node'[s], s)

Occasions == <<
    "all-told", "waits-for-cause", "orders-differ", "collected",
    "crash-before-sync", "relayed", "batched", "window-full" >>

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

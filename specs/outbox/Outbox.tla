------------------------------- MODULE Outbox -------------------------------
(***************************************************************************)
(* Asynchronous replication through a durable, bounded outbox.             *)
(*                                                                         *)
(* A source accepts an item once its own disk has it, and sends it to its  *)
(* replicas afterwards, until each has acknowledged it.  An action is one  *)
(* step of the machine in crates/protocols/outbox.                         *)
(***************************************************************************)
EXTENDS Naturals, Sequences

CONSTANTS
    Links,          \* the pairs <<source, replica>>; nodes are numbered from 1
    Sizes,          \* the sizes of the items that each source is offered
    CapacityBytes, CapacityItems, BatchBytes,
    MaxCrashes, MaxFailures, MaxUnsynced,
    Lossy           \* whether messages are lost and consumed; otherwise each can arrive for ever

VARIABLES
    node,           \* a node's memory
    disk,           \* a node's durable state
    unsynced,       \* a node's writes that are not durable, each with the promises that wait for it
    net,
    accepted,       \* the newest item that a source has reported as accepted
    deleted,        \* the position up to which a source has deleted the contents
    stored,         \* stored[s][r]: the items of s that have taken effect at r
    failures, crashes

vars == <<node, disk, unsynced, net, accepted, deleted, stored, failures, crashes>>

Max(S) == CHOOSE x \in S : \A y \in S : y <= x
Min(S) == CHOOSE x \in S : \A y \in S : x <= y

RECURSIVE Sum(_)
Sum(s) == IF s = <<>> THEN 0 ELSE Head(s) + Sum(Tail(s))

Nodes == 1..Max({l[1] : l \in Links} \cup {l[2] : l \in Links})
Replicas(s) == {r \in Nodes : <<s, r>> \in Links}
Zero == [n \in Nodes |-> 0]

(* The durable state: `sizes' has the items after `released'. *)
Empty == [released |-> 0, sizes |-> <<>>, acked |-> Zero, applied |-> Zero]
Last(state) == state.released + Len(state.sizes)
Between(state, after, last) == SubSeq(state.sizes, after - state.released + 1, last - state.released)

(* Messages, and outputs, which a node addresses to itself. *)
Message(kind, from, to, after, last) == [kind |-> kind, from |-> from, to |-> to, after |-> after, last |-> last]
Output(kind, n, position) == Message(kind, n, n, 0, position)

Started(state, waiting) == [up |-> TRUE, state |-> state, waiting |-> waiting, applying |-> [n \in Nodes |-> <<>>]]

Init ==
    /\ node = [n \in Nodes |-> Started(Empty, {})]
    /\ disk = [n \in Nodes |-> Empty]
    /\ unsynced = [n \in Nodes |-> <<>>]
    /\ net = {}
    /\ accepted = Zero /\ deleted = Zero
    /\ stored = [n \in Nodes |-> Zero]
    /\ failures = 0 /\ crashes = 0

-----------------------------------------------------------------------------
(* Persist before send.  `taken' are the messages that the step consumes.  *)

Leave(n, promises, taken) ==
    LET newest(kind, old) == Max({old} \cup {p.last : p \in {q \in promises : q.kind = kind}})
    IN /\ net' = (IF Lossy THEN net \ taken ELSE net) \cup {p \in promises : p.to # n}
       /\ accepted' = [accepted EXCEPT ![n] = newest("Accepted", @)]
       /\ deleted' = [deleted EXCEPT ![n] = newest("Released", @)]

(* A step that writes nothing.  Its promises wait for the earlier writes. *)
Promise(n, promises, taken) ==
    IF unsynced[n] = <<>>
    THEN Leave(n, promises, taken) /\ UNCHANGED unsynced
    ELSE /\ unsynced' = [unsynced EXCEPT ![n][Len(unsynced[n])].promised = @ \cup promises]
         /\ Leave(n, {}, taken)

Write(n, state, promises, taken) ==
    /\ Len(unsynced[n]) < MaxUnsynced
    /\ unsynced' = [unsynced EXCEPT ![n] = Append(@, [state |-> state, promised |-> promises])]
    /\ Leave(n, {}, taken)

Sync(n) ==
    /\ unsynced[n] # <<>>
    /\ disk' = [disk EXCEPT ![n] = Head(unsynced[n]).state]
    /\ unsynced' = [unsynced EXCEPT ![n] = Tail(@)]
    /\ Leave(n, Head(unsynced[n]).promised, {})
    /\ UNCHANGED <<node, stored, failures, crashes>>

-----------------------------------------------------------------------------
(* The source. *)

Lacking(n, state) == {r \in Replicas(n) : state.acked[r] < Last(state)}

(* As many items as fit, and at least one. *)
Batch(n, r, state) ==
    LET after == state.acked[r]
        fit == {p \in (after + 1)..Last(state) : Sum(Between(state, after, p)) <= BatchBytes}
    IN Message("Batch", n, r, after, Max(fit \cup {after + 1}))

Batches(n, replicas, state) == {Batch(n, r, state) : r \in replicas}

HasRoom(state, bytes) ==
    state.sizes = <<>> \/ (Sum(state.sizes) + bytes <= CapacityBytes /\ Len(state.sizes) < CapacityItems)

With(state, bytes) == [state EXCEPT !.sizes = Append(@, bytes)]

(* An item that finds no room is refused, which changes nothing. *)
Accept(n) ==
    /\ node[n].up /\ Replicas(n) # {} /\ Last(node[n].state) < Len(Sizes)
    /\ LET bytes == Sizes[Last(node[n].state) + 1]
           state == With(node[n].state, bytes)
           idle == Replicas(n) \ node[n].waiting
       IN /\ HasRoom(node[n].state, bytes)
          /\ node' = [node EXCEPT ![n].state = state, ![n].waiting = Replicas(n)]
          /\ Write(n, state, {Output("Accepted", n, Last(state))} \cup Batches(n, idle, state), {})
    /\ UNCHANGED <<disk, stored, failures, crashes>>

Retry(n, r) ==
    /\ node[n].up /\ r \in node[n].waiting
    /\ Promise(n, {Batch(n, r, node[n].state)}, {})
    /\ UNCHANGED <<node, disk, stored, failures, crashes>>

Everywhere(positions) == Min(positions)

Acknowledged(n, state, r, last) ==
    LET acked == [state.acked EXCEPT ![r] = last]
        released == Everywhere({acked[q] : q \in Replicas(n)})
    IN [state EXCEPT !.acked = [q \in Nodes |-> IF q \in Replicas(n) THEN Max({acked[q], released}) ELSE 0],
                     !.released = released,
                     !.sizes = Between(state, released, Last(state))]

OnAcknowledge(r, n) == \E m \in net :
    /\ m.kind = "Acknowledge" /\ m.from = r /\ m.to = n /\ node[n].up
    /\ IF m.last <= node[n].state.acked[r]
       THEN Promise(n, {}, {m}) /\ UNCHANGED node
       ELSE LET state == Acknowledged(n, node[n].state, r, m.last)
                freed == IF state.released > node[n].state.released
                         THEN {Output("Released", n, state.released)} ELSE {}
            IN /\ node' = [node EXCEPT ![n].state = state, ![n].waiting = Lacking(n, state)]
               /\ Write(n, state, freed \cup Batches(n, {r} \cap Lacking(n, state), state), {m})
    /\ UNCHANGED <<disk, stored, failures, crashes>>

-----------------------------------------------------------------------------
(* The replica. *)

NewAfter(after, applied) == Max({after, applied})

OnBatch(s, n) == \E m \in net :
    /\ m.kind = "Batch" /\ m.from = s /\ m.to = n /\ node[n].up
    /\ LET applied == node[n].state.applied[s]
       IN IF m.last <= applied
          THEN Promise(n, {Message("Acknowledge", n, s, 0, m.last)}, {m}) /\ UNCHANGED node
          ELSE /\ node' = [node EXCEPT ![n].applying[s] = IF @ = <<>> THEN <<NewAfter(m.after, applied), m.last>> ELSE @]
               /\ Promise(n, {}, {m})
    /\ UNCHANGED <<disk, stored, failures, crashes>>

IsApplying(s, n) == node[n].up /\ node[n].applying[s] # <<>>

Applied(s, n) ==
    /\ IsApplying(s, n)
    /\ LET last == node[n].applying[s][2]
           state == [node[n].state EXCEPT !.applied[s] = last]
       IN /\ stored' = [stored EXCEPT ![s][n] = Max({@, last})]
          /\ node' = [node EXCEPT ![n].state = state, ![n].applying[s] = <<>>]
          /\ Write(n, state, {Message("Acknowledge", n, s, 0, last)}, {})
    /\ UNCHANGED <<disk, failures, crashes>>

Failed(s, n) ==
    /\ IsApplying(s, n) /\ failures < MaxFailures
    /\ node' = [node EXCEPT ![n].applying[s] = <<>>]
    /\ failures' = failures + 1
    /\ UNCHANGED <<disk, unsynced, net, accepted, deleted, stored, crashes>>

-----------------------------------------------------------------------------
(* Faults. *)

Crash(n) ==
    /\ node[n].up /\ crashes < MaxCrashes
    /\ node' = [node EXCEPT ![n] = [up |-> FALSE]]
    /\ unsynced' = [unsynced EXCEPT ![n] = <<>>]
    /\ crashes' = crashes + 1
    /\ UNCHANGED <<disk, net, accepted, deleted, stored, failures>>

Resumed(n) == Lacking(n, disk[n])

Recover(n) ==
    /\ ~node[n].up
    /\ node' = [node EXCEPT ![n] = Started(disk[n], Resumed(n))]
    /\ Promise(n, Batches(n, Resumed(n), disk[n]), {})
    /\ UNCHANGED <<disk, stored, failures, crashes>>

Lose ==
    /\ Lossy /\ \E m \in net : net' = net \ {m}
    /\ UNCHANGED <<node, disk, unsynced, accepted, deleted, stored, failures, crashes>>

Next ==
    \/ \E n \in Nodes : Accept(n) \/ Sync(n) \/ Crash(n) \/ Recover(n)
    \/ \E s, r \in Nodes : Retry(s, r) \/ OnBatch(s, r) \/ Applied(s, r) \/ Failed(s, r) \/ OnAcknowledge(r, s)
    \/ Lose

Spec == Init /\ [][Next]_vars

(* A message that is sent for ever arrives at last.  No timing is assumed. *)
FairSpec ==
    /\ Spec
    /\ \A n \in Nodes : WF_vars(Accept(n)) /\ WF_vars(Sync(n)) /\ WF_vars(Recover(n))
    /\ \A l \in Links :
          /\ WF_vars(Retry(l[1], l[2])) /\ WF_vars(Applied(l[1], l[2]))
          /\ SF_vars(OnBatch(l[1], l[2])) /\ SF_vars(OnAcknowledge(l[2], l[1]))

-----------------------------------------------------------------------------
(* An accepted item has taken effect at a replica, or its source still has it and will send it. *)
AcceptedIsKept == \A l \in Links :
    LET s == l[1]  r == l[2]
    IN /\ accepted[s] <= Last(disk[s])
       /\ Max({deleted[s], disk[s].released, disk[s].acked[r]}) <= stored[s][r]

(* A batch leaves no gap, and has only items that are durable at their source. *)
InOrder == \A s, r \in Nodes : IsApplying(s, r) =>
    node[r].applying[s][1] <= stored[s][r] /\ node[r].applying[s][2] <= Last(disk[s])

(* Only a crash repeats items, and only those that no disk has recorded as applied. *)
AppliedOnce == \A s, r \in Nodes : IsApplying(s, r) =>
    node[r].applying[s][1] >= IF crashes = 0 THEN stored[s][r] ELSE Max({disk[r].applied[s], disk[s].acked[r]})

Bounded == \A n \in Nodes :
    Len(disk[n].sizes) <= 1 \/ (Len(disk[n].sizes) <= CapacityItems /\ Sum(disk[n].sizes) <= CapacityBytes)

(* Every item reaches every replica, and is then deleted. *)
Delivered == <>[](\A l \in Links : stored[l[1]][l[2]] = Len(Sizes) /\ deleted[l[1]] = Len(Sizes))
=============================================================================

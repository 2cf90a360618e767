--------------------------- MODULE MCOutboxBroken ---------------------------
(***************************************************************************)
(* Outboxes with a mistake.  Each configuration MCOutboxBroken*.cfg puts   *)
(* operators from below in the place of the right ones, and TLC must       *)
(* refute it.                                                              *)
(***************************************************************************)
EXTENDS MCOutbox

(* Every item is accepted. *)
AlwaysRoom(state, bytes) == TRUE

(* A full outbox drops its oldest item. *)
WithoutOldest(state, bytes) ==
    IF Len(state.sizes) < CapacityItems
    THEN [state EXCEPT !.sizes = Append(@, bytes)]
    ELSE [state EXCEPT !.sizes = Append(Tail(@), bytes), !.released = @ + 1,
                       !.acked = [r \in Nodes |-> Max({@[r], state.released + 1})]]

(* An item is released when one replica has it. *)
Anywhere(positions) == Max(positions)

(* A batch that has a new item is applied whole. *)
WholeBatch(after, applied) == after

(* A batch has only the newest item. *)
NewestOnly(n, r, state) == Message("Batch", n, r, Last(state) - 1, Last(state))

(* A restarted source sends nothing until the next item comes. *)
NoReplica(n) == {}
=============================================================================

--------------------------- MODULE MCGossipBroken ---------------------------
(***************************************************************************)
(* Gossip with a mistake.  Each configuration MCGossipBroken*.cfg replaces *)
(* one operator by one of those below, and TLC must refute it.             *)
(***************************************************************************)
EXTENDS MCGossip

(* A tombstone is purged when it is old enough, which can be at any moment. *)
ByAge(t, dot) == TRUE

(* A delta is applied although the receiver lacks a tombstone that the sender has purged. *)
DespitePurge(delta, vector) == Covers(vector, delta.base)
AlwaysDelta(r, theirs) == Meet(theirs, r.vector)

(* A pushed write is applied although an earlier one is missing. *)
DespiteGap(delta, vector) == TRUE

(* A merge takes the union of the versions, including those that this replica has replaced. *)
Always(r, v) == TRUE
=============================================================================

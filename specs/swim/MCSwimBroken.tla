---------------------------- MODULE MCSwimBroken ----------------------------
(***************************************************************************)
(* SWIM with a mistake.  Each configuration MCSwimBroken*.cfg puts one of  *)
(* the operators below in the place of the right one, and TLC must refute  *)
(* it.                                                                     *)
(***************************************************************************)
EXTENDS MCSwim

(* Any report that a member is alive revives it, whatever its generation. *)
UnlessAlive(belief, known) == Less(belief, known) /\ belief[2] # Alive

(* A refutation leaves before its generation is on the disk. *)
Never(s, n) == FALSE

(* Another member's verdict of death is adopted without a suspicion. *)
AsReported(belief) == belief

(* A member that is declared dead is not told so. *)
UnlessDead(t, to) == IF Status(t, to) = Dead THEN {} ELSE {to}

(* A probe has no indirect pings. *)
Nobody(t) == {}
=============================================================================

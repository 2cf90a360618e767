--------------------------- MODULE MCViewsBroken ---------------------------
(***************************************************************************)
(* Views with deliberate bugs, which the properties must detect. Each      *)
(* MCViewsBroken*.cfg replaces a correct operator by one of those below,   *)
(* and TLC must refute it.                                                 *)
(***************************************************************************)
EXTENDS MCViews

(* The notes of any one member of the previous view count as enough.       *)
OneIsEnough(s) == Stopped(s) # {}

(* A member reports its notes without stopping, so the notes that it       *)
(* stores afterwards are lost.                                             *)
TellsAndGoesOn(t, s) == TRUE
=============================================================================

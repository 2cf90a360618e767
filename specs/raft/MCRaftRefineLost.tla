--------------------------- MODULE MCRaftRefineLost ---------------------------
(***************************************************************************)
(* The same system as MCRaftLost, with a name for each kind of step, as in *)
(* MCRaftRefine.                                                           *)
(***************************************************************************)
EXTENDS MCRaftRefine, MCRaftLost

\* Replaces Fits, with which every other step ends.  Only Learn ends a loss.
FitsBesideTheLost ==
    /\ \A s \in Server : Len(unsynced'[s]) <= MaxUnsynced
    /\ \A s \in lost : ~Up(s)'
    /\ UNCHANGED <<lost, readmitted, learned, losses>>

LostRefineNext ==
    \/ RefineNext
    \/ \E s \in Server :
        \/ LoseDisk(s)
        \/ \E t \in Server : Readmit(s, t) \/ Learn(s, t)

LostRefineSpec == LostInit /\ [][LostRefineNext]_lostvars

\* Every step here is a step of MCRaftLost.
IsMCRaftLost == [][LostNext]_lostvars
===============================================================================

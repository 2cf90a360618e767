----------------------------- MODULE MCPaxosLive -----------------------------
(***************************************************************************)
(* Liveness of Paxos: the proposal of a single proposer is decided. Two    *)
(* proposers can preempt each other for ever, which needs unbounded        *)
(* rounds; verification/protocols/paxos/src/liveness.rs checks that case.  *)
(***************************************************************************)
EXTENDS MCPaxos

OnItsWay(kind, from, to) ==
    \E m \in net : m.kind = kind /\ m.from = from /\ m.to = to /\ Receive(m) /\ Free

Kinds == {"Prepare", "Promised", "Accept", "Accepted", "Refused", "Decided"}
ArrivalsOf(kinds) ==
    \A kind \in kinds, from, to \in Server : WF_mcvars(OnItsWay(kind, from, to))
DisksWork == \A s \in Server : WF_mcvars(Free /\ Sync(s))

LiveSpec == MCSpec /\ ArrivalsOf(Kinds) /\ DisksWork
WithoutDisks == MCSpec /\ ArrivalsOf(Kinds)
WithoutPromises == MCSpec /\ ArrivalsOf(Kinds \ {"Promised"}) /\ DisksWork

ProposalIsDecided ==
    \A s \in Proposers : spent.proposals > 0 ~> IsDecided(node[s].known)
=============================================================================

------------------------- MODULE MCMultiPaxosBroken -------------------------
(***************************************************************************)
(* Multi-Paxos with a mistake.  Each MCMultiPaxosBroken*.cfg replaces an   *)
(* operator by one of these, and TLC must refute the result.               *)
(***************************************************************************)
EXTENDS MCMultiPaxos

(* A leader takes any reported value, here that of the lowest ballot. *)
AnyValue(votes) == IF votes = {} THEN Noop ELSE (CHOOSE v \in votes : \A w \in votes : v.ballot <= w.ballot).value

(* Ballots have no owners. *)
SharedBallot(s, above) == above + 1

(* A promise is only in memory. *)
RaiseInMemory(t, b) == [t EXCEPT !.n.promised = Max({@, b})]

(* A waiting command gets the next slot, although phase 1 has found a vote there. *)
CommandsFirst(lead) == lead.proposed < lead.recovered /\ lead.queue = <<>>

(* A learner executes up to the leader's chosen prefix, whatever it lacks. *)
PastHoles(chosen, through, votes) == Min({chosen, Last(votes)})

(* A new leader answers reads before it has executed what phase 1 has found. *)
OwnPrefix(n) == n.chosen
=============================================================================

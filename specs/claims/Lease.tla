-------------------------------- MODULE Lease -------------------------------
(* One lease across changes of leader, with clocks of equal rate. A        *)
(* deposed leader's expiry can reach the log at any later time. A          *)
(* checkpoint records the time that is left, for the next leader.          *)
EXTENDS Naturals

CONSTANTS Ttl, TimeMax, TermMax

VARIABLES now,
          term,     \* of the current leader
          reign,    \* the last term whose Reign entry is in the log
          deadline, \* for each term, when its leader will propose the expiry
          proposed, \* the terms whose leader has done so
          alive,    \* whether the log has the lease
          trusted,  \* the client counts on the lease before this time
          left,     \* the time that the log leaves the lease: Ttl without a recorded deadline
          renewed   \* whether the lease was renewed since the last Reign entry
recorded == <<left, renewed>>
vars == <<now, term, reign, deadline, proposed, alive, trusted, recorded>>

Init == /\ now = 0 /\ term = 1 /\ reign = 1 /\ proposed = {} /\ alive = TRUE /\ trusted = Ttl
        /\ deadline = [t \in 1..TermMax |-> IF t = 1 THEN Ttl ELSE TimeMax + 1]
        /\ left = Ttl /\ renewed = FALSE

Tick == now < TimeMax /\ now' = now + 1 /\ UNCHANGED <<term, reign, deadline, proposed, alive, trusted, recorded>>
Elect == term < TermMax /\ term' = term + 1 /\ UNCHANGED <<now, reign, deadline, proposed, alive, trusted, recorded>>

Extend(time) == deadline' = [deadline EXCEPT ![term] = now + time]
Reign == /\ reign < term /\ reign' = term /\ Extend(left) /\ renewed' = FALSE
         /\ UNCHANGED <<now, term, proposed, alive, trusted, left>>

Checkpoint == /\ ~renewed /\ now <= deadline[reign] /\ left' = deadline[reign] - now
              /\ UNCHANGED <<now, term, reign, deadline, proposed, alive, trusted, renewed>>

MayConfirm == reign = term
LeftAfterRenewal == Ttl

\* The client counts from the time of sending.
KeepAlive == /\ alive /\ MayConfirm /\ term \notin proposed /\ now < trusted
             /\ Extend(Ttl) /\ \E sent \in 0..now : trusted' = sent + Ttl
             /\ left' = LeftAfterRenewal /\ renewed' = TRUE
             /\ UNCHANGED <<now, term, reign, proposed, alive>>

Propose(t) == /\ now >= deadline[t] /\ proposed' = proposed \union {t}
              /\ UNCHANGED <<now, term, reign, deadline, alive, trusted, recorded>>

Expire == reign \in proposed /\ alive' = FALSE /\ UNCHANGED <<now, term, reign, deadline, proposed, trusted, recorded>>

Next == Tick \/ Elect \/ Reign \/ Checkpoint \/ KeepAlive \/ Expire \/ \E t \in 1..term : Propose(t)
Spec == Init /\ [][Next]_vars

ClientStopsFirst == now < trusted => alive

\* Mutant: a new leader confirms keep-alives before its Reign entry is in the log.
Early == TRUE
\* Mutant: a renewal leaves the recorded deadline in the log.
Stale == left
=============================================================================

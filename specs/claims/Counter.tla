------------------------------ MODULE Counter -------------------------------
(***************************************************************************)
(* A counter on a key with compare-and-swap. Each client adds 1, Rounds    *)
(* times. A client may give up on a swap, which can still be applied later.*)
(* The value only grows here, so it also serves as the key's revision.     *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets

CONSTANTS Clients, Rounds

Additions == Clients \X (1..Rounds)
Results == {"done", "unknown"}

VARIABLES
    value,  \* the counter
    step,   \* of each addition: "idle", "read", "swap", "applied", "conflict" or a result
    seen,   \* the value that each addition has read
    swaps   \* requests in flight: <<addition, expected value>>

vars == <<value, step, seen, swaps>>

Init ==
    /\ value = 0
    /\ step = [a \in Additions |-> "idle"]
    /\ seen = [a \in Additions |-> 0]
    /\ swaps = {}

Move(a, from, to) == step[a] \in from /\ step' = [step EXCEPT ![a] = to]

Read(a) ==
    /\ \A earlier \in 1..(a[2] - 1) : step[<<a[1], earlier>>] \in Results
    /\ Move(a, {"idle", "read"}, "swap")
    /\ seen' = [seen EXCEPT ![a] = value]
    /\ swaps' = swaps \union {<<a, value>>}
    /\ UNCHANGED value

Matches(expected) == expected = value

Apply(a) == \E s \in swaps :
    /\ s[1] = a
    /\ swaps' = swaps \ {s}
    /\ value' = IF Matches(s[2]) THEN s[2] + 1 ELSE value
    /\ IF step[a] = "swap" /\ seen[a] = s[2]
       THEN Move(a, {"swap"}, IF Matches(s[2]) THEN "applied" ELSE "conflict")
       ELSE UNCHANGED step
    /\ UNCHANGED seen

AfterConflict == "read"
AfterTimeout == "unknown"

Hear(a) ==
    /\ Move(a, {"applied"}, "done") \/ Move(a, {"conflict"}, AfterConflict)
    /\ UNCHANGED <<value, seen, swaps>>

GiveUp(a) ==
    /\ Move(a, {"swap", "applied", "conflict"}, AfterTimeout)
    /\ UNCHANGED <<value, seen, swaps>>

Next == \E a \in Additions : Read(a) \/ Apply(a) \/ Hear(a) \/ GiveUp(a)

Spec == Init /\ [][Next]_vars /\ \A a \in Additions : WF_vars(Read(a) \/ Apply(a) \/ Hear(a))

-----------------------------------------------------------------------------

Done == {a \in Additions : step[a] = "done"}

NoneLost == value >= Cardinality(Done)

NoneTwice == value <= Cardinality({a \in Additions : step[a] # "idle"})

DistinctValues == \A a, b \in Done : a # b => seen[a] # seen[b]

AllEnd == <>(\A a \in Additions : step[a] \in Results)

\* Mistakes in place of Matches, AfterTimeout and AfterConflict.
Blind(expected) == TRUE
StartAgain == "read"
KeepWaiting == "conflict"

=============================================================================

-------------------------------- MODULE Saga --------------------------------
(***************************************************************************)
(* Steps are done one after the other. If one is refused it is undone, and *)
(* all before it, in reverse order. Requests are repeated, and may be late.*)
(***************************************************************************)
EXTENDS Naturals, FiniteSets

CONSTANTS
    Steps,   \* the number of steps, which are numbered from 1
    Refused  \* the steps that may be refused

VARIABLES
    doing,   \* the step that is asked for, or Steps + 1 once all are done; 0 while steps are undone
    undoing, \* the step that is to be undone, or 0
    asked,   \* requests in flight: <<"do", step>> and <<"undo", step>>
    part,    \* of each step: "open", "done" or "undone"
    effects  \* how often each has taken effect

vars == <<doing, undoing, asked, part, effects>>

Init ==
    /\ doing = 1
    /\ undoing = 0
    /\ asked = {}
    /\ part = [s \in 1..Steps |-> "open"]
    /\ effects = [s \in 1..Steps |-> 0]

\* The saga has ended after undoing all its steps.
Undone == doing = 0 /\ undoing = 0
Done == doing = Steps + 1

Ask ==
    /\ ~Undone /\ ~Done
    /\ asked' = asked \union {IF doing > 0 THEN <<"do", doing>> ELSE <<"undo", undoing>>}
    /\ UNCHANGED <<doing, undoing, part, effects>>

\* A request may stay in flight and arrive again. Its answer arrives at once or never.
Arrives(request) == \E stays \in {{}, {request}} : asked' = (asked \ {request}) \union stays

\* The first step to undo when step s was refused.
UndoneFrom(s) == s

\* A participant's state after a compensation that found nothing to undo.
AfterNothing == "undone"

Refuse(s) ==
    /\ <<"do", s>> \in asked
    /\ part[s] = "undone" \/ (part[s] = "open" /\ s \in Refused)
    /\ Arrives(<<"do", s>>)
    /\ IF doing = s THEN doing' = 0 /\ undoing' = UndoneFrom(s) ELSE UNCHANGED <<doing, undoing>>
    /\ UNCHANGED <<part, effects>>

Do(s) ==
    /\ <<"do", s>> \in asked
    /\ part[s] # "undone"
    /\ Arrives(<<"do", s>>)
    /\ part' = [part EXCEPT ![s] = "done"]
    /\ effects' = [effects EXCEPT ![s] = IF part[s] = "open" THEN @ + 1 ELSE @]
    /\ \/ UNCHANGED doing
       \/ doing = s /\ doing' = s + 1
    /\ UNCHANGED undoing

Undo(s) ==
    /\ <<"undo", s>> \in asked
    /\ Arrives(<<"undo", s>>)
    /\ part' = [part EXCEPT ![s] = IF @ = "open" THEN AfterNothing ELSE "undone"]
    /\ \/ UNCHANGED undoing
       \/ undoing = s /\ undoing' = s - 1
    /\ UNCHANGED <<doing, effects>>

Next == Ask \/ \E s \in 1..Steps : Refuse(s) \/ Do(s) \/ Undo(s)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------

AllOrNothing ==
    /\ Done => \A s \in 1..Steps : part[s] = "done"
    /\ Undone => \A s \in 1..Steps : part[s] # "done"

Once == \A s \in 1..Steps : effects[s] <= 1

=============================================================================

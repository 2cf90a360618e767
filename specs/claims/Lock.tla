-------------------------------- MODULE Lock --------------------------------
(***************************************************************************)
(* Clients take a lock in turn, and change a resource that it protects. A  *)
(* lease may end at any moment without its client knowing, as happens to a *)
(* paused client. The resource refuses a token that is lower than one that *)
(* it has seen.                                                            *)
(***************************************************************************)
EXTENDS Naturals, Sequences

CONSTANTS
    Clients,
    EntriesMax \* the maximum length of the log

VARIABLES
    index,    \* the index of the last log entry
    queue,    \* the clients that have requested the lock; the first one holds it
    token,    \* of each client that holds it: the index of the entry that granted it; 0 for others
    answers,  \* grants in flight: the holder and its token
    believes, \* the token with which each client believes to hold it, or 0
    changes,  \* the tokens of changes in flight to the resource
    highest,  \* the highest token that the resource has seen
    outdated  \* whether a change of an earlier holder was taken after one of a later holder

vars == <<index, queue, token, answers, believes, changes, highest, outdated>>

Init ==
    /\ index = 0
    /\ queue = <<>>
    /\ token = [c \in Clients |-> 0]
    /\ answers = {}
    /\ believes = [c \in Clients |-> 0]
    /\ changes = {}
    /\ highest = 0
    /\ outdated = FALSE

Waits(c) == \E i \in 1..Len(queue) : queue[i] = c

\* A log entry sets the queue to `rest', whose first client then holds the lock.
Entry(rest) ==
    /\ index < EntriesMax
    /\ index' = index + 1
    /\ queue' = rest
    /\ token' = [c \in Clients |->
        IF rest = <<>> \/ c # Head(rest) THEN 0
        ELSE IF token[c] > 0 THEN token[c] ELSE index']
    /\ answers' = IF rest = <<>> THEN answers
                  ELSE answers \union {<<Head(rest), token'[Head(rest)]>>}

Ask(c) ==
    /\ ~Waits(c)
    /\ believes[c] = 0
    /\ Entry(Append(queue, c))
    /\ UNCHANGED <<believes, changes, highest, outdated>>

\* The client releases the lock, or its lease ends. Both have the same effect on the
\* log.
Leave(c) ==
    /\ Waits(c)
    /\ Entry(SelectSeq(queue, LAMBDA other : other # c))
    /\ UNCHANGED <<believes, changes, highest, outdated>>

Hear(c, granted) ==
    /\ <<c, granted>> \in answers
    /\ answers' = answers \ {<<c, granted>>}
    /\ believes' = [believes EXCEPT ![c] = granted]
    /\ UNCHANGED <<index, queue, token, changes, highest, outdated>>

Change(c) ==
    /\ believes[c] > 0
    /\ changes' = changes \union {believes[c]}
    /\ UNCHANGED <<index, queue, token, answers, believes, highest, outdated>>

Forget(c) ==
    /\ believes[c] > 0
    /\ believes' = [believes EXCEPT ![c] = 0]
    /\ UNCHANGED <<index, queue, token, answers, changes, highest, outdated>>

\* The resource checks the fencing token.
Admits(change) == change >= highest

Take(change) ==
    /\ change \in changes
    /\ changes' = changes \ {change}
    /\ IF Admits(change)
       THEN /\ outdated' = (outdated \/ change < highest)
            /\ highest' = IF change > highest THEN change ELSE highest
       ELSE UNCHANGED <<outdated, highest>>
    /\ UNCHANGED <<index, queue, token, answers, believes>>

Next ==
    \/ \E c \in Clients : Ask(c) \/ Leave(c) \/ Change(c) \/ Forget(c)
    \/ \E answer \in answers : Hear(answer[1], answer[2])
    \/ \E change \in changes : Take(change)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------

\* The resource accepts changes in the order of their lock holders.
InOrder == ~outdated

OneHolds == \A c, d \in Clients : token[c] > 0 /\ token[d] > 0 => c = d

\* The lock is granted in the order of the requests.
FirstHolds == queue # <<>> => token[Head(queue)] > 0

=============================================================================

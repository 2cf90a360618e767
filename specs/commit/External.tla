------------------------------ MODULE External ------------------------------
(***************************************************************************)
(* Blocking two-phase commit with a resource that outlives its member, as  *)
(* implemented in crates/protocols/commit/src/external.rs.                 *)
(*                                                                         *)
(* At any moment the node Lost leaves for good, and Successor takes over   *)
(* its resource. A change of members is a crash of all nodes that also     *)
(* empties the network. From then on, no node presumes a decision: it      *)
(* learns one from another node, or reports the transaction to an operator.*)
(***************************************************************************)
EXTENDS Commit

CONSTANTS Lost, Successor

ASSUME /\ {Lost, Successor} \subseteq Node /\ Lost # Successor /\ ~NonBlocking
       /\ \A t \in Txn : Successor \notin Participants[t] \cup {Coordinator[t]}

VARIABLES
    replaced,   \* whether Successor has replaced Lost
    inherited,  \* the pairs <<node, transaction>> that a resource has prepared without a record at its node
    unresolved  \* the pairs that were reported to the operator

own == <<replaced, inherited, unresolved>>

Members == Node \ {Lost}

ExternalInit == Init /\ replaced = FALSE /\ inherited = {} /\ unresolved = {}

\* A participant that has left counts as one that has acknowledged.
Replace ==
    /\ ~replaced /\ replaced' = TRUE
    /\ node' = [s \in Node |-> Down]
    /\ unsynced' = [s \in Node |-> <<>>]
    /\ promised' = [s \in Node |-> <<>>]
    /\ net' = {[kind |-> "Acknowledged", txn |-> t, from |-> Lost, to |-> Coordinator[t], says |-> "Nothing"] :
                  t \in {o \in Txn : Lost \in Participants[o]}}
    /\ resource' = [resource EXCEPT ![Successor] = resource[Lost]]
    /\ UNCHANGED <<disk, caller, agreed, inherited, unresolved>>

Before ==
    \/ \E t \in Txn : Begin(t)
    \/ \E m \in net : Receive(m)
    \/ \E s \in Node : Sync(s)
    \/ \E s \in Node, t \in Txn :
        Vote(s, t, "Yes") \/ Vote(s, t, "No") \/ Done(s, t) \/ LosePatience(s, t)

-----------------------------------------------------------------------------
(* After the replacement.                                                  *)

Me(s) == Turn(s, node[s])

IsPrepared(s, t) == resource[s][t].voted = "Yes" /\ ~resource[s][t].done
IsUnknown(s, t) == Up(s) /\ node[s].joined[t] = "None"
IsOrphaned(s, t) == Up(s) /\ node[s].joined[t] = "Uncertain" /\ Coordinator[t] = Lost

\* The resource names a transaction of which its node has no record. The node asks all members.
Inherit(s, t) ==
    /\ IsUnknown(s, t) /\ IsPrepared(s, t)
    /\ Takes(s, Promise(Refuse(Me(s), t),
                        {Message(Me(s), "Inquire", t, p) : p \in {o \in Members : o # s \/ o = Coordinator[t]}}))
    /\ inherited' = inherited \cup {<<s, t>>}
    /\ UNCHANGED <<replaced, unresolved>>

\* The coordinator is silent about a transaction that it may have forgotten.
OnOutcomeQuery(u, m) ==
    LET t == m.txn
        answer(what) == Promise(u, {Saying(u, "Decided", t, m.from, what)})
    IN  IF u.n.open[t].stage = "Committed" \/ t \in u.n.ended THEN answer("Commit")
        ELSE IF u.n.open[t].stage = "None" /\ t > u.n.forgotten THEN answer("Abort")
        ELSE u

\* A participant also answers "Abort" for a commit that it has forgotten.
IsReliable(m) == m.kind = "Decided" \/ (m.kind = "Answered" /\ m.says = "Commit")

HandleAfter(u, m) ==
    IF m.kind = "Inquire" /\ m.to = Coordinator[m.txn] THEN OnOutcomeQuery(u, m)
    ELSE IF <<m.to, m.txn>> \in inherited /\ IsReliable(m) THEN Instruct(u, m.txn, m.says)
    ELSE Handle(u, m)

Report(s, t) ==
    /\ <<s, t>> \in inherited \/ IsOrphaned(s, t)
    /\ resource[s][t].told = {} /\ Coordinator[t] = Lost
    /\ unresolved' = unresolved \cup {<<s, t>>}
    /\ UNCHANGED <<vars, replaced, inherited>>

\* The operator commits only if the caller or a resource has received a commit.
Resolve(s, t) ==
    LET what == IF "Commit" \in Told(t) THEN "Commit" ELSE "Abort"
    IN  /\ <<s, t>> \in unresolved /\ resource[s][t].told = {}
        /\ Takes(s, IF IsOrphaned(s, t) THEN OnDecided(Me(s), t, what) ELSE Instruct(Me(s), t, what))

After ==
    \/ \E s \in Members, t \in Txn : Inherit(s, t) \/ Report(s, t)
    \/ /\ UNCHANGED own
       /\ \/ \E m \in net : Up(m.to) /\ Takes(m.to, HandleAfter(Me(m.to), m))
          \/ \E s \in Members : Recover(s) \/ Sync(s)
          \/ \E s \in Members, t \in Txn : Done(s, t) \/ Wait(s, t) \/ Resolve(s, t)

ExternalNext == IF replaced THEN After ELSE Replace \/ (Before /\ UNCHANGED own)
=============================================================================

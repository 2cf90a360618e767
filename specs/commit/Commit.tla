------------------------------- MODULE Commit -------------------------------
(***************************************************************************)
(* Two-phase commit, as implemented by the machine in                      *)
(* crates/protocols/commit: presumed abort, recovery by inquiry,           *)
(* cooperative termination, and forgetting ended transactions. It has the  *)
(* machine's step size, like specs/raft/Raft.tla:                          *)
(*                                                                         *)
(*   - One event (a message, a timer, or a command of a caller or a        *)
(*     resource) is one step. It submits a batch of records to the disk,   *)
(*     and Sync later makes the batch durable, atomically.                 *)
(*   - A step's messages and outputs are promises: they are released once  *)
(*     all earlier batches are durable. Those that claim nothing about the *)
(*     disk are released at once (SendNow).                                *)
(*   - A crash loses memory, unsynced batches and unreleased promises.     *)
(*                                                                         *)
(* The network is the set of all messages ever sent, and receiving removes *)
(* nothing. Loss, delay, reordering and duplication therefore need no      *)
(* actions. A node's messages to itself also use the network.              *)
(*                                                                         *)
(* Every node has a resource, and every transaction a caller. The outcomes *)
(* that they have received survive crashes, and are the subject of AC1 to  *)
(* AC5 (Bernstein, Hadzilacos and Goodman, 1987, section 7.3).             *)
(*                                                                         *)
(* In the non-blocking mode, consensus is abstracted as a write-once value *)
(* (`agreed'). specs/paxos shows that Paxos provides one.                  *)
(***************************************************************************)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Node,
    Count,          \* transactions are numbered 1..Count; a coordinator begins its own in this order
    Coordinator,    \* the coordinator of each transaction
    Participants,   \* the participants of each transaction
    NonBlocking,    \* whether consensus decides
    Remembered      \* the number of ended transactions that a coordinator remembers

Txn == 1..Count

ASSUME /\ Coordinator \in [Txn -> Node]
       /\ \A t \in Txn : Participants[t] \subseteq Node /\ Participants[t] # {}
       /\ NonBlocking \in BOOLEAN /\ Remembered \in Nat

VARIABLES
    node,       \* volatile: the machine of each node, or Down
    disk,       \* durable: the content of each disk
    unsynced,   \* per node, the batches of records that are not durable yet
    promised,   \* per node, the messages that wait for batches to be durable
    net,        \* every message sent
    resource,   \* per node and transaction, the resource's vote and instructions
    caller,     \* per transaction, whether it was requested, and the outcomes reported
    agreed      \* per transaction, the decision of consensus

vars == <<node, disk, unsynced, promised, net, resource, caller, agreed>>

-----------------------------------------------------------------------------
(* The machine of one node.                                                *)

NotOpen == [stage |-> "None", missing |-> {}]
Voting(t) == [stage |-> "Voting", missing |-> Participants[t]]
Committed(t) == [stage |-> "Committed", missing |-> Participants[t]]
Proposed == [stage |-> "Proposed", missing |-> {}]

Down == [phase |-> "Down"]
Up(s) == node[s] # Down

EmptyDisk ==
    [epoch |-> 0,               \* of the last incarnation that began a transaction
     committed |-> {},          \* as a coordinator: committed, or proposed to consensus
     ended |-> {},              \* committed, and every participant has acknowledged it
     forgotten |-> 0,           \* the latest committed transaction that was forgotten
     votes |-> [t \in Txn |-> "None"],      \* as a participant
     latest |-> [c \in Node |-> 0]]         \* per coordinator: no new yes vote up to this transaction

Start(d) ==
    [epoch |-> d.epoch,
     last |-> 0,                \* the last transaction that this incarnation began
     prompt |-> FALSE,          \* whether prepare requests are sent without waiting for the disk
     open |-> [t \in Txn |-> IF t \notin d.committed THEN NotOpen
                             ELSE IF NonBlocking THEN Proposed ELSE Committed(t)],
     ended |-> d.ended, forgotten |-> d.forgotten,
     joined |-> d.votes,        \* or "Preparing", or "Done" once the resource has committed
     aborting |-> 0,            \* the latest abort, until a barrier follows it or the resource is done
     barrier |-> 0,             \* the abort whose barrier was promised last, until that is released
     held |-> [t \in Txn |-> 0],    \* for each held prepare request, the barrier that it waits for
     latest |-> d.latest]

(***************************************************************************)
(* A turn accumulates the handling of one event, as in Raft.tla.           *)
(***************************************************************************)
Turn(s, n) == [self |-> s, n |-> n, records |-> <<>>, before |-> {}, after |-> {}, now |-> {}]

Persist(u, record) == [u EXCEPT !.records = Append(@, record)]

Promise(u, messages) ==
    IF u.records = <<>> THEN [u EXCEPT !.before = @ \cup messages]
                        ELSE [u EXCEPT !.after = @ \cup messages]

\* Messages that claim nothing about unsynced records are sent at once.
SendNow(u, messages) == [u EXCEPT !.now = @ \cup messages]

\* Messages to a node, and outputs to the resource, the caller and consensus.
Message(u, kind, t, to) == [kind |-> kind, txn |-> t, from |-> u.self, to |-> to, says |-> "Nothing"]
Saying(u, kind, t, to, says) == [Message(u, kind, t, to) EXCEPT !.says = says]
Tell(kind, t) == [kind |-> kind, txn |-> t]

Raise(latest, t) ==
    [latest EXCEPT ![Coordinator[t]] = IF @ < t THEN t ELSE @]

Smallest(S) == CHOOSE t \in S : \A o \in S : t <= o

-----------------------------------------------------------------------------
(* The coordinator: crates/protocols/commit/src/coordinator.rs                       *)

OnBegin(u, t) ==
    LET fresh == IF u.n.last > 0 THEN u
                 ELSE Persist([u EXCEPT !.n.epoch = @ + 1],
                              [kind |-> "Epoch", epoch |-> u.n.epoch + 1])
        voting == [fresh EXCEPT !.n.last = t, !.n.open[t] = Voting(t)]
        questions == {Message(u, "Prepare", t, p) : p \in Participants[t]}
    IN  IF u.n.prompt THEN SendNow(voting, questions) ELSE Promise(voting, questions)

\* Presumed abort: an abort needs no record.
AbortIt(u, t, but) ==
    Promise([u EXCEPT !.n.open[t] = NotOpen],
            {Saying(u, "Decided", t, p, "Abort") : p \in Participants[t] \ but}
                \cup {Tell("FinishedAbort", t)})

\* Promises are released in order. So once all participants have voted yes on the latest
\* prepare request, the epoch is durable, and no earlier request is waiting that a later
\* one could overtake.
CommitIt(u, t) ==
    LET written == Persist([u EXCEPT !.n.prompt = @ \/ t = u.n.last], [kind |-> "Committed", txn |-> t])
    IN  IF NonBlocking
        THEN Promise([written EXCEPT !.n.open[t] = Proposed], {Tell("ProposeCommit", t)})
        ELSE Promise([written EXCEPT !.n.open[t] = Committed(t)],
                     {Saying(u, "Decided", t, p, "Commit") : p \in Participants[t]}
                         \cup {Tell("FinishedCommit", t)})

OnVoted(u, m) ==
    LET t == m.txn
        open == u.n.open[t]
        rest == open.missing \ {m.from}
    IN  IF open.stage = "None"
        THEN IF m.says = "Yes" /\ t \notin u.n.ended
             THEN Promise(u, {Saying(u, "Decided", t, m.from, "Abort")})
             ELSE u
        ELSE IF open.stage = "Voting"
        THEN IF m.says = "No" THEN AbortIt(u, t, {m.from})
             ELSE IF rest = {} THEN CommitIt([u EXCEPT !.n.open[t].missing = {}], t)
             ELSE [u EXCEPT !.n.open[t].missing = rest]
        ELSE IF open.stage = "Committed"
        THEN Promise(u, {Saying(u, "Decided", t, m.from, "Commit")})
        ELSE u

OnAcknowledged(u, m) ==
    LET t == m.txn
        open == u.n.open[t]
        rest == open.missing \ {m.from}
        ended == u.n.ended \cup {t}
        over == IF Cardinality(ended) > Remembered THEN Smallest(ended) ELSE 0
        ending == [u EXCEPT !.n.open[t] = NotOpen, !.n.ended = ended \ {over},
                            !.n.forgotten = IF over > @ THEN over ELSE @]
    IN  IF open.stage = "None" THEN Promise(u, {Message(u, "Forget", t, m.from)})
        ELSE IF open.stage # "Committed" THEN u
        ELSE IF rest # {} THEN [u EXCEPT !.n.open[t].missing = rest]
        ELSE Promise(Persist(ending, [kind |-> "Ended", txn |-> t, forgets |-> over]),
                     {Message(u, "Forget", t, p) : p \in Participants[t]})

OnImpatience(u, t) ==
    IF u.n.open[t].stage = "Voting" THEN AbortIt(u, t, {})
                                    ELSE Promise(u, {Tell("ProposeCommit", t)})

\* Consensus has decided.
OnAgreed(u, t, what) ==
    IF u.n.open[t].stage # "Proposed" THEN u
    ELSE IF what = "Commit"
    THEN Promise([u EXCEPT !.n.open[t] = Committed(t)], {Tell("FinishedCommit", t)})
    ELSE AbortIt(Persist(u, [kind |-> "Abandoned", txn |-> t]), t, {})

-----------------------------------------------------------------------------
(* The participant: crates/protocols/commit/src/participant.rs                       *)

Instruction(t, what) == Tell(IF what = "Commit" THEN "Commit" ELSE "Abort", t)

\* External.tla presumes no commit, so its configurations override this with TRUE.
AbortsAtOnce == FALSE

\* A commit is durable elsewhere, so the resource gets it at once. An abort waits for its
\* record, because uncertain participants commit if their coordinator is removed.
Instruct(u, t, what) ==
    IF what = "Commit" \/ AbortsAtOnce THEN SendNow(u, {Instruction(t, what)})
                                       ELSE Promise(u, {Instruction(t, what)})

\* A prepare request must not overtake an abort, which may release the locks that it needs.
\* So it is held until a barrier, which is promised after the abort, has been released.
HoldBehind(u, t) == IF AbortsAtOnce THEN u ELSE [u EXCEPT !.n.aborting = t]

PassOrHold(u, t) ==
    LET v == IF u.n.aborting = 0 THEN u
             ELSE Promise([u EXCEPT !.n.aborting = 0, !.n.barrier = u.n.aborting],
                          {Tell("Barrier", u.n.aborting)})
    IN  IF v.n.barrier = 0 THEN SendNow(v, {Tell("Prepare", t)})
                           ELSE [v EXCEPT !.n.held[t] = v.n.barrier]

PassHeld(c) ==
    LET passed == {t \in Txn : Tell("Barrier", t) \in c.gone}
        freed == {t \in Txn : c.n.held[t] \in passed}
    IN  [c EXCEPT !.n.held = [t \in Txn |-> IF t \in freed THEN 0 ELSE c.n.held[t]],
                  !.n.barrier = IF @ \in passed THEN 0 ELSE @,
                  !.gone = @ \cup {Tell("Prepare", t) : t \in freed}]

IsSettled(n, t) == n.latest[Coordinator[t]] >= t

OnPrepare(u, m) ==
    IF u.n.joined[m.txn] # "None" THEN u
    ELSE IF IsSettled(u.n, m.txn)
    THEN Promise(u, {Saying(u, "Voted", m.txn, m.from, "No")})
    ELSE PassOrHold([u EXCEPT !.n.joined[m.txn] = "Preparing"], m.txn)

\* A participant that has not voted yes permanently gives up its right to do so.
Refuse(u, t) ==
    IF IsSettled(u.n, t) THEN u
    ELSE Persist([u EXCEPT !.n.latest = Raise(@, t)], [kind |-> "Refused", txn |-> t])

AbortBeforeVote(u, t) ==
    LET dropped == HoldBehind([u EXCEPT !.n.joined[t] = "None", !.n.held[t] = 0], t)
    IN  Promise(Refuse(dropped, t), {Tell("Abort", t)})

OnPrepared(u, t, vote) ==
    LET is == u.n.joined[t]
        said == Saying(u, "Voted", t, Coordinator[t], vote)
        voted == Persist([u EXCEPT !.n.joined[t] = "Uncertain", !.n.held[t] = 0, !.n.latest = Raise(@, t)],
                         [kind |-> "Voted", txn |-> t])
    IN  IF is = "None"
        \* A crash erased the request, or an abort arrived before the resource had
        \* prepared.
        THEN IF vote = "Yes" THEN Promise(Refuse(u, t), {Tell("Abort", t)}) ELSE u
        ELSE IF is = "Preparing"
        THEN IF vote = "Yes" THEN Promise(voted, {said})
             ELSE Promise([u EXCEPT !.n.joined[t] = "None", !.n.held[t] = 0], {said})
        ELSE IF is = "Uncertain" THEN u
        ELSE Instruct(u, t, IF is = "Abort" THEN "Abort" ELSE "Commit")

OnDecided(u, t, what) ==
    LET is == u.n.joined[t]
        decided == Persist([u EXCEPT !.n.joined[t] = what],
                           [kind |-> "Decided", txn |-> t, says |-> what])
    IN  IF is = "Uncertain" THEN Instruct(IF what = "Abort" THEN HoldBehind(decided, t) ELSE decided, t, what)
        ELSE IF is = "Preparing" /\ what = "Abort"
        THEN IF AbortsAtOnce THEN Instruct([u EXCEPT !.n.joined[t] = "None"], t, what)
                             ELSE AbortBeforeVote(u, t)
        ELSE u

Forgetting(u, t) ==
    Persist([u EXCEPT !.n.joined[t] = "None"], [kind |-> "Forgotten", txn |-> t])

OnDone(u, t) ==
    LET v == [u EXCEPT !.n.aborting = IF @ = t THEN 0 ELSE @]
    IN  CASE v.n.joined[t] \in {"Commit", "Done"} ->
                Promise([v EXCEPT !.n.joined[t] = "Done"],
                        {Message(v, "Acknowledged", t, Coordinator[t])})
          [] v.n.joined[t] = "Abort" -> Forgetting(v, t)
          [] OTHER -> v

OnForget(u, m) ==
    IF u.n.joined[m.txn] = "Done" THEN Forgetting(u, m.txn) ELSE u

OnInquire(u, m) ==
    LET t == m.txn
        is == u.n.joined[t]
        answer(v, what) == Promise(v, {Saying(u, "Answered", t, m.from, what)})
    IN  CASE is = "Uncertain" -> u
          [] is \in {"Commit", "Done"} -> answer(u, "Commit")
          [] is = "Abort" -> answer(u, "Abort")
          [] is = "Preparing" -> answer(AbortBeforeVote(u, t), "Abort")
          [] is = "None" -> answer(Refuse(u, t), "Abort")

\* A participant that is waiting asks for the decision.
OnWaiting(u, t) ==
    LET is == u.n.joined[t]
        vote == Saying(u, "Voted", t, Coordinator[t], "Yes")
        others == Participants[t] \ {u.self, Coordinator[t]}
    IN  CASE is = "Uncertain" ->
                Promise(u, {vote} \cup (IF NonBlocking THEN {Tell("ProposeAbort", t)}
                                        ELSE {Message(u, "Inquire", t, p) : p \in others}))
          [] is = "Done" -> Promise(u, {Message(u, "Acknowledged", t, Coordinator[t])})
          [] OTHER -> Instruct(u, t, is)

Handle(u, m) ==
    CASE m.kind = "Prepare"      -> OnPrepare(u, m)
      [] m.kind = "Voted"        -> OnVoted(u, m)
      [] m.kind = "Decided"      -> OnDecided(u, m.txn, m.says)
      [] m.kind = "Acknowledged" -> OnAcknowledged(u, m)
      [] m.kind = "Forget"       -> OnForget(u, m)
      [] m.kind = "Inquire"      -> OnInquire(u, m)
      [] m.kind = "Answered"     -> OnDecided(u, m.txn, m.says)

-----------------------------------------------------------------------------
(* The gate, which holds promises until their batches are durable.         *)

Vow(promises, messages, needs) ==
    LET last == Len(promises)
    IN  IF messages = {} THEN promises
        ELSE IF promises # <<>> /\ promises[last].needs = needs
        THEN [promises EXCEPT ![last].messages = @ \cup messages]
        ELSE Append(promises, [needs |-> needs, messages |-> messages])

Absorb(c, u) ==
    LET batches == IF u.records = <<>> THEN c.unsynced ELSE Append(c.unsynced, u.records)
    IN  [n |-> u.n, unsynced |-> batches,
         promised |-> Vow(Vow(c.promised, u.before, Len(c.unsynced)), u.after, Len(batches)),
         gone |-> c.gone \cup u.now]

RECURSIVE Release(_)
Release(c) ==
    IF c.promised = <<>> \/ Head(c.promised).needs > 0 THEN c
    ELSE Release([c EXCEPT !.promised = Tail(@), !.gone = @ \cup Head(c.promised).messages])

Core(s) == [n |-> node[s], unsynced |-> unsynced[s], promised |-> promised[s], gone |-> {}]

Kinds == {"Prepare", "Voted", "Decided", "Acknowledged", "Forget", "Inquire", "Answered"}
IsMessage(thing) == "to" \in DOMAIN thing

Instructed(r, what) == [r EXCEPT !.told = @ \cup {what}]

Heard(r, t, gone) ==
    LET anew == IF "Abort" \in r.told \/ r.voted = "No" THEN "None" ELSE r.voted
        asked == IF Tell("Prepare", t) \in gone
                 THEN [r EXCEPT !.asked = TRUE, !.voted = anew] ELSE r
        stopped == IF Tell("Abort", t) \in gone THEN Instructed(asked, "Abort") ELSE asked
    IN  IF Tell("Commit", t) \in gone THEN Instructed(stopped, "Commit") ELSE stopped

Agree(t, gone) ==
    IF agreed[t] # "None" THEN agreed[t]
    ELSE IF Tell("ProposeCommit", t) \in gone THEN "Commit"
    ELSE IF Tell("ProposeAbort", t) \in gone THEN "Abort"
    ELSE "None"

Finished(k, t, gone) ==
    [k EXCEPT !.told = @ \cup (IF Tell("FinishedCommit", t) \in gone THEN {"Commit"} ELSE {})
                         \cup (IF Tell("FinishedAbort", t) \in gone THEN {"Abort"} ELSE {})]

\* Sets node s to `core', and adds the effects of its released promises to the resources
\* `r' and the callers `k'.
Becomes(s, core, r, k) ==
    \E c \in {PassHeld(Release(core))} :
        /\ node' = [node EXCEPT ![s] = c.n]
        /\ unsynced' = [unsynced EXCEPT ![s] = c.unsynced]
        /\ promised' = [promised EXCEPT ![s] = c.promised]
        /\ net' = net \cup {m \in c.gone : IsMessage(m)}
        /\ resource' = [r EXCEPT ![s] = [t \in Txn |-> Heard(@[t], t, c.gone)]]
        /\ caller' = [t \in Txn |-> Finished(k[t], t, c.gone)]
        /\ agreed' = [t \in Txn |-> Agree(t, c.gone)]

Takes(s, u) == Becomes(s, Absorb(Core(s), u), resource, caller) /\ UNCHANGED disk

-----------------------------------------------------------------------------
(* The actions.                                                            *)

Init ==
    /\ disk = [s \in Node |-> EmptyDisk]
    /\ node = [s \in Node |-> Start(EmptyDisk)]
    /\ unsynced = [s \in Node |-> <<>>]
    /\ promised = [s \in Node |-> <<>>]
    /\ net = {}
    /\ resource = [s \in Node |-> [t \in Txn |->
                      [asked |-> FALSE, voted |-> "None", told |-> {}, done |-> FALSE]]]
    /\ caller = [t \in Txn |-> [asked |-> FALSE, told |-> {}]]
    /\ agreed = [t \in Txn |-> "None"]

Receive(m) == Up(m.to) /\ Takes(m.to, Handle(Turn(m.to, node[m.to]), m))

\* A coordinator begins its transactions in ascending order.
Begin(t) ==
    LET s == Coordinator[t]
    IN  /\ Up(s) /\ ~caller[t].asked
        /\ \A o \in Txn : o < t /\ Coordinator[o] = s => caller[o].asked
        /\ Becomes(s, Absorb(Core(s), OnBegin(Turn(s, node[s]), t)), resource,
                   [caller EXCEPT ![t].asked = TRUE])
        /\ UNCHANGED disk

\* The resource votes when it is asked, and votes again if it is asked about a
\* transaction that it has undone or refused. It may repeat a yes until it has carried
\* out the decision, because it may crash between receiving the decision and applying
\* it.
Vote(s, t, vote) ==
    /\ Up(s) /\ resource[s][t].asked
    /\ \/ resource[s][t].voted = "None" /\ "Commit" \notin resource[s][t].told
       \/ resource[s][t].voted = "Yes" /\ vote = "Yes" /\ ~resource[s][t].done
    /\ Becomes(s, Absorb(Core(s), OnPrepared(Turn(s, node[s]), t, vote)),
               [resource EXCEPT ![s][t].voted = vote], caller)
    /\ UNCHANGED disk

\* The resource reports that it has carried out the decision, once for each instruction.
Done(s, t) ==
    /\ Up(s) /\ resource[s][t].told # {}
    /\ resource[s][t].done => node[s].joined[t] \in {"Commit", "Abort"}
    /\ Becomes(s, Absorb(Core(s), OnDone(Turn(s, node[s]), t)),
               [resource EXCEPT ![s][t].done = TRUE], caller)
    /\ UNCHANGED disk

LosePatience(s, t) ==
    /\ Up(s) /\ node[s].open[t].stage \in {"Voting", "Proposed"}
    /\ Takes(s, OnImpatience(Turn(s, node[s]), t))

Wait(s, t) ==
    /\ Up(s) /\ node[s].joined[t] \notin {"None", "Preparing"}
    /\ Takes(s, OnWaiting(Turn(s, node[s]), t))

\* A node learns the decision of consensus.
Learn(s, t) ==
    /\ Up(s) /\ agreed[t] # "None"
    /\ Takes(s, OnDecided(OnAgreed(Turn(s, node[s]), t, agreed[t]), t, agreed[t]))

ApplyRecord(d, record) ==
    CASE record.kind = "Epoch" -> [d EXCEPT !.epoch = record.epoch]
      [] record.kind = "Committed" -> [d EXCEPT !.committed = @ \cup {record.txn}]
      [] record.kind = "Abandoned" -> [d EXCEPT !.committed = @ \ {record.txn}]
      [] record.kind = "Ended" ->
            [d EXCEPT !.committed = @ \ {record.txn},
                      !.ended = (@ \cup {record.txn}) \ {record.forgets},
                      !.forgotten = IF record.forgets > @ THEN record.forgets ELSE @]
      [] record.kind = "Voted" ->
            [d EXCEPT !.votes[record.txn] = "Uncertain", !.latest = Raise(@, record.txn)]
      [] record.kind = "Refused" -> [d EXCEPT !.latest = Raise(@, record.txn)]
      [] record.kind = "Decided" -> [d EXCEPT !.votes[record.txn] = record.says]
      [] record.kind = "Forgotten" -> [d EXCEPT !.votes[record.txn] = "None"]

RECURSIVE ApplyAll(_, _)
ApplyAll(d, records) ==
    IF records = <<>> THEN d ELSE ApplyAll(ApplyRecord(d, Head(records)), Tail(records))

Sync(s) ==
    /\ Up(s) /\ unsynced[s] # <<>>
    /\ disk' = [disk EXCEPT ![s] = ApplyAll(@, Head(unsynced[s]))]
    /\ Becomes(s, [Core(s) EXCEPT
            !.unsynced = Tail(@),
            !.promised = [i \in 1..Len(@) |->
                [@[i] EXCEPT !.needs = IF @ = 0 THEN 0 ELSE @ - 1]]], resource, caller)

Crash(s) ==
    /\ Up(s)
    /\ node' = [node EXCEPT ![s] = Down]
    /\ unsynced' = [unsynced EXCEPT ![s] = <<>>]
    /\ promised' = [promised EXCEPT ![s] = <<>>]
    /\ UNCHANGED <<disk, net, resource, caller, agreed>>

\* A node restarts from its disk.
Recover(s) ==
    LET n == Start(disk[s])
        decided == {t \in Txn : n.joined[t] \in {"Commit", "Abort"}}
        proposed == {t \in Txn : n.open[t].stage = "Proposed"}
    IN  /\ ~Up(s)
        /\ Becomes(s, Absorb([Core(s) EXCEPT !.n = n],
                             Promise(Turn(s, n), {Instruction(t, n.joined[t]) : t \in decided}
                                 \cup {Tell("ProposeCommit", t) : t \in proposed})),
                   resource, caller)
        /\ UNCHANGED disk

-----------------------------------------------------------------------------
(* Invariants. The names are those of verification/protocols/commit.       *)

Told(t) == caller[t].told \cup UNION {resource[s][t].told : s \in Node}

\* AC1 and AC2: all resources and callers get the same outcome, and it never changes.
AC1 == \A t \in Txn : Cardinality(Told(t)) <= 1

IsCommitted(t) ==
    "Commit" \in Told(t) \/ (~NonBlocking /\ \E s \in Node : t \in disk[s].committed)

\* A transaction commits only if every participant has voted yes.
AC3 == \A t \in Txn : IsCommitted(t) => \A p \in Participants[t] : resource[p][t].voted = "Yes"

\* No transaction aborts. This is checked only if nothing fails and all vote yes.
AC4 == \A t \in Txn : "Abort" \notin Told(t)

YesIsDurable ==
    \A t \in Txn : IsCommitted(t) => \A p \in Participants[t] :
        disk[p].votes[t] # "None" \/ (resource[p][t].done /\ resource[p][t].told = {"Commit"})

\* No crash can make a node uncertain about work that its resource has undone.
AbortIsDurable ==
    \A s \in Node, t \in Txn : "Abort" \in resource[s][t].told =>
        disk[s].votes[t] # "Uncertain" /\ disk[s].latest[Coordinator[t]] >= t

NoDiskDisagrees ==
    \A t \in Txn :
        LET votes == {disk[s].votes[t] : s \in Node} \cap {"Commit", "Abort"}
            known == \E s \in Node : t \in disk[s].ended \/ (~NonBlocking /\ t \in disk[s].committed)
        IN  Cardinality(votes \cup (IF known THEN {"Commit"} ELSE {})) <= 1

\* Disk and memory differ only by the unsynced batches.
RECURSIVE AfterSyncs(_, _)
AfterSyncs(d, batches) ==
    IF batches = <<>> THEN d ELSE AfterSyncs(ApplyAll(d, Head(batches)), Tail(batches))

Vague(is) == IF is = "Preparing" THEN "None" ELSE IF is = "Done" THEN "Commit" ELSE is

DiskFollows ==
    \A s \in Node : Up(s) =>
        LET d == AfterSyncs(disk[s], unsynced[s])
            n == node[s]
        IN  /\ n.epoch = d.epoch /\ n.ended = d.ended /\ n.forgotten = d.forgotten
            /\ n.latest = d.latest
            /\ d.committed = {t \in Txn : n.open[t].stage \in {"Proposed", "Committed"}}
            /\ \A t \in Txn : Vague(n.joined[t]) = d.votes[t]

\* Whether disk d supports what message m claims about its sender.
Backed(m, d) ==
    LET settled == d.latest[Coordinator[m.txn]] >= m.txn
        decided == \/ d.votes[m.txn] = m.says
                   \/ d.votes[m.txn] = "None" /\ settled
    IN  CASE m.kind = "Prepare" -> d.epoch > 0
          [] m.kind = "Voted" -> m.says = "Yes" => settled
          [] m.kind = "Inquire" -> settled
          [] m.kind = "Decided" ->
                IF m.says = "Commit"
                THEN m.txn \in d.committed \cup d.ended \/ m.txn <= d.forgotten
                ELSE m.txn \notin d.committed \cup d.ended
          [] m.kind = "Acknowledged" -> d.votes[m.txn] = "Commit" \/ (d.votes[m.txn] = "None" /\ settled)
          [] m.kind = "Forget" -> m.txn \notin d.committed
          [] m.kind = "Answered" -> decided

ReleasedIsBacked == \A m \in net : Backed(m, disk[m.from])

Stages == {"None", "Voting", "Proposed", "Committed"}
Phases == {"None", "Preparing", "Uncertain", "Commit", "Abort", "Done"}

TypeOK ==
    /\ \A s \in Node :
        /\ Up(s) => \A t \in Txn : /\ node[s].open[t].stage \in Stages
                                   /\ node[s].joined[t] \in Phases
        /\ \A i \in 1..Len(promised[s]) : promised[s][i].needs \in 1..Len(unsynced[s])
    /\ \A m \in net : m.kind \in Kinds /\ m.txn \in Txn /\ m.from \in Node /\ m.to \in Node

(* Properties of steps.                                                    *)

NothingUndone ==
    [][\A s \in Node, t \in Txn :
        /\ disk[s].votes[t] \in {"Commit", "Abort"} =>
                disk'[s].votes[t] \in {disk[s].votes[t], "None"}
        /\ disk[s].votes[t] = "Uncertain" => disk'[s].votes[t] \in {"Uncertain", "Commit", "Abort"}
        /\ disk[s].latest[Coordinator[t]] <= disk'[s].latest[Coordinator[t]]]_vars

(* Liveness properties, which hold under fairness.                         *)

Uncertain(s, t) == disk[s].votes[t] = "Uncertain"
AC5 == \A s \in Node, t \in Txn : Uncertain(s, t) ~> ~Uncertain(s, t)
=============================================================================

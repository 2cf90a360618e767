----------------------------- MODULE MultiPaxos -----------------------------
(***************************************************************************)
(* Multi-Paxos as the machine of crates/protocols/multi-paxos runs it.     *)
(*                                                                         *)
(* One event is one step.  A step changes a server's memory and hands a    *)
(* batch of records to its disk, which makes the batch durable in a later  *)
(* step.  Messages wait for the batches before them, except for a leader's *)
(* proposals.  A crash loses the memory, the unsynced batches and the      *)
(* waiting messages.  The network is the set of all messages ever sent, so *)
(* a message may arrive late, often or never.                              *)
(*                                                                         *)
(* Reference: Lamport, "Paxos Made Simple" (2001), sections 2 and 3.       *)
(***************************************************************************)
EXTENDS Integers, Sequences, FiniteSets

CONSTANTS
    N,          \* the number of servers
    Batch       \* the most values in one message

VARIABLES
    node,       \* the memory of each server
    disk,       \* its promise, its votes and its chosen prefix
    unsynced,   \* its batches of records that are not durable yet
    promised,   \* its messages that wait for those batches
    net

vars == <<node, disk, unsynced, promised, net>>

Server == 1..N
Noop == 0       \* commands are positive numbers

Max(S) == CHOOSE x \in S : \A y \in S : x >= y
Min(S) == CHOOSE x \in S : \A y \in S : x <= y
IsQuorum(S) == 2 * Cardinality(S) > N

(* Server s owns the ballots s, s + N, s + 2N and so on. *)
NextBallot(s, above) == CHOOSE b \in (above + 1)..(above + N) : b % N = s % N

-----------------------------------------------------------------------------
(* A log is a set of votes [slot, ballot, value].  It may have holes. *)

SlotsOf(votes) == {v.slot : v \in votes}
In(votes, slots) == {v \in votes : v.slot \in slots}
Last(votes) == Max({0} \cup SlotsOf(votes))
Replace(votes, new) == (votes \ In(votes, SlotsOf(new))) \cup new
Highest(votes) == {v \in votes : \A w \in In(votes, {v.slot}) : w.ballot <= v.ballot}

(* The last slot up to which all slots after `after' are among `slots'. *)
Reach(slots, after) == Min({i \in after..Max(slots \cup {after}) : i + 1 \notin slots})
EndOfRun(votes, b, after) == Reach(SlotsOf({v \in votes : v.ballot = b}), after)

-----------------------------------------------------------------------------
(* A turn t is the handling of one event: the memory n of server self, the *)
(* records to persist, and the messages that leave at once (now), after    *)
(* the earlier batches (before), or after this turn's batch (after).       *)

Follower == [kind |-> "Follower"]
Start(d) == [up |-> TRUE, promised |-> d.promised, votes |-> d.votes, chosen |-> d.chosen,
             leader |-> 0, role |-> Follower]

Turn(s, n) == [self |-> s, n |-> n, records |-> <<>>, now |-> {}, before |-> {}, after |-> {}]
Peers(t) == Server \ {t.self}
Persist(t, record) == [t EXCEPT !.records = Append(@, record)]
Send(t, messages) ==
    IF t.records = <<>> THEN [t EXCEPT !.before = @ \cup messages] ELSE [t EXCEPT !.after = @ \cup messages]

Prepare(t, p, after) == [kind |-> "Prepare", from |-> t.self, to |-> p, ballot |-> t.n.promised, after |-> after]
Promise(t, p, after, votes, more) ==
    [kind |-> "Promise", from |-> t.self, to |-> p, ballot |-> t.n.promised,
     after |-> after, votes |-> votes, more |-> more]
Accepted(t, p, after, last, through, round) ==
    [kind |-> "Accepted", from |-> t.self, to |-> p, ballot |-> t.n.promised,
     after |-> after, last |-> last, through |-> through, round |-> round]
Rejected(t, p) == [kind |-> "Rejected", from |-> t.self, to |-> p, ballot |-> t.n.promised]

(* Values that earlier ballots have chosen are sent in the leader's ballot too. *)
Accept(t, p, after, last) ==
    [kind |-> "Accept", from |-> t.self, to |-> p, ballot |-> t.n.promised, after |-> after,
     votes |-> {[v EXCEPT !.ballot = t.n.promised] : v \in In(t.n.votes, (after + 1)..Min({last, after + Batch}))},
     chosen |-> t.n.chosen, round |-> t.n.role.round]

Raise(t, b) ==
    IF b <= t.n.promised THEN t
    ELSE Persist([t EXCEPT !.n.promised = b], [kind |-> "Promised", ballot |-> b, chosen |-> t.n.chosen])

Follow(t, leader, b) == Raise([t EXCEPT !.n.role = Follower, !.n.leader = leader], b)

Vote(t, new) ==
    IF new = {} THEN t
    ELSE Persist([t EXCEPT !.n.votes = Replace(@, new)], [kind |-> "Accepted", votes |-> new, chosen |-> t.n.chosen])

-----------------------------------------------------------------------------
(* The acceptor and the learner: acceptor.rs, learner.rs. *)

IsOutdated(b, n) == b < n.promised

OnPrepare(t, m) ==
    LET u == Follow(t, IF m.ballot = t.n.promised THEN t.n.leader ELSE 0, m.ballot)
        rest == {v \in t.n.votes : v.slot > m.after}
        page == {v \in rest : Cardinality({w \in rest : w.slot < v.slot}) < Batch}
    IN  Send(u, {Promise(u, m.from, m.after, page, page # rest)})

(* Only a vote of the leader's ballot is known to have the leader's value. *)
Learn(chosen, through, votes) == Min({chosen, through})

OnAccept(t, m) ==
    LET u == Follow(t, m.from, m.ballot)
        known == EndOfRun(u.n.votes, m.ballot, Max({m.after, u.n.chosen}))
        new == {v \in m.votes : v.slot > known}
        votes == Replace(u.n.votes, new)
        through == EndOfRun(votes, m.ballot, u.n.chosen)
        w == Vote([u EXCEPT !.n.chosen = Max({@, Learn(m.chosen, through, votes)})], new)
    IN  Send(w, {Accepted(w, m.from, m.after, m.after + Cardinality(m.votes), through, m.round)})

-----------------------------------------------------------------------------
(* Phase 2: proposer.rs, leader.rs. *)

Leads(n) == n.role.kind = "Leader"

AnswerReads(t) ==
    LET lead == t.n.role
        isConfirmed(r) == IsQuorum({p \in Server : lead.progress[p].round >= r.round})
    IN  [t EXCEPT !.n.role.reads = SelectSeq(@, LAMBDA r : ~(isConfirmed(r) /\ r.slot <= t.n.chosen))]

(* Sends `peers' the proposals that they have not been sent, or else a heartbeat if `announce'. *)
SendProposals(t, peers, announce) ==
    LET lead == t.n.role
        to(p) == LET sent == lead.progress[p].sent
                     starts == {a \in sent..(lead.proposed - 1) : (a - sent) % Batch = 0}
                 IN  {Accept(t, p, a, lead.proposed) : a \in IF starts = {} /\ announce THEN {sent} ELSE starts}
    IN  [t EXCEPT !.now = @ \cup UNION {to(p) : p \in peers},
                  !.n.role.progress = [p \in Server |-> IF p \in peers THEN [@[p] EXCEPT !.sent = lead.proposed] ELSE @[p]]]

(* The value of the highest ballot among the votes of one slot, or a no-op for a gap. *)
Recovered(votes) == IF votes = {} THEN Noop ELSE (CHOOSE v \in Highest(votes) : TRUE).value

IsRecovering(lead) == lead.proposed < lead.recovered

Propose(t, announce) ==
    LET lead == t.n.role
        values == IF IsRecovering(lead)
                  THEN [i \in 1..Min({Batch, lead.recovered - lead.proposed}) |->
                            Recovered(In(lead.found \cup t.n.votes, {lead.proposed + i}))]
                  ELSE lead.queue
        last == lead.proposed + Len(values)
        new == {[slot |-> lead.proposed + i, ballot |-> t.n.promised, value |-> values[i]] : i \in DOMAIN values}
        round == Max({lead.round} \cup {lead.reads[i].round : i \in DOMAIN lead.reads})
        u == Vote([t EXCEPT !.n.role.proposed = last, !.n.role.round = round,
                            !.n.role.progress[t.self].round = round,
                            !.n.role.found = {v \in @ : v.slot > last},
                            !.n.role.queue = IF IsRecovering(lead) THEN @ ELSE <<>>], new)
        own == IF new = {} THEN {} ELSE {Accepted(u, t.self, lead.proposed, last, last, 0)}
    IN  AnswerReads(SendProposals(Send(u, own), Peers(t), announce \/ round > lead.round))

(* The leader remembers one run of votes beyond a member's hole. *)
Noted(of, m, through) ==
    LET run == {i : i \in (m.after + 1)..m.last}     \* TLC would print an interval as a..b
        ahead == CASE run = {} \/ of.ahead = {} -> of.ahead \cup run
                   [] OTHER -> IF Min(of.ahead) - 1 <= m.last /\ m.after <= Max(of.ahead) THEN of.ahead \cup run
                               ELSE IF Max(of.ahead) > m.last THEN of.ahead ELSE run
        believed == IF m.last >= of.answered THEN through ELSE Max({through, of.through})
        answered == Max({of.answered, m.last, believed})
    IN  [through |-> believed, ahead |-> IF Max(ahead \cup {0}) > believed THEN ahead ELSE {},
         answered |-> answered, sent |-> Max({of.sent, answered}),
         repaired |-> of.repaired /\ believed = of.through, round |-> Max({of.round, m.round})]

HasVoted(of, slot) == slot <= of.through \/ slot \in of.ahead

Repair(t, p) ==
    LET of == t.n.role.progress[p]
    IN  IF of.through >= of.answered \/ of.repaired THEN t
        ELSE [t EXCEPT !.n.role.progress[p].repaired = TRUE, !.now = @ \cup {Accept(t, p, of.through, of.answered)}]

OnAccepted(t, m) ==
    LET lead == t.n.role
        progress == [lead.progress EXCEPT ![m.from] = Noted(@, m, Min({m.through, lead.proposed}))]
        chosen == {i \in 1..lead.proposed : IsQuorum({p \in Server : HasVoted(progress[p], i)})}
        u == AnswerReads([t EXCEPT !.n.role.progress = progress, !.n.chosen = Reach(chosen, @)])
    IN  IF ~Leads(t.n) \/ m.ballot # t.n.promised THEN t
        ELSE IF m.from = t.self THEN u ELSE Repair(u, m.from)

OnHeartbeat(t) ==
    SendProposals([t EXCEPT !.n.role.progress = [p \in Server |-> [@[p] EXCEPT !.repaired = FALSE]]], Peers(t), TRUE)

OnWrite(t, value) == [t EXCEPT !.n.role.queue = Append(@, value)]

(* An earlier leader may have acknowledged a write in any slot that phase 1 has found. *)
ReadSlot(n) == Max({n.chosen, n.role.recovered})

(* `must' is a history variable: the highest slot that any server has executed. *)
OnRead(t, must) ==
    [t EXCEPT !.n.role.reads = Append(@, [must |-> must, round |-> t.n.role.round + 1, slot |-> ReadSlot(t.n)])]

-----------------------------------------------------------------------------
(* Phase 1: election.rs. *)

OnElectionTimeout(t) ==
    LET u == Raise(t, NextBallot(t.self, t.n.promised))
        after == t.n.chosen
        role == [kind |-> "Candidate", awaited |-> Server \X {after}, found |-> {}]
    IN  IF t.n.leader # 0 THEN [t EXCEPT !.n.leader = 0]
        ELSE Send([u EXCEPT !.n.role = role],
                  {Prepare(u, p, after) : p \in Peers(t)} \cup {Promise(u, t.self, after, {}, FALSE)})

Lead(t, found) ==
    LET chosen == t.n.chosen
        progress == [p \in Server |-> [through |-> IF p = t.self THEN chosen ELSE 0, ahead |-> {}, sent |-> chosen,
                                       answered |-> chosen, repaired |-> FALSE, round |-> 0]]
        role == [kind |-> "Leader", progress |-> progress, found |-> found, recovered |-> Last(found \cup t.n.votes),
                 proposed |-> chosen, queue |-> <<>>, reads |-> <<>>, round |-> 0]
    IN  Propose([t EXCEPT !.n.role = role, !.n.leader = t.self], TRUE)

HasMorePages(m) == m.more

OnPromise(t, m) ==
    LET role == t.n.role
        found == Highest(role.found \cup m.votes)
        awaited == (role.awaited \ {<<m.from, m.after>>})
                        \cup IF HasMorePages(m) THEN {<<m.from, Last(m.votes)>>} ELSE {}
        u == [t EXCEPT !.n.role.found = found, !.n.role.awaited = awaited]
    IN  IF role.kind # "Candidate" \/ m.ballot # t.n.promised THEN t
        ELSE IF <<m.from, m.after>> \notin role.awaited THEN t
        ELSE IF HasMorePages(m) THEN Send(u, {Prepare(t, m.from, Last(m.votes))})
        ELSE IF IsQuorum(Server \ {a[1] : a \in awaited}) THEN Lead(t, found) ELSE u

Handle(t, m) ==
    IF m.kind \in {"Prepare", "Accept"} /\ IsOutdated(m.ballot, t.n) THEN Send(t, {Rejected(t, m.from)})
    ELSE CASE m.kind = "Prepare" -> OnPrepare(t, m)
           [] m.kind = "Promise" -> OnPromise(t, m)
           [] m.kind = "Accept" -> OnAccept(t, m)
           [] m.kind = "Accepted" -> OnAccepted(t, m)
           [] m.kind = "Rejected" -> IF m.ballot > t.n.promised THEN Follow(t, 0, m.ballot) ELSE t

-----------------------------------------------------------------------------
(* The gate.  Messages that wait for the same number of batches leave      *)
(* together, and a server handles a message to itself in the same step.    *)

Enqueue(waiting, messages, needs) ==
    IF messages = {} THEN waiting
    ELSE IF waiting # <<>> /\ waiting[Len(waiting)].needs = needs
    THEN [waiting EXCEPT ![Len(waiting)].messages = @ \cup messages]
    ELSE Append(waiting, [needs |-> needs, messages |-> messages])

Absorb(c, t) ==
    LET batches == IF t.records = <<>> THEN c.unsynced ELSE Append(c.unsynced, t.records)
    IN  [n |-> t.n, unsynced |-> batches, sent |-> c.sent \cup t.now,
         promised |-> Enqueue(Enqueue(c.promised, t.before, Len(c.unsynced)), t.after, Len(batches))]

RECURSIVE Release(_, _)
Release(s, c) ==
    LET first == Head(c.promised)
        own == {m \in first.messages : m.to = s}
        rest == [c EXCEPT !.promised = Tail(@), !.sent = @ \cup (first.messages \ own)]
    IN  IF c.promised = <<>> \/ first.needs > 0 THEN c
        ELSE IF own = {} THEN Release(s, rest)
        ELSE Release(s, Absorb(rest, Handle(Turn(s, rest.n), CHOOSE m \in own : TRUE)))

Core(s) == [n |-> node[s], unsynced |-> unsynced[s], promised |-> promised[s], sent |-> {}]

(* \E binds a value once, whereas TLC would evaluate a LET at each use. *)
Becomes(s, core) ==
    \E c \in {core} : \E r \in {Release(s, c)} :
        /\ node' = [node EXCEPT ![s] = r.n]
        /\ unsynced' = [unsynced EXCEPT ![s] = r.unsynced]
        /\ promised' = [promised EXCEPT ![s] = r.promised]
        /\ net' = net \cup r.sent

Takes(s, turn) == \E t \in {turn} : Becomes(s, Absorb(Core(s), t)) /\ UNCHANGED disk

-----------------------------------------------------------------------------
(* The actions. *)

Up(s) == node[s].up
Alive == {s \in Server : Up(s)}
At(s) == Turn(s, node[s])
IsLeader(s) == Up(s) /\ Leads(node[s])

InitialDisk(s) == [promised |-> 0, votes |-> {}, chosen |-> 0]

Init ==
    /\ disk = [s \in Server |-> InitialDisk(s)]
    /\ node = [s \in Server |-> Start(disk[s])]
    /\ unsynced = [s \in Server |-> <<>>]
    /\ promised = [s \in Server |-> <<>>]
    /\ net = {}

Receive(m) == Up(m.to) /\ Takes(m.to, Handle(At(m.to), m))
ElectionTimeout(s) == Up(s) /\ ~IsLeader(s) /\ Takes(s, OnElectionTimeout(At(s)))
HeartbeatTimeout(s) == IsLeader(s) /\ Takes(s, OnHeartbeat(At(s)))
ProposeTimeout(s) == IsLeader(s) /\ Takes(s, Propose(At(s), FALSE))
Write(s, value) == IsLeader(s) /\ Takes(s, OnWrite(At(s), value))
Read(s) == IsLeader(s) /\ Takes(s, OnRead(At(s), Max({node[p].chosen : p \in Alive})))

Store(d, record) ==
    IF record.kind = "Promised" THEN [d EXCEPT !.promised = record.ballot, !.chosen = Max({@, record.chosen})]
    ELSE [d EXCEPT !.votes = Replace(@, record.votes), !.chosen = Max({@, record.chosen})]

RECURSIVE StoreAll(_, _)
StoreAll(d, records) == IF records = <<>> THEN d ELSE StoreAll(Store(d, Head(records)), Tail(records))

Sync(s) ==
    /\ unsynced[s] # <<>>
    /\ disk' = [disk EXCEPT ![s] = StoreAll(@, Head(unsynced[s]))]
    /\ Becomes(s, [Core(s) EXCEPT !.unsynced = Tail(@),
                                  !.promised = [i \in DOMAIN @ |-> [@[i] EXCEPT !.needs = @ - 1]]])

Crash(s) ==
    /\ Up(s)
    /\ node' = [node EXCEPT ![s] = [up |-> FALSE]]
    /\ unsynced' = [unsynced EXCEPT ![s] = <<>>]
    /\ promised' = [promised EXCEPT ![s] = <<>>]
    /\ UNCHANGED <<disk, net>>

Recover(s) == ~Up(s) /\ node' = [node EXCEPT ![s] = Start(disk[s])] /\ UNCHANGED <<disk, unsynced, promised, net>>

-----------------------------------------------------------------------------
(* The properties.  invariants.rs has the same. *)

Logs == {disk[s] : s \in Server} \cup {[promised |-> node[s].promised, votes |-> node[s].votes,
                                        chosen |-> node[s].chosen] : s \in Alive}
AllVotes == UNION {log.votes : log \in Logs} \cup UNION {m.votes : m \in {a \in net : a.kind = "Accept"}}

(* The votes that a majority of disks has, and those that a server has executed. *)
Chosen == {v \in AllVotes : IsQuorum({s \in Server : v \in disk[s].votes})}
Executed == UNION {In(log.votes, 1..log.chosen) : log \in Logs}

OneValuePerBallot == \A v, w \in AllVotes : v.slot = w.slot /\ v.ballot = w.ballot => v.value = w.value

(* Phase 1 finds a chosen value with every majority, and no later ballot proposes another. *)
AgreementPerSlot ==
    \A v \in Chosen \cup Executed :
        /\ \A w \in In(AllVotes, {v.slot}) : w.ballot > v.ballot => w.value = v.value
        /\ \A Q \in {S \in SUBSET Server : IsQuorum(S)} :
            {w.value : w \in Highest(In(UNION {disk[s].votes : s \in Q}, {v.slot}))} = {v.value}

NoHoleExecuted == \A log \in Logs : 1..log.chosen \subseteq SlotsOf(log.votes)

ReleasedIsBacked ==
    \A m \in net :
        LET d == disk[m.from]
            reach(after) == EndOfRun(d.votes, m.ballot, Max({after, d.chosen}))
        IN  /\ d.promised >= m.ballot
            /\ m.kind = "Accepted" /\ d.promised = m.ballot => reach(m.after) >= m.last /\ reach(0) >= m.through

(* A read that a leader answers reflects every slot that was executed anywhere when the read arrived. *)
ReadsAreFresh ==
    [][\A s \in Server : IsLeader(s) /\ IsLeader(s)' =>
        \A i \in 1..(Len(node[s].role.reads) - Len(node'[s].role.reads)) : node[s].role.reads[i].must <= node'[s].chosen]_vars
=============================================================================

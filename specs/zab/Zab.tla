-------------------------------- MODULE Zab --------------------------------
(***************************************************************************)
(* ZAB as crates/protocols/zab runs it, with the step size of the machine: *)
(*                                                                         *)
(*   - One message, timer or client request is one step.                   *)
(*   - A step hands a batch of records to the disk.  The batch becomes     *)
(*     durable later, by Sync, all or nothing.                             *)
(*   - A message that is sent with Send leaves once all earlier batches    *)
(*     are durable.  One that is sent with SendNow leaves at once.         *)
(*   - A crash loses the memory, the unsynced batches and the messages     *)
(*     that have not left.                                                 *)
(*                                                                         *)
(* The network is the set of all messages ever sent, so any message can be *)
(* lost, delayed, reordered or duplicated.  A DIFF and a proposal carry    *)
(* one transaction, and a snapshot has two parts, so that synchronization  *)
(* takes several steps.                                                    *)
(*                                                                         *)
(* Reference: Junqueira, Reed and Serafini, "Zab: High-performance         *)
(* broadcast for primary-backup systems" (2011).                           *)
(***************************************************************************)
EXTENDS Integers, Sequences, FiniteSets

CONSTANTS
    Server,     \* the members: 1, 2, ...
    Elects,     \* whether an election precedes discovery
    Nil

VARIABLES
    node,       \* the memory of each server, or Down
    disk,       \* the durable state of each server
    unsynced,   \* per server, the batches of records that are not durable yet
    promised,   \* per server, the messages that wait for batches
    net,        \* every message sent to another server
    leaders,    \* history: every completed discovery
    proposed,   \* history: every proposal, with what its leader had delivered by then
    delivered   \* history: every transaction that any server has delivered, with its index

vars == <<node, disk, unsynced, promised, net, leaders, proposed, delivered>>

Max(a, b) == IF a >= b THEN a ELSE b
Min(a, b) == IF a <= b THEN a ELSE b
Greatest(S) == CHOOSE x \in S : \A y \in S : y <= x
IsQuorum(S) == 2 * Cardinality(S) > Cardinality(Server)

\* The lexicographic order of tuples of the same length.
Less(a, b) == \E i \in DOMAIN a : a[i] < b[i] /\ \A j \in 1..(i - 1) : a[j] = b[j]

-----------------------------------------------------------------------------
(* A zxid is <<epoch, index>>.  A log has the transactions after its base,  *)
(* which is the zxid of its snapshot.                                       *)

Log(base, txns) == [base |-> base, txns |-> txns]
End(log) == log.base[2] + Len(log.txns)
Txn(log, i) == log.txns[i - log.base[2]]
Zxid(log, i) == IF i = log.base[2] THEN log.base ELSE <<Txn(log, i).epoch, i>>
Last(log) == Zxid(log, End(log))
Contains(log, z) ==
    IF z[2] < log.base[2] THEN z[1] <= log.base[1] ELSE z[2] <= End(log) /\ Zxid(log, z[2]) = z
Splice(log, after, txns) == [log EXCEPT !.txns = SubSeq(@, 1, after - log.base[2]) \o txns]

\* The current epoch and the last zxid, of a memory or a disk.
Credentials(n) == <<n.current>> \o Last(n.log)

-----------------------------------------------------------------------------
(* The memory of a server.                                                  *)

Looking(abstains) == [kind |-> "Looking", supporters |-> {}, highest |-> 0, abstains |-> abstains]
Following(leader) == [kind |-> "Following", leader |-> leader, upToDate |-> FALSE]

Unknown == [kind |-> "Unknown"]
Synchronizing(report, isSent) == [kind |-> "Synchronizing", report |-> report, isSent |-> isSent]
Streaming(sent) == [kind |-> "Streaming", sent |-> sent]
Leading(initial) ==
    [kind |-> "Leading", phase |-> "Discovery", initial |-> initial, queue |-> <<>>,
     stage |-> [s \in Server |-> Unknown], matched |-> [s \in Server |-> Nil]]

Start(d) ==
    [up |-> TRUE, accepted |-> d.accepted, promise |-> d.promise, current |-> d.current,
     log |-> d.log, commit |-> d.log.base[2], receiving |-> Nil, role |-> Looking(FALSE)]
Down == [up |-> FALSE]

Leads(n) == n.role.kind = "Leading"
IsIn(n, phase) == Leads(n) /\ n.role.phase = phase
IsSynchronized(n) == n.current = n.accepted

(* A turn is a step in the making: the memory `n' of server `self', the     *)
(* records to persist, and the messages.  Those in `before' precede the     *)
(* turn's first record, and do not wait for its batch.                      *)

Turn(s, n) == [self |-> s, n |-> n, records |-> <<>>, now |-> {}, before |-> {}, after |-> {}]
Persist(t, record) == [t EXCEPT !.records = Append(@, record)]
Message(t, to, kind, fields) ==
    LET envelope == [kind |-> kind, from |-> t.self, to |-> to, epoch |-> t.n.accepted]
    IN  [f \in DOMAIN envelope \cup DOMAIN fields |->
            IF f \in DOMAIN envelope THEN envelope[f] ELSE fields[f]]
NoFields == [f \in {} |-> Nil]
SendNow(t, to, kind, fields) == [t EXCEPT !.now = @ \cup {Message(t, to, kind, fields)}]
Send(t, to, kind, fields) ==
    IF t.records = <<>> THEN [t EXCEPT !.before = @ \cup {Message(t, to, kind, fields)}]
                        ELSE [t EXCEPT !.after = @ \cup {Message(t, to, kind, fields)}]

ForPeers(t, Op(_, _)) ==
    LET upTo[p \in Server \cup {0}] ==
            IF p = 0 THEN t ELSE IF p = t.self THEN upTo[p - 1] ELSE Op(upTo[p - 1], p)
    IN  upTo[Cardinality(Server)]

PersistEpochs(t) ==
    Persist(t, [kind |-> "Epochs", accepted |-> t.n.accepted, promise |-> t.n.promise,
                current |-> t.n.current])
Accept(t, epoch, promise) ==
    PersistEpochs([t EXCEPT !.n.accepted = epoch, !.n.promise = promise, !.n.receiving = Nil])
Adopt(t) == PersistEpochs([t EXCEPT !.n.current = t.n.accepted])
Write(t, after, txns) ==
    LET log == Splice(t.n.log, after, txns)
        receiving == IF t.n.receiving # Nil /\ Contains(log, t.n.receiving.at) THEN Nil ELSE t.n.receiving
    IN  Persist([t EXCEPT !.n.log = log, !.n.receiving = receiving],
                [kind |-> "Append", after |-> after, txns |-> txns])

Report(t, leader) ==
    Send(t, leader, "AckEpoch",
         [report |-> [credentials |-> Credentials(t.n), receiving |-> t.n.receiving]])
Acknowledge(t, leader) == Send(t, leader, "Ack", [matched |-> End(t.n.log)])
AnnounceEpoch(t, p) ==
    IF IsIn(t.n, "Discovery") THEN Send(t, p, "NewEpoch", [discovered |-> FALSE])
                              ELSE SendNow(t, p, "NewEpoch", [discovered |-> TRUE])
Deliver(t, commit) == [t EXCEPT !.n.commit = Max(@, Min(commit, End(t.n.log)))]

-----------------------------------------------------------------------------
(* Phase 3, broadcast: broadcast.rs                                         *)

\* Sends a synchronized follower all new transactions, and at least an empty proposal if `must'.
RECURSIVE Stream(_, _, _)
Stream(t, p, must) ==
    LET log == t.n.log
        sent == t.n.role.stage[p].sent
        Proposal(u, txns) ==
            SendNow(u, p, "Propose", [prev |-> Zxid(log, sent), txns |-> txns, commit |-> t.n.commit])
    IN  IF ~IsIn(t.n, "Broadcast") \/ t.n.role.stage[p].kind # "Streaming" THEN t
        ELSE IF sent < End(log)
        THEN Stream(Proposal([t EXCEPT !.n.role.stage[p].sent = sent + 1], <<Txn(log, sent + 1)>>), p, FALSE)
        ELSE IF must THEN Proposal(t, <<>>) ELSE t

Propose(t) ==
    LET queue == t.n.role.queue
        txns == [i \in DOMAIN queue |-> [epoch |-> t.n.accepted, value |-> queue[i]]]
        u == Acknowledge(Write([t EXCEPT !.n.role.queue = <<>>], End(t.n.log), txns), t.self)
    IN  ForPeers(u, LAMBDA v, p : Stream(v, p, FALSE))

Heartbeat(t) ==
    ForPeers(t, LAMBDA u, p :
        CASE IsIn(u.n, "Broadcast") /\ u.n.role.stage[p].kind = "Streaming" -> Stream(u, p, TRUE)
          [] u.n.role.stage[p].kind = "Synchronizing" ->
                AnnounceEpoch([u EXCEPT !.n.role.stage[p].isSent = FALSE], p)
          [] OTHER -> AnnounceEpoch(u, p))

OnPropose(t, m) ==
    IF ~IsSynchronized(t.n) \/ ~Contains(t.n.log, m.prev) THEN Report(t, m.from)
    ELSE LET u == IF m.txns # <<>> /\ m.prev[2] = End(t.n.log) THEN Write(t, m.prev[2], m.txns) ELSE t
         IN  Deliver(Acknowledge([u EXCEPT !.n.role.upToDate = TRUE], m.from), m.commit)

\* The first majority of acknowledgements establishes the leader.
AdvanceCommit(t) ==
    LET matched == t.n.role.matched
        durable == {i \in 0..End(t.n.log) : IsQuorum({s \in Server : matched[s] # Nil /\ matched[s] >= i})}
    IN  IF durable = {} THEN t ELSE Deliver([t EXCEPT !.n.role.phase = "Broadcast"], Greatest(durable))

OnAck(t, m) ==
    IF ~Leads(t.n) \/ m.epoch # t.n.accepted THEN t
    ELSE LET known == t.n.role.matched[m.from]
             matched == IF known = Nil THEN m.matched ELSE Max(known, m.matched)
             stage == t.n.role.stage[m.from]
             joins == stage.kind # "Streaming" /\ matched >= t.n.log.base[2] /\ m.from # t.self
             next == IF stage.kind = "Streaming" THEN Streaming(Max(stage.sent, matched))
                     ELSE IF joins THEN Streaming(matched) ELSE stage
             u == AdvanceCommit([t EXCEPT !.n.role.matched[m.from] = matched, !.n.role.stage[m.from] = next])
         IN  IF IsIn(t.n, "Broadcast") THEN Stream(u, m.from, joins)
             ELSE ForPeers(u, LAMBDA v, p : Stream(v, p, TRUE))

-----------------------------------------------------------------------------
(* Phase 2, synchronization: synchronization.rs and snapshot.rs             *)

\* The last transaction of `log' that a history which ends at `last' has too.
Common(log, last) ==
    Zxid(log, Greatest({i \in log.base[2]..Min(last[2], End(log)) : Zxid(log, i)[1] <= last[1]}))
Diverges(log, last) == ~Contains(log, last)

Synchronize(t, p) ==
    IF t.n.role.stage[p].kind # "Synchronizing" THEN t
    ELSE LET report == t.n.role.stage[p].report
             last == Tail(report.credentials)
             log == t.n.log
             u == [t EXCEPT !.n.role.stage[p].isSent = TRUE]
             part == IF report.receiving # Nil /\ report.receiving.at = log.base THEN report.receiving.parts ELSE 0
         IN  IF last[1] < log.base[1] \/ last[2] < log.base[2]
             THEN SendNow(u, p, "Snap", [at |-> log.base, part |-> part])
             ELSE IF Diverges(log, last) THEN SendNow(u, p, "Trunc", [last |-> last, keep |-> Common(log, last)])
             ELSE IF last[2] < t.n.role.initial
             THEN SendNow(u, p, "Diff", [prev |-> last, txns |-> <<Txn(log, last[2] + 1)>>])
             ELSE SendNow(u, p, "NewLeader", [last |-> last])

OnTrunc(t, m) ==
    Report(IF ~IsSynchronized(t.n) /\ Last(t.n.log) = m.last THEN Write(t, m.keep[2], <<>>) ELSE t, m.from)

OnDiff(t, m) == Report(IF Last(t.n.log) = m.prev THEN Write(t, m.prev[2], m.txns) ELSE t, m.from)

\* The old history remains in effect until the second part is durable.
OnSnap(t, m) ==
    LET received == IF t.n.receiving # Nil /\ t.n.receiving.at = m.at THEN 1 ELSE 0
        part == [kind |-> "SnapshotPart", at |-> m.at, part |-> m.part]
        begun == Persist([t EXCEPT !.n.receiving = [at |-> m.at, parts |-> 1]], [kind |-> "SnapshotBegun"])
        installed == [t EXCEPT !.n.receiving = Nil, !.n.log = Log(m.at, <<>>), !.n.commit = m.at[2]]
    IN  Report(IF Contains(t.n.log, m.at) \/ m.part # received THEN t
               ELSE IF m.part = 0 THEN Persist(PersistEpochs(begun), part)
               ELSE Persist(Persist(installed, part), [kind |-> "SnapshotComplete"]), m.from)

\* First the history, then the epoch, then the acknowledgement.
OnNewLeader(t, m) ==
    IF IsSynchronized(t.n) THEN Acknowledge(t, m.from)
    ELSE IF Last(t.n.log) = m.last THEN Acknowledge(Adopt(t), m.from)
    ELSE Report(t, m.from)

-----------------------------------------------------------------------------
(* Phase 1, discovery: discovery.rs                                         *)

IsBehind(theirs, own) == ~Less(own, theirs)

CompleteDiscovery(t) ==
    LET stage == t.n.role.stage
        behind == {s \in Server :
            stage[s].kind = "Synchronizing" /\ IsBehind(stage[s].report.credentials, Credentials(t.n))}
    IN  IF ~IsQuorum(behind \cup {t.self}) THEN t
        ELSE ForPeers(Acknowledge(Adopt([t EXCEPT !.n.role.phase = "Synchronization"]), t.self), Synchronize)

Lead(t, highest) ==
    LET u == Accept(t, Max(highest, t.n.accepted) + 1, t.self)
    IN  CompleteDiscovery(Heartbeat([u EXCEPT !.n.role = Leading(End(t.n.log))]))

OnAckEpoch(t, m) ==
    IF ~Leads(t.n) \/ m.epoch # t.n.accepted THEN t
    ELSE LET matched == t.n.role.matched[m.from]
             credentials == m.report.credentials
             u == [t EXCEPT !.n.role.stage[m.from] = Synchronizing(m.report, FALSE)]
         IN  IF \/ matched # Nil /\ (credentials[1] < m.epoch \/ credentials[3] < matched)
                \/ t.n.role.stage[m.from] = Synchronizing(m.report, TRUE)
             THEN t
             ELSE IF IsIn(t.n, "Discovery") THEN CompleteDiscovery(u) ELSE Synchronize(u, m.from)

OnRejected(t, m) ==
    IF Leads(t.n) /\ m.epoch > t.n.accepted THEN [Accept(t, m.epoch, Nil) EXCEPT !.n.role = Looking(FALSE)] ELSE t

\* Whether a message of the accepted epoch is from a leader that must not count this server.
IsRival(n, m) == m.kind = "NewEpoch" /\ ~m.discovered /\ n.promise # m.from

FromLeader(t, m) ==
    IF m.epoch < t.n.accepted THEN Send(t, m.from, "Rejected", NoFields)
    ELSE IF m.epoch = t.n.accepted /\ IsRival(t.n, m) THEN t
    ELSE LET u == IF m.epoch > t.n.accepted THEN [Accept(t, m.epoch, m.from) EXCEPT !.n.role = Following(m.from)]
                  ELSE IF t.n.role.kind = "Following" /\ t.n.role.leader = m.from THEN t
                  ELSE [t EXCEPT !.n.role = Following(m.from)]
         IN  CASE m.kind = "NewEpoch" -> Report(u, m.from)
               [] m.kind = "Trunc" -> OnTrunc(u, m)
               [] m.kind = "Diff" -> OnDiff(u, m)
               [] m.kind = "Snap" -> OnSnap(u, m)
               [] m.kind = "NewLeader" -> OnNewLeader(u, m)
               [] m.kind = "Propose" -> OnPropose(u, m)

-----------------------------------------------------------------------------
(* Phase 0, election: election.rs.  With more than three servers the        *)
(* machine waits briefly before it leads; that wait is left out.            *)

Notify(t, p) == Send(t, p, "Notification", [credentials |-> Credentials(t.n)])

OnElectionTimeout(t) == IF Elects THEN ForPeers([t EXCEPT !.n.role = Looking(FALSE)], Notify) ELSE Lead(t, 0)

OnNotification(t, m) ==
    LET hasGivenUp == t.n.role.kind = "Following" /\ t.n.role.leader = m.from /\ m.epoch >= t.n.accepted
        u == IF hasGivenUp THEN [t EXCEPT !.n.role = Looking(FALSE)] ELSE t
    IN  IF u.n.role.kind # "Looking" THEN u
        ELSE IF Less(Append(Credentials(u.n), u.self), Append(m.credentials, m.from))
        THEN Send(u, m.from, "FollowerInfo", [replyTo |-> m.epoch])
        ELSE IF u.n.role.abstains THEN u ELSE Notify(u, m.from)

\* Support counts only in the epoch in which it was requested.
OnFollowerInfo(t, m) ==
    IF \/ m.replyTo # t.n.accepted
       \/ t.n.role.kind # "Looking" \/ t.n.role.abstains \/ m.from \in t.n.role.supporters
    THEN t
    ELSE LET u == [t EXCEPT !.n.role.supporters = @ \cup {m.from}, !.n.role.highest = Max(@, m.epoch)]
         IN  IF IsQuorum(u.n.role.supporters \cup {t.self}) THEN Lead(u, u.n.role.highest) ELSE u

Handle(t, m) ==
    CASE m.kind = "Notification" -> OnNotification(t, m)
      [] m.kind = "FollowerInfo" -> OnFollowerInfo(t, m)
      [] m.kind = "AckEpoch" -> OnAckEpoch(t, m)
      [] m.kind = "Rejected" -> OnRejected(t, m)
      [] m.kind = "Ack" -> OnAck(t, m)
      [] OTHER -> FromLeader(t, m)

-----------------------------------------------------------------------------
(* The gate: messages wait for the batches before them.                     *)

Wait(promises, messages, needs) ==
    LET last == Len(promises)
    IN  IF messages = {} THEN promises
        ELSE IF promises # <<>> /\ promises[last].needs = needs
        THEN [promises EXCEPT ![last].messages = @ \cup messages]
        ELSE Append(promises, [needs |-> needs, messages |-> messages])

Absorb(c, t) ==
    LET batches == IF t.records = <<>> THEN c.unsynced ELSE Append(c.unsynced, t.records)
    IN  [n |-> t.n, unsynced |-> batches, sent |-> c.sent \cup t.now,
         promised |-> Wait(Wait(c.promised, t.before, Len(c.unsynced)), t.after, Len(batches))]

\* Releases the messages that are due.  A batch has at most one message of a server to itself, which is handled at once.
RECURSIVE Release(_, _)
Release(s, c) ==
    LET first == Head(c.promised)
        own == {m \in first.messages : m.to = s}
        rest == [c EXCEPT !.promised = Tail(@), !.sent = @ \cup (first.messages \ own)]
    IN  IF c.promised = <<>> \/ first.needs > 0 THEN c
        ELSE IF own = {} THEN Release(s, rest)
        ELSE Release(s, Absorb(rest, Handle(Turn(s, rest.n), CHOOSE m \in own : TRUE)))

Core(s) == [n |-> node[s], unsynced |-> unsynced[s], promised |-> promised[s], sent |-> {}]

\* Bound by \E rather than LET, which TLC would evaluate again at each use.
Becomes(s, c) ==
    \E r \in {Release(s, c)} :
        /\ node' = [node EXCEPT ![s] = r.n]
        /\ unsynced' = [unsynced EXCEPT ![s] = r.unsynced]
        /\ promised' = [promised EXCEPT ![s] = r.promised]
        /\ net' = net \cup r.sent
        /\ leaders' = leaders \cup
            IF Leads(r.n) /\ ~IsIn(r.n, "Discovery") THEN {<<r.n.accepted, s>>} ELSE {}
        /\ proposed' = proposed \cup
            {[index |-> i, txn |-> Txn(r.n.log, i), after |-> r.n.commit] :
                i \in IF Leads(r.n) THEN (End(node[s].log) + 1)..End(r.n.log) ELSE {}}
        /\ delivered' = delivered \cup
            {[index |-> i, txn |-> Txn(r.n.log, i)] : i \in (r.n.log.base[2] + 1)..r.n.commit}

Takes(s, turn) == node[s].up /\ Becomes(s, Absorb(Core(s), turn)) /\ UNCHANGED disk

-----------------------------------------------------------------------------
(* The actions.                                                             *)

InitWith(disks, committed) ==
    /\ disk = disks
    /\ node = [s \in Server |-> Start(disks[s])]
    /\ unsynced = [s \in Server |-> <<>>]
    /\ promised = [s \in Server |-> <<>>]
    /\ net = {}
    /\ leaders = {}
    /\ proposed = {}
    /\ delivered = {[index |-> i, txn |-> committed[i]] : i \in DOMAIN committed}

At(s) == Turn(s, node[s])

Receive(m) == Takes(m.to, Handle(At(m.to), m))
TimeOut(s) == node[s].up /\ ~Leads(node[s]) /\ Takes(s, OnElectionTimeout(At(s)))
GiveUp(s) == node[s].up /\ IsIn(node[s], "Discovery") /\ Takes(s, [At(s) EXCEPT !.n.role = Looking(TRUE)])
Beat(s) == node[s].up /\ Leads(node[s]) /\ Takes(s, Heartbeat(At(s)))
Submit(s, value) ==
    node[s].up /\ IsIn(node[s], "Broadcast") /\ Takes(s, [At(s) EXCEPT !.n.role.queue = Append(@, value)])
Flush(s) == node[s].up /\ Leads(node[s]) /\ node[s].role.queue # <<>> /\ Takes(s, Propose(At(s)))

Apply(d, r) ==
    CASE r.kind = "Epochs" -> [d EXCEPT !.accepted = r.accepted, !.promise = r.promise, !.current = r.current]
      [] r.kind = "Append" -> [d EXCEPT !.log = Splice(@, r.after, r.txns)]
      [] r.kind = "SnapshotPart" /\ r.part = 1 -> [d EXCEPT !.log = Log(r.at, <<>>)]
      [] OTHER -> d

RECURSIVE ApplyAll(_, _)
ApplyAll(d, records) == IF records = <<>> THEN d ELSE ApplyAll(Apply(d, Head(records)), Tail(records))

Sync(s) ==
    /\ unsynced[s] # <<>>
    /\ disk' = [disk EXCEPT ![s] = ApplyAll(@, Head(unsynced[s]))]
    /\ Becomes(s, [Core(s) EXCEPT
            !.unsynced = Tail(@),
            !.promised = [i \in 1..Len(@) |-> [@[i] EXCEPT !.needs = Max(@ - 1, 0)]]])

Crash(s) ==
    /\ node[s].up
    /\ node' = [node EXCEPT ![s] = Down]
    /\ unsynced' = [unsynced EXCEPT ![s] = <<>>]
    /\ promised' = [promised EXCEPT ![s] = <<>>]
    /\ UNCHANGED <<disk, net, leaders, proposed, delivered>>

Recover(s) ==
    /\ ~node[s].up
    /\ node' = [node EXCEPT ![s] = Start(disk[s])]
    /\ UNCHANGED <<disk, unsynced, promised, net, leaders, proposed, delivered>>

-----------------------------------------------------------------------------
(* The properties of section III of the paper, and of the disks.            *)

OneLeaderPerEpoch == \A a, b \in leaders : a[1] = b[1] => a = b

\* Servers deliver without gaps, so this implies the paper's agreement too.
TotalOrder == \A a, b \in delivered : a.index = b.index => a = b

\* The transactions of epochs without a leader in `leaders' are those of the initial disks.
Integrity ==
    \A d \in delivered :
        (\E l \in leaders : l[1] <= d.txn.epoch) => \E p \in proposed : p.index = d.index /\ p.txn = d.txn

LocalPrimaryOrder ==
    \A d \in delivered, p \in proposed :
        p.txn.epoch = d.txn.epoch /\ p.index < d.index => [index |-> p.index, txn |-> p.txn] \in delivered

GlobalPrimaryOrder == \A a, b \in delivered : a.txn.epoch < b.txn.epoch => a.index < b.index

PrimaryIntegrity == \A d \in delivered, p \in proposed : d.txn.epoch < p.txn.epoch => d.index <= p.after

CommittedIsDurable ==
    \A d \in delivered : IsQuorum({s \in Server : Contains(disk[s].log, <<d.txn.epoch, d.index>>)})

\* The sender's disk supports what each message claims.
ReleasedIsBacked ==
    \A m \in net :
        LET d == disk[m.from]
        IN  \/ d.accepted > m.epoch
            \/ /\ d.accepted = m.epoch
               /\ m.kind = "Ack" => d.current = m.epoch /\ End(d.log) >= m.matched
=============================================================================

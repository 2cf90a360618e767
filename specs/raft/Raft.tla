-------------------------------- MODULE Raft --------------------------------
(***************************************************************************)
(* Raft, as implemented by the machine in crates/protocols/raft: the       *)
(* paper's protocol with pre-vote, check-quorum, pipelined replication,    *)
(* client sessions, reads by read index and by lease, snapshots,           *)
(* leadership transfer and membership changes.                             *)
(*                                                                         *)
(* Most specifications of Raft write to the disk and send in one step,     *)
(* which a real server cannot do. This one has the machine's step size:    *)
(*                                                                         *)
(*   - One event (a message, a timer or a client's command) is one step.   *)
(*   - A step changes volatile state and submits a batch of records to the *)
(*     disk. Sync later makes the batch durable, atomically.               *)
(*   - A step's messages are promises: they are sent once all earlier      *)
(*     batches are durable. Messages that claim nothing about unsynced     *)
(*     records, such as a leader's appends, are sent at once               *)
(*     (dissertation, section 10.2.1).                                     *)
(*   - A crash loses volatile state, unsynced batches and unsent promises. *)
(*   - A server handles a message to itself in the step that releases it.  *)
(*     This is how it learns that its own records are durable.             *)
(*                                                                         *)
(* The network is the set of all messages ever sent, and receiving removes *)
(* nothing. Loss, delay, reordering and duplication therefore need no      *)
(* actions.                                                                *)
(*                                                                         *)
(* Timers have no duration: an armed timer may fire at any moment. The     *)
(* state determines which timers are armed, so they need no variable.      *)
(*                                                                         *)
(* A snapshot replaces a prefix of the log, and its content is determined  *)
(* by that prefix. The specification therefore keeps the whole log, and    *)
(* `base' is the number of entries that exist only as a snapshot.          *)
(*                                                                         *)
(* References: Ongaro and Ousterhout, "In Search of an Understandable      *)
(* Consensus Algorithm" (2014); Ongaro's dissertation (2014).              *)
(***************************************************************************)
EXTENDS Integers, Sequences, FiniteSets

CONSTANTS
    Server,         \* all servers that are ever members
    Nil,            \* no server
    Session,        \* client sessions, open from the start
    PreVote,        \* whether an election begins with a pre-vote
    CheckQuorum,    \* whether a leader steps down without contact to a majority
    BatchEntries,   \* the maximum number of entries in one append
    WindowEntries   \* the maximum number of unacknowledged entries per follower

ASSUME /\ PreVote \in BOOLEAN /\ CheckQuorum \in BOOLEAN
       /\ BatchEntries > 0 /\ WindowEntries > 0
       /\ Nil \notin Server

VARIABLES
    node,       \* volatile: the machine of each server, or Down
    disk,       \* durable: the term, vote, log and snapshot of each server
    unsynced,   \* per server, the batches of records that are not durable yet
    promised,   \* per server, the messages that wait for batches to be durable
    net,        \* every message sent to another server
    decided,    \* ghost: every entry ever committed, with the term it was committed in
    acked,      \* ghost: the writes that a leader has answered
    answers     \* ghost: for each answered read, the required and the actual commit index

vars == <<node, disk, unsynced, promised, net, decided, acked, answers>>

-----------------------------------------------------------------------------
(* Helpers.                                                                *)

Max(a, b) == IF a >= b THEN a ELSE b
Min(a, b) == IF a <= b THEN a ELSE b
IsPrefix(s, t) == Len(s) <= Len(t) /\ SubSeq(t, 1, Len(s)) = s
IsMajority(S, V) == 2 * Cardinality(S \cap V) > Cardinality(V)

(***************************************************************************)
(* Configurations: crates/protocols/raft/src/members.rs. Decisions need a  *)
(* majority of the voters, and in a joint configuration also a majority of *)
(* the outgoing voters. While new members catch up, `next' is the future   *)
(* set of voters.                                                          *)
(***************************************************************************)
Settled(voters) == [voters |-> voters, outgoing |-> {}, next |-> {}]
Joint(members) == [voters |-> members.next, outgoing |-> members.voters, next |-> {}]
IsSettled(members) == members.outgoing = {} /\ members.next = {}
Voting(members) == members.voters \cup members.outgoing
Everybody(members) == Voting(members) \cup members.next
Decide(members, S) ==
    /\ IsMajority(S, members.voters)
    /\ members.outgoing = {} \/ IsMajority(S, members.outgoing)

\* The initial members. A .cfg file may override this.
Founders == Server

\* The highest value of f that a quorum has reached.
Reached(members, f) ==
    LET values == {f[s] : s \in DOMAIN f}
        by(v) == {s \in DOMAIN f : f[s] >= v}
    IN  CHOOSE v \in values :
            /\ Decide(members, by(v))
            /\ \A w \in values : Decide(members, by(w)) => w <= v

(***************************************************************************)
(* Entries, logs and positions. An entry is a no-op, a write with a        *)
(* session and a sequence number, or a configuration, which is stored in   *)
(* the field `session'. Sessions are open from the start: opening one      *)
(* would be one more kind of entry, with no effect on other sessions.      *)
(***************************************************************************)
Noop == [session |-> Nil, sequence |-> 0]
IsWrite(entry) == entry.sequence > 0
IsMembers(entry) == entry.sequence = 0 /\ entry.session # Nil

\* The index of the latest configuration in the log; 0 for the initial one.
MembersAt(log) ==
    LET changes == {i \in 1..Len(log) : IsMembers(log[i])}
    IN  IF changes = {} THEN 0 ELSE CHOOSE i \in changes : \A j \in changes : j <= i

\* The configuration in effect is the latest in the log, committed or not.
MembersOf(log) ==
    LET at == MembersAt(log) IN IF at = 0 THEN Settled(Founders) ELSE log[at].session

TermAt(log, index) == IF index = 0 THEN 0 ELSE log[index].term
Position(log, index) == [term |-> TermAt(log, index), index |-> index]
Last(log) == Position(log, Len(log))
Contains(log, position) ==
    position.index <= Len(log) /\ TermAt(log, position.index) = position.term

\* Section 5.4.1: the later term wins, and within a term the longer log.
UpToDate(p, q) == p.term > q.term \/ (p.term = q.term /\ p.index >= q.index)

Splice(log, after, entries) == SubSeq(log, 1, after) \o entries

\* How many of the entries after `prev' the log already has.
Matching(log, prev, entries) ==
    LET agree(n) == \A i \in 1..n :
            prev + i <= Len(log) /\ log[prev + i].term = entries[i].term
    IN  CHOOSE n \in 0..Len(entries) :
            agree(n) /\ (n = Len(entries) \/ ~agree(n + 1))

\* The last position at or before `index' whose term is at most `term'. The result is
\* position 0 if a snapshot has replaced that entry on server `n'.
LastAtMost(n, index, term) ==
    LET within == {i \in 1..Min(index, Len(n.log)) : n.log[i].term <= term}
        last == Cardinality(within)             \* terms ascend along a log
    IN  Position(n.log, IF last < n.base THEN 0 ELSE last)

(***************************************************************************)
(* The log alone determines which entries take effect. A retried write     *)
(* does not, nor does a write whose session has a later sequence number    *)
(* (section 8; dissertation, section 6.3).                                 *)
(***************************************************************************)
TakesEffect(log, index) ==
    LET entry == log[index]
    IN  /\ IsWrite(entry)
        /\ \A i \in 1..(index - 1) :
              log[i].session = entry.session => log[i].sequence < entry.sequence

-----------------------------------------------------------------------------
(***************************************************************************)
(* The volatile state of one server. The field `lead' has the state of a   *)
(* leader, and is reset when the server steps down.                        *)
(***************************************************************************)
NoLead == [first |-> 0]

\* Whether leaders request lease promises and answer reads under a lease. A .cfg file
\* may override this.
Leases == FALSE

\* The snapshot that is being written: the term of the leader that sends it (0 for the
\* server's own), its last entry, and the number of parts written.
NoIncoming == [term |-> 0, at |-> Position(<<>>, 0), parts |-> 0]

\* A lease promise: the server votes for no candidate other than this leader.
GivenTo(leader) == [given |-> TRUE, to |-> leader]
NotGiven == [given |-> FALSE, to |-> Nil]
MayVoteFor(n, candidate) == n.word.given => n.word.to = candidate

Start(durable) ==
    [role |-> "Follower", term |-> durable.term, vote |-> durable.vote,
     log |-> durable.log, base |-> durable.base, incoming |-> NoIncoming,
     commit |-> durable.base, leader |-> Nil, votes |-> {}, lead |-> NoLead,
     \* A restarted server may have made a lease promise before it crashed.
     word |-> IF Leases /\ durable.term > 0 THEN GivenTo(Nil) ELSE NotGiven]

Down == [role |-> "Down"]

\* The snapshot part that was last sent to a peer whose flow is "Snapshot".
NoPart == [at |-> 0, part |-> 0]

\* A leader's initial progress for a member. `since' is the read round in which the
\* member was added, or 0 at the election. Responses of earlier rounds belong to an
\* earlier membership, and possibly to another disk.
Unknown(next, since) ==
    [matched |-> 0, next |-> next, flow |-> "Probe", sends |-> NoPart,
     round |-> 0, active |-> TRUE, since |-> since, promised |-> 0]

\* The fields of a lease:
\*   asked: the number of the latest request for promises
\*   runs: whether the lease period that began with that request is still running
\*   held: whether the previous period was still running at that request, so that
\*     responses to the previous request count
\*   over: whether the followers were released from their promises
\*   asks: whether a request will be sent at the end of the turn
NoLease == [asked |-> 0, runs |-> FALSE, held |-> FALSE, over |-> FALSE, asks |-> FALSE]

NewLead(log) ==
    [first |-> Len(log) + 1,        \* the first entry of this leader's term
     proposals |-> <<Noop>>,        \* the entries that the next Replicate appends
     successor |-> Nil,             \* the target of a leadership transfer
     reads |-> <<>>,                \* reads that wait for their round
     round |-> 0,                   \* the latest read round that was sent
     lease |-> NoLease,
     progress |-> [p \in Everybody(MembersOf(log)) |-> Unknown(Len(log) + 1, 0)]]

Up(s) == node[s].role # "Down"
Leads(n) == n.role = "Leader"
IsLeader(s) == Leads(node[s])

(***************************************************************************)
(* A turn accumulates the handling of one event: the state `n' of server   *)
(* `self', the records to persist, and the messages to send. A promise     *)
(* made before the turn's first record does not wait for the turn's batch. *)
(***************************************************************************)
Turn(s, n) ==
    [self |-> s, n |-> n, records |-> <<>>, before |-> {}, after |-> {},
     now |-> {}, said |-> {}]

Persist(t, record) == [t EXCEPT !.records = Append(@, record)]

Promise(t, message) ==
    IF t.records = <<>> THEN [t EXCEPT !.before = @ \cup {message}]
                        ELSE [t EXCEPT !.after  = @ \cup {message}]

PromiseAll(t, messages) ==
    IF t.records = <<>> THEN [t EXCEPT !.before = @ \cup messages]
                        ELSE [t EXCEPT !.after  = @ \cup messages]

\* The servers that a candidate asks for votes, and those that a leader replicates to.
Electors(t) == Voting(MembersOf(t.n.log)) \ {t.self}
Peers(t) == DOMAIN t.n.lead.progress \ {t.self}

-----------------------------------------------------------------------------
(* Elections: crates/protocols/raft/src/election.rs                        *)

Enter(t, term, vote) ==
    Persist([t EXCEPT !.n.term = term, !.n.vote = vote],
            [kind |-> "Vote", term |-> term, vote |-> vote])

Follow(t, leader) ==
    [t EXCEPT !.n.role = "Follower", !.n.leader = leader, !.n.votes = {},
              !.n.lead = NoLead]

CatchUpWith(t, term) == Enter(Follow(t, Nil), term, Nil)

Stand(t) ==
    LET term == t.n.term + 1
        standing == [t EXCEPT !.n.role = "Candidate", !.n.votes = {}, !.n.leader = Nil]
        request(p) == [kind |-> "RequestVote", from |-> t.self, to |-> p,
                       term |-> term, last |-> Last(t.n.log)]
        \* The candidate's own vote counts only once it is durable, like any other.
        own == [kind |-> "Voted", from |-> t.self, to |-> t.self,
                term |-> term, granted |-> TRUE]
    IN  PromiseAll(Enter(standing, term, t.self), {request(p) : p \in Electors(t)} \cup {own})

AskForPreVotes(t) ==
    LET asking == [t EXCEPT !.n.role = "PreCandidate", !.n.votes = {t.self}]
        request(p) == [kind |-> "RequestPreVote", from |-> t.self, to |-> p,
                       term |-> t.n.term + 1, last |-> Last(t.n.log)]
    IN  IF Decide(MembersOf(t.n.log), {t.self})
        THEN Stand(asking)
        ELSE PromiseAll(asking, {request(p) : p \in Electors(t)})

\* The timer fires twice. First the server forgets its leader, which lets it vote for
\* other candidates. Then it starts an election itself.
OnElectionTimeout(t) ==
    IF t.n.leader # Nil THEN [t EXCEPT !.n.leader = Nil]
    ELSE IF t.self \notin Voting(MembersOf(t.n.log)) \/ ~MayVoteFor(t.n, t.self) THEN t
    ELSE IF PreVote     THEN AskForPreVotes(t)
    ELSE Stand(t)

OnRequestPreVote(t, m) ==
    LET granted == m.term > t.n.term /\ t.n.leader = Nil /\ UpToDate(m.last, Last(t.n.log))
    \* A refusal carries the voter's own term, so that a candidate left behind catches up.
    IN  Promise(t, [kind |-> "PreVoted", from |-> t.self, to |-> m.from,
                    term |-> IF granted THEN m.term ELSE t.n.term, granted |-> granted])

OnPreVoted(t, m) ==
    LET votes == t.n.votes \cup {m.from}
    IN  IF ~m.granted THEN IF m.term > t.n.term THEN CatchUpWith(t, m.term) ELSE t
        ELSE IF t.n.role # "PreCandidate" \/ m.term # t.n.term + 1 THEN t
        ELSE IF Decide(MembersOf(t.n.log), votes) THEN Stand([t EXCEPT !.n.votes = votes])
        ELSE [t EXCEPT !.n.votes = votes]

OnRequestVote(t, m) ==
    LET steps == Leads(t.n) /\ t.n.lead.successor = m.from      \* a transfer to this candidate
        \* A removed member gets no heartbeats, and requests votes until it is stopped.
        shielded == PreVote \/ CheckQuorum \/ MembersAt(t.n.log) > 0
        undisturbed == shielded /\ t.n.leader # Nil /\ m.term > t.n.term /\ ~steps
        ahead == m.term > t.n.term
        u == IF ahead
             THEN LET f == Follow(t, Nil) IN [f EXCEPT !.n.term = m.term, !.n.vote = Nil]
             ELSE t
        granted == /\ m.term = u.n.term
                   /\ u.n.vote \in {Nil, m.from}
                   /\ u.n.leader = Nil
                   /\ UpToDate(m.last, Last(u.n.log))
        newly == granted /\ u.n.vote = Nil
        v == IF ahead \/ newly
             THEN Enter(u, u.n.term, IF newly THEN m.from ELSE u.n.vote)
             ELSE u
    IN  IF undisturbed THEN t
        ELSE Promise(v, [kind |-> "Voted", from |-> t.self, to |-> m.from,
                         term |-> v.n.term, granted |-> granted])

-----------------------------------------------------------------------------
(* Replication: crates/protocols/raft/src/replication.rs                   *)

\* An append with the entries after `prev', up to `upto'.
Appending(n, self, peer, prev, upto) ==
    [kind |-> "Append", from |-> self, to |-> peer, term |-> n.term,
     prev |-> Position(n.log, prev), entries |-> SubSeq(n.log, prev + 1, upto),
     commit |-> n.commit, round |-> n.lead.round]

Flows(pr, flow) == [pr EXCEPT !.flow = flow, !.sends = NoPart]

\* The number of parts of a snapshot. A .cfg file may override this.
Parts == 1

\* Sends one part of the leader's snapshot, if that part exists.
SendPart(n, self, peer, pr, part) ==
    [pr |-> [pr EXCEPT !.flow = "Snapshot", !.sends = [at |-> n.base, part |-> part]],
     messages |->
        IF part >= Parts THEN {}
        ELSE {[kind |-> "Install", from |-> self, to |-> peer, term |-> n.term,
               log |-> SubSeq(n.log, 1, n.base), part |-> part]}]

\* Sends the first part of the snapshot to a peer that needs compacted entries.
\* OnInstalling sends each further part when the previous one is acknowledged.
\* Retransmissions need no action, because the network keeps every message.
SendSnapshot(n, self, peer, pr, announce) ==
    LET sending == pr.flow = "Snapshot" /\ pr.sends.at = n.base
        first == SendPart(n, self, peer, pr, 0)
        heartbeat == Appending(n, self, peer, n.base, n.base)
    IN  [pr |-> IF sending THEN pr ELSE first.pr,
         messages |-> (IF sending THEN {} ELSE first.messages)
                        \cup (IF announce THEN {heartbeat} ELSE {})]

(***************************************************************************)
(* The appends that the leader sends to one peer: as many as the peer's    *)
(* flow allows, and at least one if `announce' is set. Until the peer's    *)
(* log is known to match, only one is in flight: the flow is "Probe", then *)
(* "Awaiting".                                                             *)
(***************************************************************************)
RECURSIVE Burst(_, _, _, _, _)
Burst(n, self, peer, pr, announce) ==
    LET inFlight == (pr.next - 1) - pr.matched
        room == CASE pr.flow = "Awaiting" /\ ~announce -> 0
                  [] pr.flow \in {"Probe", "Awaiting", "Snapshot"} -> BatchEntries
                  [] OTHER -> Max(0, WindowEntries - inFlight)
        prev == pr.next - 1
        upto == Min(prev + Min(room, BatchEntries), Len(n.log))
        message == Appending(n, self, peer, prev, upto)
        sent == IF pr.flow = "Stream" THEN [pr EXCEPT !.next = upto + 1]
                                      ELSE Flows(pr, "Awaiting")
        rest == Burst(n, self, peer, sent, FALSE)
    IN  IF pr.next <= n.base THEN SendSnapshot(n, self, peer, pr, announce)
        ELSE IF ~announce /\ (room = 0 \/ pr.next > Len(n.log))
        THEN [pr |-> pr, messages |-> {}]
        ELSE [pr |-> rest.pr, messages |-> rest.messages \cup {message}]

SendAppends(t, peers, announce) ==
    LET burst(p) == Burst(t.n, t.self, p, t.n.lead.progress[p], announce)
        bursts == [p \in peers |-> burst(p)]
    IN  [t EXCEPT
            !.n.lead.progress =
                [p \in DOMAIN @ |-> IF p \in peers THEN bursts[p].pr ELSE @[p]],
            \* Appends are sent at once. They claim only the sender's term, which was
            \* durable before the sender requested votes.
            !.now = @ \cup UNION {bursts[p].messages : p \in peers}]

CommitTo(t, index) == [t EXCEPT !.n.commit = Max(@, Min(index, Len(t.n.log)))]

(***************************************************************************)
(* An entry of the leader's own term that a majority has on disk is        *)
(* committed, and with it all before.  An older one may still be replaced: *)
(* section 5.4.2, Figure 8.                                                *)
(***************************************************************************)
DurableOnMajority(n) ==
    Reached(MembersOf(n.log), [p \in DOMAIN n.lead.progress |-> n.lead.progress[p].matched])

AdvanceCommit(t) ==
    LET durable == DurableOnMajority(t.n)
    IN  IF TermAt(t.n.log, durable) = t.n.term THEN CommitTo(t, durable) ELSE t

(***************************************************************************)
(* Reads: crates/protocols/raft/src/read.rs. A read is answered from the   *)
(* applied state when two conditions hold: a majority has confirmed the    *)
(* leader in a round that began after the read arrived, and the read index *)
(* is applied. The ghost `must' is the highest index that any server had   *)
(* committed when the read arrived.                                        *)
(***************************************************************************)
RECURSIVE AnswerReads(_)
AnswerReads(t) ==
    LET reads == t.n.lead.reads
        rounds == [p \in DOMAIN t.n.lead.progress |-> t.n.lead.progress[p].round]
        confirmed == Reached(MembersOf(t.n.log), rounds)
        answer == [must |-> Head(reads).must, saw |-> t.n.commit]
    IN  IF reads # <<>> /\ Head(reads).round <= confirmed /\ Head(reads).index <= t.n.commit
        THEN AnswerReads([t EXCEPT !.n.lead.reads = Tail(@), !.said = @ \cup {answer}])
        ELSE t

(***************************************************************************)
(* Leases: crates/protocols/raft/src/lease.rs. A leader asks its followers *)
(* not to vote for another candidate for some time. While a majority has   *)
(* promised this, no other leader can be elected, and the leader answers   *)
(* reads without a round.                                                  *)
(***************************************************************************)
Answered(n, self, question) ==
    LET progress == n.lead.progress
    IN  Decide(MembersOf(n.log),
               {p \in DOMAIN progress : p = self \/ progress[p].promised >= question})

\* The number of the earliest request whose responses count for the lease.
CountsFrom(lease) == IF lease.held THEN lease.asked - 1 ELSE lease.asked

HoldsLease(n, self) == n.lead.lease.runs /\ Answered(n, self, CountsFrom(n.lead.lease))

AskForPromises(t) ==
    LET lease == t.n.lead.lease
        anew == [lease EXCEPT !.asked = @ + 1, !.runs = TRUE, !.held = lease.runs]
        asked == IF ~lease.runs \/ Answered(t.n, t.self, lease.asked) THEN anew ELSE lease
        question(p) == [kind |-> "Lease", from |-> t.self, to |-> p, term |-> t.n.term,
                        number |-> asked.asked]
    IN  [t EXCEPT !.n.lead.lease = [asked EXCEPT !.asks = FALSE],
                  !.now = @ \cup {question(p) : p \in Peers(t)}]

\* A heartbeat only schedules the request, because the server may have been paused and
\* its lease timer may be overdue.
PlanToAsk(t) ==
    IF Leases /\ ~t.n.lead.lease.over THEN [t EXCEPT !.n.lead.lease.asks = TRUE] ELSE t

\* Runs at the end of a turn, after all due timers have fired. Reads that the lease
\* covers need no round.
UseLease(t) ==
    LET confirmed(reads) == [i \in 1..Len(reads) |-> [reads[i] EXCEPT !.round = 0]]
        used == IF HoldsLease(t.n, t.self) THEN [t EXCEPT !.n.lead.reads = confirmed(@)] ELSE t
    IN  IF t.n.lead.lease.asks THEN AskForPromises(used) ELSE used

NotRunning(lease) == [lease EXCEPT !.runs = FALSE, !.held = FALSE]

OnLease(t, m) ==
    IF ~Leases \/ m.term # t.n.term \/ t.n.leader # m.from THEN t
    ELSE [t EXCEPT !.n.word = GivenTo(m.from),
                   !.now = @ \cup {[kind |-> "Promised", from |-> t.self, to |-> m.from,
                                    term |-> m.term, number |-> m.number]}]

\* A follower that has acknowledged nothing may restart without a term, and would then
\* not honour its promise. Its promise therefore does not count.
OnPromised(t, m) ==
    IF ~Leads(t.n) \/ m.term # t.n.term
       \/ t.n.lead.progress[m.from].matched = 0
    THEN t
    ELSE [t EXCEPT !.n.lead.progress[m.from].promised = Max(@, m.number)]

RoundWanted(lead) == lead.reads # <<>> /\ lead.reads[Len(lead.reads)].round > lead.round

BeginRound(t) ==
    IF RoundWanted(t.n.lead)
    THEN [t EXCEPT !.n.lead.round = @ + 1,
                   !.n.lead.progress[t.self].round = t.n.lead.round + 1]
    ELSE t

\* Until an entry of its own term is committed, a leader does not know what
\* earlier leaders committed (dissertation, section 6.4).
ReadIndex(n) == Max(n.commit, n.lead.first)

\* Tracks the members of a new configuration. The progress of an added member starts
\* afresh, even if it was a member before.
Adopt(t, next) ==
    LET all == Everybody(MembersOf(t.n.log))
        known == t.n.lead.progress
        new == all \ DOMAIN known
        round == IF new = {} THEN t.n.lead.round ELSE t.n.lead.round + 1
        lease == IF new = {} THEN t.n.lead.lease ELSE NotRunning(t.n.lead.lease)
        of(p) == IF p \in new THEN Unknown(next, round)
                 ELSE IF p = t.self /\ new # {} THEN [known[p] EXCEPT !.round = round]
                 ELSE known[p]
    IN  [t EXCEPT !.n.lead.round = round, !.n.lead.lease = lease,
                  !.n.lead.progress = [p \in all |-> of(p)]]

\* Persists all queued proposals as one record, and sends them to every follower.
OnReplicate(t) ==
    LET announce == RoundWanted(t.n.lead)
        begun == BeginRound(t)
        after == Len(t.n.log)
        \* Commands are held back during a transfer, so that the target can catch up.
        proposals == IF t.n.lead.successor = Nil THEN t.n.lead.proposals ELSE <<>>
        entries == [i \in 1..Len(proposals) |->
                       [term |-> t.n.term, session |-> proposals[i].session,
                        sequence |-> proposals[i].sequence]]
        longer == [begun EXCEPT !.n.log = @ \o entries, !.n.lead.proposals = <<>>]
        changes == \E i \in 1..Len(entries) : IsMembers(entries[i])
        written == Persist(IF changes THEN Adopt(longer, after + 1) ELSE longer,
                           [kind |-> "Append", after |-> after, entries |-> entries])
        \* The leader's acknowledgement to itself arrives once the record is durable.
        counted == Promise(written,
                           [kind |-> "Appended", from |-> t.self, to |-> t.self,
                            term |-> t.n.term, matched |-> after + Len(entries), round |-> 0])
        sending == IF entries = <<>> THEN begun ELSE counted
        \* The quorum may have changed, so the commit index may advance.
    IN  AnswerReads(AdvanceCommit(SendAppends(sending, Peers(sending), announce)))

(***************************************************************************)
(* Leadership transfer: crates/protocols/raft/src/hand_over.rs. Once the   *)
(* target has the whole log, the leader releases all followers. The target *)
(* starts an election at once, and the others may vote for it although     *)
(* they have a live leader.                                                *)
(***************************************************************************)
SetFree(t) ==
    LET to == t.n.lead.successor
        word(p) == [kind |-> "HandOver", from |-> t.self, to |-> p, term |-> t.n.term,
                    successor |-> to]
    IN  IF to = Nil THEN t
        ELSE IF t.n.lead.progress[to].matched < Len(t.n.log) THEN t
        ELSE [t EXCEPT !.now = @ \cup {word(p) : p \in Peers(t)},
                       !.n.lead.lease = IF Leases THEN [NotRunning(@) EXCEPT !.over = TRUE, !.asks = FALSE]
                                         ELSE @]

OnHandOver(t, m) ==
    LET released == IF m.term = t.n.term /\ t.n.word = GivenTo(m.from)
                    THEN [t EXCEPT !.n.word = NotGiven] ELSE t
        free == [released EXCEPT !.n.leader = Nil]
    IN  IF m.term # t.n.term \/ t.n.leader # m.from THEN released
        ELSE IF m.successor = t.self THEN Stand(free)
        ELSE free

OnVoted(t, m) ==
    LET votes == t.n.votes \cup {m.from}
        leading == [t EXCEPT !.n.role = "Leader", !.n.leader = t.self, !.n.votes = {},
                             !.n.lead = NewLead(t.n.log)]
    IN  IF m.term > t.n.term THEN CatchUpWith(t, m.term)
        ELSE IF m.term < t.n.term \/ ~m.granted \/ t.n.role # "Candidate" THEN t
        ELSE IF Decide(MembersOf(t.n.log), votes) THEN OnReplicate(leading)
        ELSE [t EXCEPT !.n.votes = votes]

OnQuorumCheck(t) ==
    LET progress == t.n.lead.progress
        heard == {p \in DOMAIN progress : p = t.self \/ progress[p].active}
    IN  IF Decide(MembersOf(t.n.log), heard)
        THEN [t EXCEPT !.n.lead.progress = [p \in DOMAIN @ |-> [@[p] EXCEPT !.active = FALSE]]]
        ELSE Follow(t, Nil)

Conflicted(t, m, hint) ==
    [kind |-> "Conflicted", from |-> t.self, to |-> m.from, term |-> t.n.term,
     refused |-> m.prev.index, hint |-> hint, round |-> m.round]

OnAppend(t, m) ==
    LET caught == IF m.term > t.n.term THEN CatchUpWith(t, m.term) ELSE t
        u == Follow(caught, m.from)
        matched == m.prev.index + Len(m.entries)
        known == Matching(u.n.log, m.prev.index, m.entries)
        after == m.prev.index + known
        news == SubSeq(m.entries, known + 1, Len(m.entries))
        written == IF news = <<>> THEN u
                   ELSE Persist([u EXCEPT !.n.log = Splice(@, after, news)],
                                [kind |-> "Append", after |-> after, entries |-> news])
        appended == [kind |-> "Appended", from |-> t.self, to |-> m.from,
                     term |-> u.n.term, matched |-> matched, round |-> m.round]
    IN  IF m.term < t.n.term
        THEN Promise(t, Conflicted(t, m, Position(<<>>, 0)))    \* the sender's term is over
        ELSE IF Leads(t.n) /\ m.term = t.n.term THEN t
        ELSE IF ~Contains(u.n.log, m.prev)
        THEN Promise(u, Conflicted(u, m, LastAtMost(u.n, m.prev.index - 1, m.prev.term)))
        ELSE IF news # <<>> /\ after < u.n.commit THEN u
        ELSE CommitTo(Promise(written, appended), Min(m.commit, matched))

\* Whether m is a response to this leader's term. `Heard' handles later terms.
Answers(n, m) == Leads(n) /\ m.term = n.term /\ m.round <= n.lead.round

Heard(t, m) ==
    IF m.term > t.n.term THEN CatchUpWith(t, m.term)
    ELSE IF Answers(t.n, m) /\ m.round >= t.n.lead.progress[m.from].since
    THEN [t EXCEPT !.n.lead.progress[m.from].active = TRUE,
                   !.n.lead.progress[m.from].round = Max(@, m.round)]
    ELSE t

(***************************************************************************)
(* Membership changes: crates/protocols/raft/src/change.rs. Each step of a *)
(* change is an entry. It is appended only after the previous              *)
(* configuration and an entry of the leader's own term are committed.      *)
(***************************************************************************)
MayAppendMembers(n) ==
    Leads(n) /\ n.lead.successor = Nil /\ Max(MembersAt(n.log), n.lead.first) <= n.commit

AppendMembers(t, members) ==
    OnReplicate([t EXCEPT !.n.lead.proposals = Append(@, [session |-> members, sequence |-> 0])])

HandOverTo(t, to) ==
    LET replicated == OnReplicate(t) IN SetFree([replicated EXCEPT !.n.lead.successor = to])

\* Each learner is at most one window of entries behind.
HaveLearned(n) ==
    LET members == MembersOf(n.log)
    IN  \A p \in members.next \ members.voters :
            LET matched == n.lead.progress[p].matched
            IN  matched >= MembersAt(n.log) /\ matched + WindowEntries >= Len(n.log)

\* Takes the next step of a change. A leader that is being removed transfers its
\* leadership, and its successor takes the last step.
GoOnChanging(t) ==
    LET members == MembersOf(t.n.log)
        progress == t.n.lead.progress
        inStep == {p \in members.voters \ {t.self} : progress[p].flow = "Stream"}
        rank(p) == <<IF progress[p].active THEN 1 ELSE 0, progress[p].matched>>
        above(p, q) == rank(p)[1] > rank(q)[1]
                        \/ (rank(p)[1] = rank(q)[1] /\ rank(p)[2] >= rank(q)[2])
        best == CHOOSE p \in inStep : \A q \in inStep : above(p, q)
    IN  IF IsSettled(members) THEN t
        ELSE IF ~MayAppendMembers(t.n) THEN t
        ELSE IF members.outgoing = {}
        THEN IF HaveLearned(t.n) THEN AppendMembers(t, Joint(members)) ELSE t
        ELSE IF t.self \in members.voters THEN AppendMembers(t, Settled(members.voters))
        ELSE IF inStep = {} THEN t
        ELSE HandOverTo(t, best)

\* An operator requests these voters. Requesting the current voters cancels a change
\* whose new members do not catch up; the leader also does so after a timeout.
OnChangeMembers(t, voters) ==
    LET members == MembersOf(t.n.log)
        learning == [voters |-> members.voters, outgoing |-> {}, next |-> voters]
    IN  IF ~IsSettled(members) THEN AppendMembers(t, Settled(voters))
        ELSE AppendMembers(t, IF voters \subseteq members.voters THEN Joint(learning) ELSE learning)

OnAppended(t, m) ==
    LET u == Heard(t, m)
        pr == u.n.lead.progress[m.from]
        matched == Max(pr.matched, m.matched)
        next == Max(pr.next, matched + 1)
        known == [pr EXCEPT !.matched = matched, !.next = next]
        v == [u EXCEPT !.n.lead.progress[m.from] =
                IF m.matched + 1 >= next THEN Flows(known, "Stream") ELSE known]
        w == SendAppends(AdvanceCommit(v), {m.from} \ {t.self}, FALSE)
        closer == matched > pr.matched /\ u.n.lead.successor = m.from
        \* The acknowledgement of a snapshot has no round, so an append confirms it.
        asked == [u EXCEPT !.n.lead.progress[m.from] =
                    Flows([pr EXCEPT !.next = pr.sends.at + 1], "Probe")]
    IN  IF ~Answers(t.n, m) \/ m.matched > Len(t.n.log) THEN u
        ELSE IF m.round < pr.since
        THEN IF pr.flow = "Snapshot" THEN SendAppends(asked, {m.from}, TRUE) ELSE u
        ELSE GoOnChanging(AnswerReads(IF closer THEN SetFree(w) ELSE w))

OnConflicted(t, m) ==
    LET agree == LastAtMost(t.n, m.hint.index, m.hint.term).index
        u == Heard(t, m)
        pr == u.n.lead.progress[m.from]
        stale == m.refused <= pr.matched \/ m.refused >= pr.next \/ m.round < pr.since
        next == Max(Min(agree + 1, m.refused), pr.matched + 1)
        v == [u EXCEPT !.n.lead.progress[m.from] = Flows([pr EXCEPT !.next = next], "Probe")]
    IN  IF ~Answers(t.n, m) THEN u
        ELSE AnswerReads(IF stale THEN u ELSE SendAppends(v, {m.from}, FALSE))

-----------------------------------------------------------------------------
(***************************************************************************)
(* Snapshots: crates/protocols/raft/src/snapshot.rs. A server writes its   *)
(* own snapshot, or its leader's, part by part. It keeps its log until the *)
(* last part is written. A restart discards an incomplete snapshot.        *)
(***************************************************************************)

Begin(t, term, at) ==
    Persist([t EXCEPT !.n.incoming = [term |-> term, at |-> at, parts |-> 0]],
            [kind |-> "SnapshotBegun", at |-> at, own |-> term = 0,
             term |-> t.n.term, vote |-> t.n.vote])

\* Writes the next part of the snapshot that replaces `log'.
WritePart(t, log) ==
    LET part == t.n.incoming.parts
        written == Persist([t EXCEPT !.n.incoming.parts = @ + 1],
                           [kind |-> "SnapshotPart", log |-> log, part |-> part])
        has == Contains(t.n.log, Last(log))
        complete ==
            Persist([written EXCEPT !.n.incoming = NoIncoming, !.n.base = Len(log),
                                    !.n.log = IF has THEN @ ELSE log,
                                    !.n.commit = IF has THEN @ ELSE Len(log)],
                    [kind |-> "SnapshotComplete", log |-> log])
    IN  IF part + 1 = Parts THEN complete ELSE written

\* The last index of a snapshot that the server takes now.
Reach(n) == n.commit

\* Entries after a snapshot are written again, because all earlier records will be
\* released.
RECURSIVE WriteAnew(_, _)
WriteAnew(t, after) ==
    LET upto == Min(after + BatchEntries, Len(t.n.log))
        record == [kind |-> "Append", after |-> after,
                   entries |-> SubSeq(t.n.log, after + 1, upto)]
    IN  IF after >= Len(t.n.log) THEN t ELSE WriteAnew(Persist(t, record), upto)

OnTakeSnapshot(t) ==
    LET upto == Reach(t.n)
        receives == t.n.incoming.term = t.n.term /\ t.n.incoming # NoIncoming
        sends == Leads(t.n) /\ \E p \in DOMAIN t.n.lead.progress :
                    LET pr == t.n.lead.progress[p] IN pr.active /\ pr.flow = "Snapshot"
    IN  IF upto <= t.n.base \/ receives \/ sends THEN t
        ELSE WriteAnew(Begin(t, 0, Position(t.n.log, upto)), upto)

\* A part of the leader's snapshot.  The answer waits for the disk.
OnInstall(t, m) ==
    LET at == Last(m.log)
        caught == IF m.term > t.n.term THEN CatchUpWith(t, m.term) ELSE t
        u == Follow(caught, m.from)
        received(n) == IF n.incoming.term = m.term /\ n.incoming.at = at
                       THEN n.incoming.parts ELSE 0
        begun == IF received(u.n) = 0 /\ m.part = 0 THEN Begin(u, m.term, at) ELSE u
        written == IF m.part = received(begun.n) THEN WritePart(begun, m.log) ELSE begun
        installing == [kind |-> "Installing", from |-> t.self, to |-> m.from, term |-> u.n.term,
                       at |-> at, next |-> received(written.n)]
        appended == [kind |-> "Appended", from |-> t.self, to |-> m.from, term |-> u.n.term,
                     matched |-> at.index, round |-> 0]
        \* Discards a partial snapshot from a leader, which is no longer needed.
        done(v) == IF v.n.incoming.term = 0 THEN v ELSE [v EXCEPT !.n.incoming = NoIncoming]
        refused == [kind |-> "Conflicted", from |-> t.self, to |-> m.from, term |-> t.n.term,
                    refused |-> at.index, hint |-> Position(<<>>, 0), round |-> 0]
    IN  IF m.term < t.n.term THEN Promise(t, refused)
        ELSE IF Leads(t.n) /\ m.term = t.n.term THEN t
        ELSE IF Contains(u.n.log, at) THEN Promise(done(u), appended)
        ELSE IF at.index <= u.n.commit THEN u
        ELSE IF Contains(written.n.log, at) THEN Promise(done(written), appended)
        ELSE Promise(written, installing)

\* The peer's disk has the parts before `next'.
OnInstalling(t, m) ==
    LET heard == [from |-> m.from, term |-> m.term, round |-> 0]
        u == Heard(t, heard)
        pr == u.n.lead.progress[m.from]
        due == pr.flow = "Snapshot" /\ pr.sends.at = m.at.index /\ pr.sends.part # m.next
        sent == SendPart(u.n, t.self, m.from, pr, IF m.at.index = u.n.base THEN m.next ELSE 0)
    IN  IF ~Answers(t.n, heard) \/ ~due THEN u
        ELSE [u EXCEPT !.n.lead.progress[m.from] = sent.pr, !.now = @ \cup sent.messages]

\* Responses from non-members are ignored. Requests are not, because the receiver's log
\* may not yet have the configuration that adds the sender.
IsAnswer(m) == m.kind \in {"PreVoted", "Voted", "Appended", "Conflicted", "Installing", "Promised"}

\* A server that has made a lease promise ignores these from other candidates.
IsCandidates(m) == m.kind \in {"RequestPreVote", "RequestVote"}

Handle(t, m) ==
    CASE IsAnswer(m) /\ m.from \notin Everybody(MembersOf(t.n.log)) -> t
      [] IsCandidates(m) /\ ~MayVoteFor(t.n, m.from) -> t
      [] m.kind = "RequestPreVote" -> OnRequestPreVote(t, m)
      [] m.kind = "PreVoted"       -> OnPreVoted(t, m)
      [] m.kind = "RequestVote"    -> OnRequestVote(t, m)
      [] m.kind = "Voted"          -> OnVoted(t, m)
      [] m.kind = "Append"         -> OnAppend(t, m)
      [] m.kind = "Appended"       -> OnAppended(t, m)
      [] m.kind = "Conflicted"     -> OnConflicted(t, m)
      [] m.kind = "Install"        -> OnInstall(t, m)
      [] m.kind = "Installing"     -> OnInstalling(t, m)
      [] m.kind = "HandOver"       -> OnHandOver(t, m)
      [] m.kind = "Lease"          -> OnLease(t, m)
      [] m.kind = "Promised"       -> OnPromised(t, m)

-----------------------------------------------------------------------------
(***************************************************************************)
(* The gate is the only place that enforces "persist before send". A       *)
(* server `c' consists of its machine, its unsynced batches, its promises, *)
(* and the messages and answers of this step. Promises that wait for the   *)
(* same number of batches are released together, so they are merged.       *)
(***************************************************************************)
Vow(promises, messages, needs) ==
    LET last == Len(promises)
    IN  IF messages = {} THEN promises
        ELSE IF promises # <<>> /\ promises[last].needs = needs
        THEN [promises EXCEPT ![last].messages = @ \cup messages]
        ELSE Append(promises, [needs |-> needs, messages |-> messages])

Absorb(c, t) ==
    LET batches == IF t.records = <<>> THEN c.unsynced ELSE Append(c.unsynced, t.records)
    IN  [n |-> t.n, unsynced |-> batches,
         promised |-> Vow(Vow(c.promised, t.before, Len(c.unsynced)), t.after, Len(batches)),
         sent |-> c.sent \cup t.now, said |-> c.said \cup t.said]

\* Releases the due promises in order, and handles the server's messages to itself. A
\* promise has at most one of those, because each comes with its own batch.
RECURSIVE Release(_, _)
Release(s, c) ==
    LET first == Head(c.promised)
        own == {m \in first.messages : m.to = s}
        rest == [c EXCEPT !.promised = Tail(@), !.sent = @ \cup (first.messages \ own)]
    IN  IF c.promised = <<>> \/ first.needs > 0 THEN c
        ELSE IF own = {} THEN Release(s, rest)
        ELSE Release(s, Absorb(rest, Handle(Turn(s, rest.n), CHOOSE m \in own : TRUE)))

Core(s) ==
    [n |-> node[s], unsynced |-> unsynced[s], promised |-> promised[s], sent |-> {}, said |-> {}]

\* Extends `decided' by the newly committed entries, each with the term of the server
\* that committed it first.
Committed(n) ==
    decided \o [i \in 1..(n.commit - Len(decided)) |->
                   [entry |-> n.log[Len(decided) + i], by |-> n.term]]

\* A leader answers a write when it applies it, or finds that it was applied before. A
\* write whose session has a later sequence number is refused instead.
NewlyAcked(before, n) ==
    LET answered(i) ==
            /\ IsWrite(n.log[i])
            /\ \A j \in 1..i : n.log[j].session = n.log[i].session
                                => n.log[j].sequence <= n.log[i].sequence
    IN  IF ~Leads(n) THEN {}
        ELSE {[session |-> n.log[i].session, sequence |-> n.log[i].sequence] :
                 i \in {j \in (before + 1)..n.commit : answered(j)}}

\* Sets server s to c, after releasing all due promises. The result is bound by \E
\* rather than LET, which TLC would evaluate again at each use in an action.
Becomes(s, c) ==
    \E r \in {Release(s, c)} :
        /\ node' = [node EXCEPT ![s] = r.n]
        /\ unsynced' = [unsynced EXCEPT ![s] = r.unsynced]
        /\ promised' = [promised EXCEPT ![s] = r.promised]
        /\ net' = net \cup r.sent
        /\ decided' = IF r.n.commit > Len(decided) THEN Committed(r.n) ELSE decided
        /\ acked' = acked \cup NewlyAcked(node[s].commit, r.n)
        /\ answers' = answers \cup r.said

Takes(s, turn) == Becomes(s, Absorb(Core(s), turn)) /\ UNCHANGED disk

-----------------------------------------------------------------------------
(* The actions.                                                            *)

Init ==
    /\ disk = [s \in Server |-> [term |-> 0, vote |-> Nil, log |-> <<>>, base |-> 0]]
    /\ node = [s \in Server |-> Start(disk[s])]
    /\ unsynced = [s \in Server |-> <<>>]
    /\ promised = [s \in Server |-> <<>>]
    /\ net = {}
    /\ decided = <<>>
    /\ acked = {}
    /\ answers = {}

Receive(m) == Up(m.to) /\ Takes(m.to, Handle(Turn(m.to, node[m.to]), m))

\* Armed at every server that does not lead.
Timeout(s) == Up(s) /\ ~IsLeader(s) /\ Takes(s, OnElectionTimeout(Turn(s, node[s])))

\* A heartbeat makes its receivers follow s again, so a transfer releases them again.
Heartbeat(s) ==
    /\ IsLeader(s)
    /\ LET t == Turn(s, node[s])
       IN  Takes(s, SetFree(PlanToAsk(SendAppends(t, Peers(t), TRUE))))

QuorumCheck(s) == CheckQuorum /\ IsLeader(s) /\ Takes(s, OnQuorumCheck(Turn(s, node[s])))

(***************************************************************************)
(* A write and its replication are two actions, because they are two       *)
(* events of the machine. If the server is deposed or crashes in between,  *)
(* the write has no effect.                                                *)
(***************************************************************************)
ClientWrite(s, write) ==
    IsLeader(s) /\ Takes(s, Turn(s, [node[s] EXCEPT !.lead.proposals = Append(@, write)]))

ClientRead(s) ==
    /\ IsLeader(s)
    /\ LET n == node[s]
           read == [round |-> n.lead.round + 1, index |-> ReadIndex(n), must |-> Len(decided)]
       IN  Takes(s, Turn(s, [n EXCEPT !.lead.reads = Append(@, read)]))

Replicate(s) ==
    /\ IsLeader(s)
    /\ \/ node[s].lead.proposals # <<>> /\ node[s].lead.successor = Nil
       \/ RoundWanted(node[s].lead)
       \/ node[s].lead.lease.asks
    /\ Takes(s, OnReplicate(UseLease(Turn(s, node[s]))))

\* An operator or a shutdown transfers the leadership to a follower whose log matches.
HandOver(s, to) ==
    /\ IsLeader(s) /\ to \in MembersOf(node[s].log).voters \ {s}
    /\ node[s].lead.progress[to].flow = "Stream"
    /\ Takes(s, HandOverTo(Turn(s, node[s]), to))

\* The transfer has timed out.
GoOn(s) ==
    /\ IsLeader(s) /\ node[s].lead.successor # Nil
    /\ Takes(s, Turn(s, [node[s] EXCEPT !.lead.successor = Nil]))

\* The lease expires on the leader's clock.
LeaseEnds(s) ==
    /\ IsLeader(s) /\ node[s].lead.lease.runs
    /\ Takes(s, Turn(s, [node[s] EXCEPT !.lead.lease = NotRunning(@)]))

(***************************************************************************)
(* The only assumption about time: a promise outlasts the leases that rely *)
(* on it, although they run on different clocks. A restarted server waits  *)
(* as long as if it had just promised.                                     *)
(***************************************************************************)
MayEndPromise(s) ==
    \A l \in {u \in Server : IsLeader(u) /\ node[u].lead.lease.runs} :
        LET lead == node[l].lead
            first == CountsFrom(lead.lease)
            on_its_way(m) == /\ m.kind = "Promised" /\ m.from = s /\ m.to = l
                             /\ m.term = node[l].term /\ m.number >= first
        IN  /\ s \in DOMAIN lead.progress => lead.progress[s].promised < first
            /\ ~ \E m \in net : on_its_way(m)

PromiseEnds(s) ==
    /\ Up(s) /\ node[s].word.given /\ MayEndPromise(s)
    /\ Takes(s, Turn(s, [node[s] EXCEPT !.word = NotGiven]))

\* Requests that would be refused or would change nothing are omitted.
ChangeMembers(s, voters) ==
    /\ Up(s) /\ MayAppendMembers(node[s]) /\ voters # {}
    /\ LET members == MembersOf(node[s].log)
       IN  IF IsSettled(members) THEN voters # members.voters
           ELSE members.next # {} /\ voters = members.voters
    /\ Takes(s, OnChangeMembers(Turn(s, node[s]), voters))

\* A server may take a snapshot at any moment. The application encodes the state, and
\* returns it part by part.
TakeSnapshot(s) == Up(s) /\ Takes(s, OnTakeSnapshot(Turn(s, node[s])))

SavePart(s) ==
    /\ Up(s) /\ node[s].incoming.term = 0 /\ node[s].incoming # NoIncoming
    /\ Takes(s, WritePart(Turn(s, node[s]), SubSeq(node[s].log, 1, node[s].incoming.at.index)))

ApplyRecord(d, record) ==
    CASE record.kind \in {"Vote", "SnapshotBegun"} ->
            [d EXCEPT !.term = record.term, !.vote = record.vote]
      [] record.kind = "Append" -> [d EXCEPT !.log = Splice(@, record.after, record.entries)]
      [] record.kind = "SnapshotPart" -> d
      [] record.kind = "SnapshotComplete" ->
            [d EXCEPT !.base = Len(record.log),
                      !.log = IF Contains(@, Last(record.log)) THEN @ ELSE record.log]

RECURSIVE ApplyAll(_, _)
ApplyAll(d, records) ==
    IF records = <<>> THEN d ELSE ApplyAll(ApplyRecord(d, Head(records)), Tail(records))

\* The oldest batch becomes durable. A sync of several batches is several such steps.
Sync(s) ==
    /\ Up(s)
    /\ unsynced[s] # <<>>
    /\ disk' = [disk EXCEPT ![s] = ApplyAll(@, Head(unsynced[s]))]
    /\ Becomes(s, [Core(s) EXCEPT
            !.unsynced = Tail(@),
            !.promised = [i \in 1..Len(@) |-> [@[i] EXCEPT !.needs = Max(@ - 1, 0)]]])

Crash(s) ==
    /\ Up(s)
    /\ node' = [node EXCEPT ![s] = Down]
    /\ unsynced' = [unsynced EXCEPT ![s] = <<>>]
    /\ promised' = [promised EXCEPT ![s] = <<>>]
    /\ UNCHANGED <<disk, net, decided, acked, answers>>

Recover(s) ==
    /\ ~Up(s)
    /\ node' = [node EXCEPT ![s] = Start(disk[s])]
    /\ UNCHANGED <<disk, unsynced, promised, net, decided, acked, answers>>

Write == [session : Session, sequence : Nat \ {0}]

Next ==
    \/ \E m \in net : Receive(m)
    \/ \E s \in Server :
        \/ Timeout(s) \/ Heartbeat(s) \/ QuorumCheck(s) \/ Replicate(s)
        \/ \E to \in Server : HandOver(s, to)
        \/ GoOn(s) \/ LeaseEnds(s) \/ PromiseEnds(s)
        \/ \E voters \in SUBSET Server : ChangeMembers(s, voters)
        \/ \E write \in Write : ClientWrite(s, write)
        \/ ClientRead(s)
        \/ TakeSnapshot(s) \/ SavePart(s)
        \/ Sync(s) \/ Crash(s) \/ Recover(s)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* Invariants. The names are those of                                      *)
(* crates/protocols/raft/src/invariants.rs.                                *)

Alive == {s \in Server : Up(s)}
Leaders == {s \in Server : IsLeader(s)}

TypeOK ==
    /\ \A s \in Alive :
        LET n == node[s]
        IN  /\ n.role \in {"Follower", "PreCandidate", "Candidate", "Leader"}
            /\ n.term \in Nat /\ n.commit \in Nat
            /\ n.vote \in Server \cup {Nil} /\ n.leader \in Server \cup {Nil}
            /\ n.votes \subseteq Server
    /\ \A s \in Server :
        /\ disk[s].term \in Nat /\ disk[s].vote \in Server \cup {Nil}
        /\ \A i \in 1..Len(disk[s].log) : disk[s].log[i].term \in Nat \ {0}
        /\ \A i \in 1..Len(promised[s]) : promised[s][i].needs \in 1..Len(unsynced[s])
    /\ \A m \in net : m.from \in Server /\ m.to \in Server \ {m.from}

\* The invariants of a single server.
NodeIsSound ==
    \A s \in Alive :
        LET n == node[s]
        IN  /\ n.base <= n.commit /\ n.commit <= Len(n.log)
            /\ Last(n.log).term <= n.term
            /\ Leads(n) => s \in Voting(MembersOf(n.log))
            /\ Leads(n) => \A p \in DOMAIN n.lead.progress :
                LET pr == n.lead.progress[p]
                IN  /\ pr.matched <= Len(n.log)
                    /\ pr.matched < pr.next
                    /\ pr.next <= Len(n.log) + 1
                    /\ pr.round <= n.lead.round
                    /\ pr.promised <= n.lead.lease.asked

\* Disk and memory differ only by the unsynced batches.
RECURSIVE AfterSyncs(_, _)
AfterSyncs(d, batches) ==
    IF batches = <<>> THEN d ELSE AfterSyncs(ApplyAll(d, Head(batches)), Tail(batches))

DiskFollows ==
    \A s \in Alive :
        LET d == AfterSyncs(disk[s], unsynced[s])
        IN  /\ node[s].term = d.term /\ node[s].vote = d.vote
            /\ node[s].log = d.log /\ node[s].base = d.base

\* At most one leader in a term.
ElectionSafety ==
    \A s, u \in Leaders : node[s].term = node[u].term => s = u

\* Logs that share a position are identical up to it, in memory and on disk.
LogsMatch(a, b) ==
    \A i \in 1..Min(Len(a), Len(b)) :
        a[i].term = b[i].term => SubSeq(a, 1, i) = SubSeq(b, 1, i)

LogMatching ==
    LET logs == {node[s].log : s \in Alive} \cup {disk[s].log : s \in Server}
    IN  \A a, b \in logs : LogsMatch(a, b)

(***************************************************************************)
(* A leader has every entry that was committed in an earlier term. This    *)
(* refers to the term of the commit, not of the entry: a leader of term 2  *)
(* that does not know of term 3 may lack an entry of term 1 that the       *)
(* leader of term 3 committed.                                             *)
(***************************************************************************)
LeaderCompleteness ==
    \A s \in Leaders : \A i \in 1..Len(decided) :
        decided[i].by < node[s].term =>
            i <= Len(node[s].log) /\ node[s].log[i] = decided[i].entry

\* No two servers ever commit different entries at the same index.
StateMachineSafety ==
    \A s \in Alive :
        /\ node[s].commit <= Len(decided)
        /\ \A i \in 1..node[s].commit : node[s].log[i] = decided[i].entry

\* Every committed entry is on the disks of a quorum of the last committed
\* configuration. For entries after a joint configuration, a majority of the new voters
\* is enough, because the leader may already have left the joint configuration.
CommittedIsDurable ==
    LET log == [i \in 1..Len(decided) |-> decided[i].entry]
        members == MembersOf(log)
        decide(i, S) == IF i <= MembersAt(log) THEN Decide(members, S)
                                               ELSE IsMajority(S, members.voters)
        has(s, i) == i <= Len(disk[s].log) /\ disk[s].log[i] = decided[i].entry
    IN  \A i \in 1..Len(decided) : decide(i, {s \in Server : has(s, i)})

\* Whether disk d supports what message m claims about its sender. A disk with a later
\* term supports every claim of an earlier one.
Backed(m, d) ==
    CASE m.kind \in {"RequestPreVote", "PreVoted", "Promised"} -> TRUE
      [] m.kind \in {"RequestVote", "Append", "Conflicted", "Install", "Installing", "HandOver",
                     "Lease"} -> d.term >= m.term
      [] m.kind = "Voted" ->
            \/ d.term > m.term
            \/ d.term = m.term /\ (m.granted => d.vote = m.to)
      [] m.kind = "Appended" ->
            \/ d.term > m.term
            \/ d.term = m.term /\ Len(d.log) >= m.matched

ReleasedIsBacked == \A m \in net : Backed(m, disk[m.from])

\* An answered write takes effect once, and the writes of a session do so in order.
ExactlyOnce ==
    LET log == [i \in 1..Len(decided) |-> decided[i].entry]
        effective == {i \in 1..Len(log) : TakesEffect(log, i)}
        is(i, w) == log[i].session = w.session /\ log[i].sequence = w.sequence
    IN  /\ \A w \in acked : Cardinality({i \in effective : is(i, w)}) = 1
        /\ \A i, j \in effective :
              log[i].session = log[j].session /\ i < j => log[i].sequence < log[j].sequence

\* A read sees everything that was committed anywhere when it arrived.
ReadsAreLinearizable == \A answer \in answers : answer.saw >= answer.must

(* Properties of steps.                                                    *)

\* Server s is up before and after the step.
Runs(s) == Up(s) /\ node'[s].role # "Down"

LeaderAppendOnly ==
    [][\A s \in Server :
        /\ Runs(s) /\ IsLeader(s) /\ Leads(node'[s]) /\ node[s].term = node'[s].term
        => IsPrefix(node[s].log, node'[s].log)]_vars

MonotonicTermCommit ==
    [][\A s \in Server :
        /\ disk[s].term <= disk'[s].term
        /\ Runs(s) => node[s].term <= node'[s].term /\ node[s].commit <= node'[s].commit]_vars

VoteStands ==
    [][\A s \in Server :
        LET stands(a, b) == a.term = b.term /\ a.vote # Nil => b.vote = a.vote
        IN  stands(disk[s], disk'[s]) /\ (Runs(s) => stands(node[s], node'[s]))]_vars

CommittedStays ==
    [][\A s \in Server :
        Runs(s) => /\ Len(node'[s].log) >= node[s].commit
                   /\ SubSeq(node'[s].log, 1, node[s].commit)
                        = SubSeq(node[s].log, 1, node[s].commit)]_vars
=============================================================================

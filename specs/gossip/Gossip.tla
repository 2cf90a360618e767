------------------------------- MODULE Gossip -------------------------------
(***************************************************************************)
(* Replicas of a key-value map that accept writes alone, and converge by   *)
(* anti-entropy (crates/protocols/gossip).                                 *)
(*                                                                         *)
(* A write creates a version with a dot <<replica, count>>.  A replica's   *)
(* vector covers the writes that it has applied.  A replica that learns of *)
(* unknown writes pulls a delta, and applies it when all parts are there.  *)
(* A delete is a version, which is purged when all members have it.        *)
(*                                                                         *)
(* Unless Timely is set, a delivered message stays in the network, so it   *)
(* may arrive late, often or never.                                        *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets

CONSTANTS
    N,           \* the number of replicas
    Outsiders,   \* the replicas that no other replica counts as a member
    RunRounds,   \* the replicas that send digests and purge
    Allowed,     \* the possible writes, each as three digits: its replica, its key, and 1 for a delete
    MaxWrites,
    MaxInFlight, \* beyond this number of messages, one must be lost first
    MaxFaults,
    SmallParts,  \* whether a part has only one version
    Timely,      \* whether a delivery consumes its message, and timers wait for an empty network
    Nil

VARIABLES
    node,        \* the state of each replica
    net,
    writes,      \* history: each version, with the vector of its replica after the write
    faults       \* the restarts so far, and in a timely run also the lost messages

vars == <<node, net, writes, faults>>

Nodes == 1..N
Members(n) == Nodes \ (Outsiders \cup {n})

Max(S) == CHOOSE x \in S : \A y \in S : x >= y

-----------------------------------------------------------------------------
(* Vectors and dots *)

Zero == [n \in Nodes |-> 0]
Has(v, dot) == dot[2] <= v[dot[1]]
Covers(v, w) == \A n \in Nodes : w[n] <= v[n]
Join(v, w) == [n \in Nodes |-> IF v[n] < w[n] THEN w[n] ELSE v[n]]
Meet(v, w) == [n \in Nodes |-> IF v[n] < w[n] THEN v[n] ELSE w[n]]
Precedes(a, b) == a[1] < b[1] \/ (a[1] = b[1] /\ a[2] < b[2])

-----------------------------------------------------------------------------
(* Deltas *)

DeltaOf(r, base) == [base |-> base, vector |-> r.vector, purged |-> r.purged]

(* A replica that lacks a purged tombstone can use only the whole state. *)
AppliesTo(delta, vector) == delta.base = Zero \/ (Covers(vector, delta.base) /\ Covers(vector, delta.purged))

BaseFor(r, theirs) == IF Covers(theirs, r.purged) THEN Meet(theirs, r.vector) ELSE Zero

(* The part of a delta of `versions' that follows the dot `after'. *)
Part(from, to, delta, versions, after) ==
    LET rest == {v \in versions : ~Has(delta.base, v.dot) /\ (after = Nil \/ Precedes(after, v.dot))}
        taken == IF SmallParts THEN {v \in rest : \A w \in rest : ~Precedes(w.dot, v.dot)} ELSE rest
        item(v) == [version |-> v, siblings |-> {w.dot : w \in {x \in versions \ {v} : x.key = v.key}}]
    IN [kind |-> "Part", from |-> from, to |-> to, vector |-> delta.vector,
        delta |-> delta, after |-> after, items |-> {item(v) : v \in taken}, last |-> taken = rest]

LastDot(items) == (CHOOSE i \in items : \A j \in items : ~Precedes(i.version.dot, j.version.dot)).version.dot

(* The sender has seen the version `v', and no longer has it. *)
IsReplaced(v, delta, items) ==
    /\ Has(delta.vector, v.dot)
    /\ \A i \in items : i.version # v /\ v.dot \notin i.siblings
    /\ delta.base = Zero \/ \E i \in items : i.version.key = v.key

IsNew(r, v) == ~Has(r.vector, v.dot)

Merged(r, delta, items) ==
    [r EXCEPT !.versions = {v \in @ : ~IsReplaced(v, delta, items)} \cup {v \in {i.version : i \in items} : IsNew(r, v)},
              !.vector = Join(@, delta.vector),
              !.purged = Join(@, delta.purged)]

-----------------------------------------------------------------------------
(* A step of a replica is a function of a turn: the replica's number, its  *)
(* state, and the messages that it has sent in this step.                  *)

NoPeer == [reported |-> Zero, confirmed |-> Zero, offering |-> FALSE, incoming |-> Nil, outgoing |-> Nil]

Started(vector, purged, versions) ==
    [vector |-> vector, purged |-> purged, versions |-> versions,
     peer |-> [n \in Nodes |-> NoPeer], pulling |-> Nil, unpushed |-> Nil]

Turn(n) == [id |-> n, r |-> node[n], out |-> {}]

(* Equal to F(t), but TLC evaluates t only once.  Under ENABLED it would evaluate t at each of its uses. *)
Then(t, F(_)) == CHOOSE result \in {F(u) : u \in {t}} : TRUE

Short(kind, t, to) == [kind |-> kind, from |-> t.id, to |-> to, vector |-> t.r.vector]
Send(t, messages) == [t EXCEPT !.out = @ \cup messages]

(* A report counts only when this replica has every write in it.  Then it  *)
(* has all of the peer's writes that are concurrent with a tombstone.      *)
Confirm(t) ==
    [t EXCEPT !.r.peer = [n \in Nodes |->
        IF Covers(t.r.vector, @[n].reported)
        THEN [@[n] EXCEPT !.confirmed = t.r.peer[n].reported, !.offering = FALSE]
        ELSE @[n]]]

Pull(t, to) ==
    LET incoming == t.r.peer[to].incoming
        resume == IF incoming = Nil THEN Nil ELSE [delta |-> incoming.delta, after |-> LastDot(incoming.items)]
    IN [t EXCEPT !.r.peer[to].offering = FALSE,
                 !.r.pulling = IF @ = Nil THEN to ELSE @,
                 !.out = @ \cup {[kind |-> "Pull", from |-> t.id, to |-> to, vector |-> t.r.vector, resume |-> resume]}]

(* Pulls from the next peer after `previous' that offers unknown writes. *)
StartPull(t, previous) ==
    LET offering == {n \in Nodes : t.r.peer[n].offering}
        later == {n \in offering : n > previous}
        first(S) == CHOOSE n \in S : \A m \in S : n <= m
    IN IF t.r.pulling # Nil \/ offering = {} THEN t
       ELSE Pull(t, first(IF later = {} THEN offering ELSE later))

Continue(t, previous) == Then(Then(t, Confirm), LAMBDA u : StartPull(u, previous))

EndPull(t) == Continue([t EXCEPT !.r.pulling = Nil], t.r.pulling)

OnDigest(t, m) ==
    IF Covers(t.r.vector, m.vector) /\ t.r.vector # m.vector THEN Send(t, {Short("Digest", t, m.from)}) ELSE t

(* All parts of a delta are taken from one copy of the data. *)
OnPull(t, m) ==
    LET running == t.r.peer[m.from].outgoing
        source == IF running # Nil /\ AppliesTo(running.delta, m.vector) THEN running
                  ELSE [delta |-> DeltaOf(t.r, BaseFor(t.r, m.vector)), versions |-> t.r.versions]
        after == IF m.resume # Nil /\ m.resume.delta = source.delta THEN m.resume.after ELSE Nil
        part == Part(t.id, m.from, source.delta, source.versions, after)
    IN Send([t EXCEPT !.r.peer[m.from].outgoing = IF after = Nil /\ part.last THEN Nil ELSE source], {part})

(* The part is a whole delta, begins another one, or continues the incoming one without a gap. *)
IsExpected(incoming, m) ==
    \/ m.after = Nil /\ m.last
    \/ m.after = IF incoming # Nil /\ incoming.delta = m.delta THEN LastDot(incoming.items) ELSE Nil

DropObsolete(r) ==
    [r EXCEPT !.peer = [n \in Nodes |->
        IF @[n].incoming # Nil /\ Covers(r.vector, @[n].incoming.delta.vector)
        THEN [@[n] EXCEPT !.incoming = Nil]
        ELSE @[n]]]

Acknowledge(t, to) ==
    Then(Then(t, LAMBDA u : Send(u, {Short("Ack", u, to)})), LAMBDA u : IF u.r.pulling = to THEN EndPull(u) ELSE u)

OnPart(t, m) ==
    LET incoming == t.r.peer[m.from].incoming
        items == m.items \cup IF m.after = Nil \/ incoming = Nil THEN {} ELSE incoming.items
    IN IF Covers(t.r.vector, m.vector) THEN Acknowledge(t, m.from)
       ELSE IF ~AppliesTo(m.delta, t.r.vector) \/ ~IsExpected(incoming, m) THEN t
       ELSE IF m.last THEN Acknowledge([t EXCEPT !.r = Then(Merged(@, m.delta, items), DropObsolete)], m.from)
       ELSE Pull([t EXCEPT !.r.peer[m.from].incoming = [delta |-> m.delta, items |-> items]], m.from)

(* Every message reports its sender's vector. *)
Noted(m) ==
    LET t == Turn(m.to)
    IN [t EXCEPT !.r.peer[m.from].reported = m.vector,
                 !.r.peer[m.from].offering = @ \/ (m.kind # "Ack" /\ ~Covers(t.r.vector, m.vector)),
                 !.r.peer[m.from].outgoing = IF @ # Nil /\ Covers(m.vector, @.delta.vector) THEN Nil ELSE @]

(* The sender of an incomplete delta reports less than that delta, as it does after losing its disk. *)
DropOrphans(t) ==
    [t EXCEPT !.r.peer = [n \in Nodes |->
        IF @[n].incoming # Nil /\ ~Covers(@[n].reported, @[n].incoming.delta.vector)
        THEN [@[n] EXCEPT !.incoming = Nil]
        ELSE @[n]]]

IsStable(t, dot) == \A n \in Members(t.id) : Has(t.r.peer[n].confirmed, dot)

Purge(t) ==
    LET due == {v \in t.r.versions : v.deleted /\ IsStable(t, v.dot)}
    IN [t EXCEPT !.r.versions = @ \ due,
                 !.r.purged = [n \in Nodes |-> Max({@[n]} \cup {v.dot[2] : v \in {w \in due : w.dot[1] = n}})]]

-----------------------------------------------------------------------------
(* Actions *)

Init ==
    /\ node = [n \in Nodes |-> Started(Zero, Zero, {})]
    /\ net = {}
    /\ writes = {}
    /\ faults = 0

HasRoom == Cardinality(net) <= MaxInFlight
IsDue == HasRoom /\ (Timely => net = {})

Finish(turn, consumed) == \E t \in {turn} :
    /\ node' = [node EXCEPT ![t.id] = t.r]
    /\ net' = (IF Timely THEN net \ consumed ELSE net) \cup t.out
    /\ UNCHANGED <<writes, faults>>

Arrived(kind) == IF HasRoom THEN {m \in net : m.kind = kind} ELSE {}
Handles(m, On(_, _)) == Finish(Continue(Then(Noted(m), LAMBDA t : On(t, m)), 0), {m})

ReceivesDigest == \E m \in Arrived("Digest") : Handles(m, OnDigest)
ReceivesPull == \E m \in Arrived("Pull") : Handles(m, OnPull)
ReceivesPart == \E m \in Arrived("Part") : Handles(m, OnPart)
ReceivesAck == \E m \in Arrived("Ack") : Handles(m, LAMBDA t, ack : t)

Writes(code) ==
    LET n == code \div 100
        r == node[n]
        vector == [r.vector EXCEPT ![n] = @ + 1]
        new == [dot |-> <<n, vector[n]>>, key |-> (code \div 10) % 10, deleted |-> code % 10 = 1]
    IN /\ HasRoom /\ Cardinality(writes) < MaxWrites
       /\ node' = [node EXCEPT ![n].vector = vector,
                               ![n].versions = {v \in @ : v.key # new.key} \cup {new},
                               ![n].unpushed = IF @ = Nil THEN r.vector ELSE @]
       /\ writes' = writes \cup {[version |-> new, past |-> vector]}
       /\ UNCHANGED <<net, faults>>

(* New writes that do not fit into one part are announced by a digest. *)
Pushes(n) ==
    LET t == Turn(n)
        part(to) == Part(n, to, DeltaOf(t.r, t.r.unpushed), t.r.versions, Nil)
        message(to) == IF part(to).last THEN part(to) ELSE Short("Digest", t, to)
    IN /\ HasRoom /\ t.r.unpushed # Nil
       /\ Finish(Send([t EXCEPT !.r.unpushed = Nil], {message(to) : to \in Members(n)}), {})

RunsRound(n) ==
    IsDue /\ Finish(Send(Then(DropOrphans(Turn(n)), Purge), {Short("Digest", Turn(n), to) : to \in Members(n)}), {})

TimesOut(n) == IsDue /\ node[n].pulling # Nil /\ Finish(EndPull(Turn(n)), {})

Restarts(n) ==
    /\ HasRoom /\ faults < MaxFaults
    /\ node' = [node EXCEPT ![n] = Started(@.vector, @.purged, @.versions)]
    /\ faults' = faults + 1
    /\ UNCHANGED <<net, writes>>

Loses ==
    /\ IF Timely THEN faults < MaxFaults /\ faults' = faults + 1 ELSE ~HasRoom /\ UNCHANGED faults
    /\ \E m \in net : net' = net \ {m}
    /\ UNCHANGED <<node, writes>>

Receives == ReceivesDigest \/ ReceivesPull \/ ReceivesPart \/ ReceivesAck

Next ==
    \/ Receives \/ Loses
    \/ \E code \in Allowed : Writes(code)
    \/ \E n \in Nodes : Pushes(n) \/ TimesOut(n) \/ Restarts(n)
    \/ \E n \in RunRounds : RunsRound(n)

Spec == Init /\ [][Next]_vars

(* A timer that is due only between exchanges is not continuously enabled, so it needs strong fairness. *)
FairSpec ==
    /\ Spec
    /\ WF_vars(Receives)
    /\ SF_vars(\E n \in Nodes : Pushes(n) \/ TimesOut(n))
    /\ \A n \in RunRounds : SF_vars(RunsRound(n))

-----------------------------------------------------------------------------
(* Properties *)

Values(n) == {v \in node[n].versions : ~v.deleted}

(* The values that a replica must have, from the history alone: those that no write in its vector has replaced. *)
Current(n) ==
    LET applied == {w \in writes : Has(node[n].vector, w.version.dot)}
        replaces(u, w) == u # w /\ u.version.key = w.version.key /\ Has(u.past, w.version.dot)
    IN {w.version : w \in {x \in applied : ~x.version.deleted /\ \A u \in applied : ~replaces(u, x)}}

NoValueReturns == \A n \in Nodes : Values(n) \subseteq Current(n)

NoValueIsLost == \A n \in Nodes : Current(n) \subseteq Values(n)

CausallyClosed == \A n \in Nodes, w \in writes : Has(node[n].vector, w.version.dot) => Covers(node[n].vector, w.past)

PurgedIsEverywhere == Outsiders = {} => \A n, m \in Nodes : Covers(node[m].vector, node[n].purged)

(* The replicas become equal and free of tombstones, and then send only digests. *)
Converges ==
    <>[](/\ \A n \in Nodes : node[n].vector = node[1].vector /\ node[n].versions = Values(1)
         /\ \A m \in net : m.kind = "Digest")
=============================================================================

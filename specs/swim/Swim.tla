-------------------------------- MODULE Swim --------------------------------
(***************************************************************************)
(* SWIM with Lifeguard's refinements, with the steps of                    *)
(* crates/protocols/swim.  README.md relates the two.                      *)
(*                                                                         *)
(* A timer may fire at any moment MaxTimeouts times.  If Timely is TRUE,   *)
(* timers also fire without limit whenever no message is in flight.        *)
(***************************************************************************)
EXTENDS Integers, Sequences, FiniteSets

CONSTANTS
    Members,        \* the number of members, 2 or 3
    Probers,        \* the members up to this one start probes
    ExtraProbes,    \* whether every second probe goes to a suspect or the successor
    Gossips,        \* whether there are gossip messages beside those of the probes
    Transmissions,  \* how often a member sends one change
    Timely,
    Cut,            \* no message passes between the members of this set
    MaxTimeouts, MaxCrashes, MaxLosses

ASSUME Members \in 2..3

VARIABLES
    node,       \* volatile: the machine of each member, or Down
    disk,       \* durable: each member's generation
    waiting,    \* per member, the messages that leave once its generation is durable
    net,        \* the messages in flight
    spent       \* how much of the bounds the behaviour has used

vars == <<node, disk, waiting, net, spent>>

Server == 1..Members
None == 0
Max(a, b) == IF a >= b THEN a ELSE b
Min(a, b) == IF a <= b THEN a ELSE b
Least(S) == CHOOSE a \in S : \A b \in S : a <= b

\* The first element of S after s, going round.
After(s, S) == IF \E a \in S : a > s THEN Least({a \in S : a > s}) ELSE Least(S)

-----------------------------------------------------------------------------
(* A belief is <<generation, status>>.  The greater one prevails.          *)

Alive == 0
Suspected == 1
Dead == 2
Less(a, b) == a[1] < b[1] \/ (a[1] = b[1] /\ a[2] < b[2])

Peer(belief) == [belief |-> belief, accusers |-> {}, confirmed |-> FALSE, stages |-> 0]
Report(m, belief, accusers) == [member |-> m, belief |-> belief, accusers |-> accusers]
NoProbe == [target |-> None, gen |-> 0, indirect |-> FALSE, helpers |-> {}]
Down == [up |-> FALSE]

\* The confirmations that a suspicion waits for: the suspect and the first accuser give none.
Expected == Members - 2
StrainMax == 1

Start(s, durable) ==
    [up |-> TRUE, gen |-> durable + 1,
     peers |-> [m \in Server |-> Peer(<<0, Alive>>)],
     next |-> Least(Server \ {s}), extra |-> FALSE, probe |-> NoProbe,
     relays |-> [m \in Server |-> None],
     rumors |-> [m \in Server |-> IF m = s THEN Transmissions ELSE 0],
     strain |-> 0]

(* A turn t is one step under way: the member, its machine, and what it has sent. *)
Turn(s) == [self |-> s, n |-> node[s], sent |-> {}]
Others(t) == Server \ {t.self}
Status(t, m) == t.n.peers[m].belief[2]
With(t, status) == {m \in Others(t) : Status(t, m) = status}
Rumors(n) == {m \in Server : n.rumors[m] > 0}

-----------------------------------------------------------------------------
(* Dissemination.                                                          *)

Spread(t, m) == [t EXCEPT !.n.rumors[m] = Transmissions]

\* Lifeguard's buddy system: every message has the belief about its receiver.
Buddy(t, to) == {to}

SendWith(t, to, kind, target, further) ==
    LET subjects == (Buddy(t, to) \cup {target} \cup Rumors(t.n) \cup further) \ {None, t.self}
        message == [kind |-> kind, from |-> t.self, to |-> to, target |-> target, gen |-> t.n.gen,
                    reports |-> {Report(m, t.n.peers[m].belief, t.n.peers[m].accusers) : m \in subjects}]
    IN  [t EXCEPT !.sent = @ \cup {message},
                  !.n.rumors = [m \in Server |-> Max(t.n.rumors[m] - 1, 0)]]

Send(t, to, kind, target) == SendWith(t, to, kind, target, {})

RECURSIVE Gossip(_, _)
Gossip(t, partners) ==
    IF partners = {} \/ Rumors(t.n) = {} THEN t
    ELSE Gossip(Send(t, Least(partners), "Gossip", None), partners \ {Least(partners)})

-----------------------------------------------------------------------------
(* Suspicion and refutation.                                               *)

\* The accusers and the timeout of the earlier belief do not carry over.
Believe(t, m, belief) == Spread([t EXCEPT !.n.peers[m] = Peer(belief)], m)

\* Each confirmation saves one stage of the timeout, and the first stage always runs.
DeadIfDue(t, m) ==
    LET p == t.n.peers[m]
        confirmations == IF p.confirmed THEN Expected
                         ELSE Min(Max(Cardinality(p.accusers) - 1, 0), Expected)
    IN  IF p.stages + confirmations > Expected THEN Believe(t, m, <<p.belief[1], Dead>>) ELSE t

Confirm(t, r) ==
    LET new == r.accusers \ t.n.peers[r.member].accusers
        u == [t EXCEPT !.n.peers[r.member].accusers = @ \cup new,
                       !.n.peers[r.member].confirmed = @ \/ r.belief[2] = Dead]
    IN  DeadIfDue(IF new = {} THEN u ELSE Spread(u, r.member), r.member)

EndStage(t, m) == DeadIfDue([t EXCEPT !.n.peers[m].stages = @ + 1], m)

Strained(t) == [t EXCEPT !.n.strain = Min(@ + 1, StrainMax)]

Refute(t, belief) ==
    IF ~Less(<<t.n.gen, Alive>>, belief) THEN t
    ELSE LET u == IF belief[1] = t.n.gen THEN Strained(t) ELSE t
         IN  Spread([u EXCEPT !.n.gen = belief[1] + 1], t.self)

\* Another member's verdict of death is only a confirmed suspicion here.
Adopted(belief) == <<belief[1], Min(belief[2], Suspected)>>

IsStale(belief, known) == Less(belief, known)

Learn(t, r) ==
    LET known == t.n.peers[r.member].belief
        adopted == Adopted(r.belief)
        u == IF adopted = known THEN t ELSE Believe(t, r.member, adopted)
    IN  IF r.member = t.self THEN Refute(t, r.belief)
        ELSE IF IsStale(adopted, known) THEN t
        ELSE IF adopted[2] = Suspected THEN Confirm(u, r)
        ELSE u

\* Reports are about different members, so their order does not matter.
RECURSIVE LearnAll(_, _)
LearnAll(t, reports) ==
    IF reports = {} THEN t
    ELSE LET r == CHOOSE r \in reports : TRUE IN LearnAll(Learn(t, r), reports \ {r})

-----------------------------------------------------------------------------
(* Probing.                                                                *)

ExtraTarget(t) ==
    LET suspects == {m \in With(t, Suspected) : t.self \notin t.n.peers[m].accusers}
    IN  IF suspects # {} THEN After(t.self, suspects)
        ELSE IF With(t, Alive) # {} THEN After(t.self, With(t, Alive))
        ELSE None

\* Dead members keep their turn.
StartProbe(t) ==
    LET extra == IF t.n.extra THEN ExtraTarget(t) ELSE None
        target == IF extra # None THEN extra ELSE t.n.next
        u == [t EXCEPT !.n.extra = ExtraProbes /\ ~@,
                       !.n.next = IF extra # None THEN @ ELSE After(@, Others(t))]
        probe == [NoProbe EXCEPT !.target = target, !.gen = t.n.peers[target].belief[1]]
    IN  Send([u EXCEPT !.n.probe = probe], target, "Ping", None)

Helpers(t) == With(t, Alive) \ {t.n.probe.target}

\* With three members there is at most one helper.
AskHelpers(t) ==
    LET target == t.n.probe.target
        u == IF Helpers(t) = {} THEN t ELSE Send(t, Least(Helpers(t)), "PingRequest", target)
    IN  [Send(u, target, "Ping", None) EXCEPT !.n.probe.indirect = TRUE, !.n.probe.helpers = Helpers(t)]

\* A helper answers whether or not the target does, so its silence points to a fault of the prober.
ProbeFailed(t) ==
    LET probe == t.n.probe
    IN  Learn(IF probe.helpers = {} THEN t ELSE Strained(t),
              Report(probe.target, <<probe.gen, Suspected>>, {t.self}))

AdvanceProbe(t) ==
    IF t.n.probe = NoProbe THEN StartProbe(t)
    ELSE IF t.n.probe.indirect THEN StartProbe(ProbeFailed(t))
    ELSE AskHelpers(t)

Acknowledged(t, target) ==
    IF t.n.probe.target = target THEN [t EXCEPT !.n.probe = NoProbe, !.n.strain = Max(@ - 1, 0)] ELSE t

ForwardAck(t, target) ==
    LET origins == {m \in Server : t.n.relays[m] = target}
    IN  IF origins = {} THEN t
        ELSE Send([t EXCEPT !.n.relays[Least(origins)] = None], Least(origins), "IndirectAck", target)

Handle(turn, m) ==
    LET t == LearnAll(Learn(turn, Report(m.from, <<m.gen, Alive>>, {})), m.reports)
        isFirstContact == \E r \in m.reports : r.member = m.to /\ r.belief[1] = 0
    IN  CASE m.kind = "Ping" ->
                SendWith(t, m.from, "Ack", None, IF isFirstContact THEN With(t, Dead) ELSE {})
          [] m.kind = "Ack" -> ForwardAck(Acknowledged(t, m.from), m.from)
          [] m.kind = "PingRequest" -> Send([t EXCEPT !.n.relays[m.from] = m.target], m.target, "Ping", None)
          [] m.kind = "IndirectAck" -> Acknowledged(t, m.target)
          [] m.kind = "Nack" ->
                IF t.n.probe.target = m.target THEN [t EXCEPT !.n.probe.helpers = @ \ {m.from}] ELSE t
          [] m.kind = "Gossip" -> t

-----------------------------------------------------------------------------
(* The steps.  A member takes no event while its generation waits for the disk. *)

Up(s) == node[s].up
Running == {s \in Server : Up(s)}
IsSyncing(s) == Up(s) /\ node[s].gen > disk[s]
IsReady(s) == Up(s) /\ ~IsSyncing(s)

\* With timing, messages to a member that is down are dropped, so that the network can fall quiet.
Passing(messages) == {m \in messages : {m.from, m.to} # Cut /\ (Timely => Up(m.to))}

MustWait(s, n) == n.gen > disk[s]

\* The turn is bound by \E, because TLC would evaluate a LET anew at each use.
Takes(s, turn, received) ==
    \E t \in {turn} :
        /\ node' = [node EXCEPT ![s] = t.n]
        /\ waiting' = [waiting EXCEPT ![s] = IF MustWait(s, t.n) THEN t.sent ELSE {}]
        /\ net' = (net \ received) \cup (IF MustWait(s, t.n) THEN {} ELSE Passing(t.sent))
        /\ UNCHANGED disk

IsQuiet == net = {} /\ \A s \in Server : ~IsSyncing(s)
IsRelaying == \E s \in Running, m \in Server : node[s].relays[m] # None

Spend(what, limit) == spent[what] < limit /\ spent' = [spent EXCEPT ![what] = @ + 1]
Fires(isDue) == IF Timely /\ IsQuiet /\ isDue THEN UNCHANGED spent ELSE Spend("timeouts", MaxTimeouts)

Receive == \E m \in net : IsReady(m.to) /\ Takes(m.to, Handle(Turn(m.to), m), {m}) /\ UNCHANGED spent

ProbeTimeout(s) ==
    /\ IsReady(s) /\ s <= Probers /\ Fires(~IsRelaying)
    /\ Takes(s, AdvanceProbe(Turn(s)), {})

GossipTimeout(s) ==
    /\ IsReady(s) /\ Gossips /\ Rumors(node[s]) # {} /\ Fires(TRUE)
    /\ Takes(s, Gossip(Turn(s), Others(Turn(s)) \ With(Turn(s), Dead)), {})

RelayTimeout(s, origin) ==
    /\ IsReady(s) /\ node[s].relays[origin] # None /\ Fires(TRUE)
    /\ Takes(s, Send([Turn(s) EXCEPT !.n.relays[origin] = None], origin, "Nack", node[s].relays[origin]), {})

SuspicionTimeout(s, m) ==
    /\ IsReady(s) /\ Status(Turn(s), m) = Suspected /\ Fires(~IsRelaying)
    /\ Takes(s, EndStage(Turn(s), m), {})

Sync(s) ==
    /\ IsSyncing(s)
    /\ disk' = [disk EXCEPT ![s] = node[s].gen]
    /\ waiting' = [waiting EXCEPT ![s] = {}]
    /\ net' = net \cup Passing(waiting[s])
    /\ UNCHANGED <<node, spent>>

Crash(s) ==
    /\ Up(s) /\ Spend("crashes", MaxCrashes)
    /\ node' = [node EXCEPT ![s] = Down]
    /\ waiting' = [waiting EXCEPT ![s] = {}]
    /\ net' = {m \in net : Timely => m.to # s}
    /\ UNCHANGED disk

Recover(s) ==
    /\ ~Up(s)
    /\ node' = [node EXCEPT ![s] = Start(s, disk[s])]
    /\ UNCHANGED <<disk, waiting, net, spent>>

Lose == \E m \in net : Spend("losses", MaxLosses) /\ net' = net \ {m} /\ UNCHANGED <<node, disk, waiting>>

Init ==
    /\ disk = [s \in Server |-> 0]
    /\ node = [s \in Server |-> Start(s, 0)]
    /\ waiting = [s \in Server |-> {}]
    /\ net = {}
    /\ spent = [timeouts |-> 0, crashes |-> 0, losses |-> 0]

Next ==
    \/ Receive \/ Lose
    \/ \E s \in Server :
        \/ ProbeTimeout(s) \/ GossipTimeout(s) \/ Sync(s) \/ Crash(s) \/ Recover(s)
        \/ \E m \in Server : RelayTimeout(s, m) \/ SuspicionTimeout(s, m)

Spec == Init /\ [][Next]_vars

\* Crashed members need not recover.  Timers need strong fairness, because they are due only in quiet moments.
FairSpec ==
    /\ Spec
    /\ WF_vars(Receive \/ \E s \in Server : Sync(s) \/ \E m \in Server : RelayTimeout(s, m))
    /\ \A s \in Server :
        SF_vars(ProbeTimeout(s)) /\ SF_vars(\E m \in Server : SuspicionTimeout(s, m))

-----------------------------------------------------------------------------
(* Safety.                                                                 *)

Belief(s, m) == node[s].peers[m].belief

\* No member knows a generation that its owner could use again.
GenerationsAreDurable ==
    \A s \in Running, m \in Server :
        Belief(s, m)[1] <= disk[m] /\ (Up(m) => Belief(s, m)[1] <= node[m].gen)

NoSuspicion == \A s \in Running, m \in Server : Belief(s, m)[2] = Alive

Staying == {s \in Server : Up(s) /\ Up(s)'}

\* Only a later generation revives a member.
BeliefsAdvance == [][\A s \in Staying, m \in Server : ~Less(Belief(s, m)', Belief(s, m))]_vars

\* A death follows a suspicion of the same generation, whose timeout started afresh.
DeathsFollowSuspicions ==
    [][\A s \in Staying, m \in Server :
        Belief(s, m)' # Belief(s, m) =>
            /\ node'[s].peers[m].stages = 0
            /\ Belief(s, m)'[2] = Dead => Belief(s, m) = <<Belief(s, m)'[1], Suspected>>]_vars

(* Liveness.                                                               *)

\* A crashed member is declared dead by all.
Completeness == <>[](\A s \in Running, m \in Server \ Running : Belief(s, m)[2] = Dead)

\* A live member is not suspected for ever, and all learn its generation.
Convergence == <>[](\A s, m \in Running : s # m => Belief(s, m) = <<node[m].gen, Alive>>)
=============================================================================

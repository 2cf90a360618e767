------------------------------- MODULE MCZab -------------------------------
(***************************************************************************)
(* ZAB within bounds.  Every bound is a guard of an action, and every kind *)
(* of step has a name, so that the graph can be compared with that of the  *)
(* Rust machine (verification/protocols/zab/src/refinement.rs).            *)
(***************************************************************************)
EXTENDS Zab

CONSTANTS
    Disks,      \* the initial disks: "empty", "diverged" or "compacted"
    Links,      \* 312 stands for: server 1 may lead epoch 3, and exchange its messages with server 2
    Faulty,     \* the servers that may crash
    MaxCrashes, \* crashes of all servers together
    MaxWrites,  \* requests of all clients together
    Repeats     \* whether leaders send heartbeats and give up

VARIABLE spent

mcvars == <<vars, spent>>

T(epoch, value) == [epoch |-> epoch, value |-> value]
Disk(epoch, log) == [accepted |-> epoch, promise |-> Nil, current |-> epoch, log |-> log]

(* Unless the disks are empty, servers 1 and 2 have committed two transactions in epoch 2.  Server 3 has missed that  *)
(* epoch, and has a transaction of epoch 1 that must be discarded.  If "compacted", server 1 has a snapshot.          *)
Committed == IF Disks = "empty" THEN <<>> ELSE <<T(2, 11), T(2, 12)>>
InitialDisk(s) ==
    CASE Disks = "empty" -> Disk(0, Log(<<0, 0>>, <<>>))
      [] Disks # "empty" /\ s = 3 -> [Disk(1, Log(<<0, 0>>, <<T(1, 10)>>)) EXCEPT !.accepted = 2]
      [] Disks = "compacted" /\ s = 1 -> Disk(2, Log(<<2, 1>>, <<T(2, 12)>>))
      [] OTHER -> Disk(2, Log(<<0, 0>>, Committed))

MCInit == InitWith([s \in Server |-> InitialDisk(s)], Committed) /\ spent = [writes |-> 0, crashes |-> 0]

Linked(epoch, leader, follower) == 100 * epoch + 10 * leader + follower \in Links

MayReceive(m) ==
    CASE m.kind \in {"Notification", "FollowerInfo", "Rejected"} -> TRUE
      [] m.kind \in {"AckEpoch", "Ack"} -> Linked(m.epoch, m.to, m.from)
      [] OTHER -> Linked(m.epoch, m.from, m.to)

\* A server has at most one unsynced batch, and leads only an epoch for which it has a link.
Fits ==
    \A s \in Server :
        /\ Len(unsynced'[s]) <= 1
        /\ node'[s].up /\ Leads(node'[s]) => \E p \in Server : Linked(node'[s].accepted, s, p)

Free == UNCHANGED spent

Receives == Free /\ (\E m \in net : MayReceive(m) /\ Receive(m)) /\ Fits
TimesOut(s) == Free /\ TimeOut(s) /\ Fits
GivesUp(s) == Free /\ Repeats /\ GiveUp(s) /\ Fits
Beats(s) == Free /\ Repeats /\ Beat(s) /\ Fits
Flushes(s) == Free /\ Flush(s) /\ Fits
Syncs(s) == Free /\ Sync(s) /\ Fits
Recovers(s) == Free /\ Recover(s)
Writes(s) == spent.writes < MaxWrites /\ spent' = [spent EXCEPT !.writes = @ + 1] /\ Submit(s, spent.writes + 1)
Crashes(s) == s \in Faulty /\ spent.crashes < MaxCrashes /\ spent' = [spent EXCEPT !.crashes = @ + 1] /\ Crash(s)

MCNext ==
    \/ Receives
    \/ \E s \in Server :
        TimesOut(s) \/ GivesUp(s) \/ Beats(s) \/ Flushes(s) \/ Syncs(s) \/ Recovers(s) \/ Writes(s) \/ Crashes(s)

MCSpec == MCInit /\ [][MCNext]_mcvars
=============================================================================

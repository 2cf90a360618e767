----------------------------- MODULE MCRaftRefine -----------------------------
(***************************************************************************)
(* The same system as MCRaft, with a name for each kind of step. TLC       *)
(* labels its graph with these names, and verification/refinement compares *)
(* that graph with the Rust machine's.                                     *)
(***************************************************************************)
EXTENDS MCRaft

Fits == \A s \in Server : Len(unsynced'[s]) <= MaxUnsynced

Stands(s) ==
    /\ spent.elections < MaxElections /\ Spend("elections")
    /\ Up(s) /\ node[s].leader = Nil
    /\ node[s].term < MaxTerm /\ MayStand(s, node[s].term + 1)
    /\ Timeout(s) /\ Fits

Forgets(s) ==
    /\ spent.forgets < MaxForgets /\ Spend("forgets")
    /\ Up(s) /\ node[s].leader # Nil
    /\ Timeout(s) /\ Fits

Beats(s) == Free /\ MayBeat(s) /\ Heartbeat(s) /\ Fits
Checks(s) == Free /\ QuorumCheck(s) /\ Fits
Replicates(s) == Free /\ Replicate(s) /\ Fits
Syncs(s) == Free /\ Sync(s) /\ Fits
Recovers(s) == Free /\ Recover(s) /\ Fits
Crashes(s) == spent.crashes < MaxCrashes /\ Spend("crashes") /\ Crash(s) /\ Fits
Reads(s) == spent.reads < MaxReads /\ Spend("reads") /\ MayRead(s) /\ ClientRead(s) /\ Fits
SavesPart(s) == Free /\ SavePart(s) /\ Fits

TakesSnapshot(s) ==
    /\ spent.snapshots < MaxSnapshots /\ Spend("snapshots")
    /\ MayTakeSnapshot(s) /\ TakeSnapshot(s) /\ Fits

HandsOver(s) ==
    /\ spent.handovers < MaxHandOvers /\ Spend("handovers")
    /\ \E to \in Server : HandOver(s, to)
    /\ Fits

GoesOn(s) == Free /\ GoOn(s) /\ Fits
EndsLease(s) == Free /\ LeaseEnds(s) /\ Fits
EndsPromise(s) == Free /\ PromiseEnds(s) /\ Fits

ChangesMembers(s) ==
    spent.changes < MaxChanges /\ Spend("changes") /\ ChangeMembers(s, Wish) /\ Fits

Writes(s) ==
    /\ spent.writes < MaxWrites /\ Spend("writes")
    /\ \E write \in [session : Session, sequence : 1..MaxSequence] : ClientWrite(s, write)
    /\ Fits

Arrives(kind) == \E m \in net : m.kind = kind /\ MayReceive(m) /\ Receive(m)
ReceivesRequestPreVote == Free /\ Arrives("RequestPreVote") /\ Fits
ReceivesPreVoted == Free /\ Arrives("PreVoted") /\ Fits
ReceivesRequestVote == Free /\ Arrives("RequestVote") /\ Fits
ReceivesVoted == Free /\ Arrives("Voted") /\ Fits
ReceivesAppend == Free /\ Arrives("Append") /\ Fits
ReceivesAppended == Free /\ Arrives("Appended") /\ Fits
ReceivesConflicted == Free /\ Arrives("Conflicted") /\ Fits
ReceivesInstall == Free /\ Arrives("Install") /\ Fits
ReceivesInstalling == Free /\ Arrives("Installing") /\ Fits
ReceivesHandOver == Free /\ Arrives("HandOver") /\ Fits
ReceivesLease == Free /\ Arrives("Lease") /\ Fits
ReceivesPromised == Free /\ Arrives("Promised") /\ Fits

RefineNext ==
    \/ \E s \in Server :
        \/ Stands(s) \/ Forgets(s)
        \/ Beats(s) \/ Checks(s) \/ Replicates(s)
        \/ Syncs(s) \/ Crashes(s) \/ Recovers(s)
        \/ Writes(s) \/ Reads(s)
        \/ TakesSnapshot(s) \/ SavesPart(s)
        \/ HandsOver(s) \/ GoesOn(s) \/ ChangesMembers(s)
        \/ EndsLease(s) \/ EndsPromise(s)
    \/ ReceivesRequestPreVote \/ ReceivesPreVoted
    \/ ReceivesRequestVote \/ ReceivesVoted
    \/ ReceivesAppend \/ ReceivesAppended \/ ReceivesConflicted
    \/ ReceivesInstall \/ ReceivesInstalling \/ ReceivesHandOver
    \/ ReceivesLease \/ ReceivesPromised

RefineSpec == MCInit /\ [][RefineNext]_mcvars

\* Every step here is a step of MCRaft. The state counts show that none is missing: they
\* equal those of MCSpec without symmetry, 997 for one election and 9193 for one
\* election and one write.
IsMCRaft == [][MCNext]_mcvars
=============================================================================

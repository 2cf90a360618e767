//! Tests of a participant whose coordinator aborts a transaction and is then removed. Its resource must not receive both
//! decisions, whenever the participant crashes.

use quorate_commit::{
    Command, Commit, Config, Decision, Durable, Message, Mode, Outcome, Output, Record, RequestId,
    Timer, TxnId, Vote,
};
use quorate_machine::{Effects, Event, Host, Machine, ManualEnvironment, NodeId, Promise};
use quorate_paxos as paxos;

const COORDINATOR: NodeId = NodeId(1);
const PARTICIPANT: NodeId = NodeId(2);

const TXN: TxnId = TxnId {
    coordinator: COORDINATOR,
    epoch: 1,
    number: 1,
};

/// The only participant of `TXN`.
struct Participant {
    config: Config,
    disk: Durable,
    host: Host<Commit<()>>,
    env: ManualEnvironment<Commit<()>>,
}

impl Participant {
    fn preparing() -> Self {
        let config = Config::new(PARTICIPANT, [COORDINATOR, PARTICIPANT]);
        let (disk, mut env) = (Durable::default(), ManualEnvironment::default());
        let host = Host::start(PARTICIPANT, &config, &disk, &mut env);
        let mut node = Participant {
            config,
            disk,
            host,
            env,
        };
        node.receive_prepare();
        node
    }

    fn uncertain() -> Self {
        let mut node = Participant::preparing();
        node.vote_yes();
        node.sync();
        node
    }

    fn step(&mut self, event: Event<Commit<()>>) {
        let fx = &mut Effects::new();
        self.host.step(&self.config, event, fx, &mut self.env);
        while let Some(event) = self.host.next_own() {
            self.host.step(&self.config, event, fx, &mut self.env);
        }
    }

    fn receive(&mut self, message: Message<()>) {
        let from = COORDINATOR;
        self.step(Event::Receive { from, message });
    }

    fn receive_prepare(&mut self) {
        self.receive(Message::Prepare {
            txn: TXN,
            mode: Mode::Blocking,
            participants: vec![PARTICIPANT],
            work: (),
        });
    }

    fn receive_abort(&mut self) {
        let (txn, decision) = (TXN, Decision::Abort);
        self.receive(Message::Decided { txn, decision });
    }

    fn vote_yes(&mut self) {
        let (txn, vote) = (TXN, Vote::Yes);
        self.step(Event::Command(Command::Prepared { txn, vote }));
    }

    fn time_out(&mut self) {
        self.step(Event::Timeout(Timer::Waiting(TXN)));
    }

    fn sync(&mut self) {
        while let Some(records) = self.env.write_oldest(&mut self.disk) {
            self.host.synced(records.len() as u64, &mut self.env);
        }
    }

    /// Loses the records that are not durable, and restarts.
    fn crash(&mut self) {
        self.env.unsynced.clear();
        self.host = Host::start(PARTICIPANT, &self.config, &self.disk, &mut self.env);
    }

    fn remove_coordinator(&mut self) {
        self.sync();
        self.config = Config::new(PARTICIPANT, [PARTICIPANT]).after_changes(1);
        self.crash();
    }

    /// Delivers a late copy of the prepare request and a yes vote, and lets the node finish without its coordinator.
    /// Returns the decisions that the resource has received so far, without repetitions.
    fn finish(mut self) -> Vec<Decision> {
        self.receive_prepare();
        self.vote_yes();
        self.remove_coordinator();
        self.sync();
        self.time_out();
        self.sync();
        let decisions = self.env.left.iter().filter_map(|promise| match promise {
            Promise::Output(Output::Commit { .. }) => Some(Decision::Commit),
            Promise::Output(Output::Abort { .. }) => Some(Decision::Abort),
            _ => None,
        });
        let mut decisions = Vec::from_iter(decisions);
        decisions.dedup();
        decisions
    }
}

#[test]
fn a_late_prepare_request_does_not_revive_an_aborted_transaction() {
    let mut node = Participant::preparing();
    node.receive_abort();
    assert_eq!(node.finish(), [Decision::Abort]);
}

#[test]
fn a_durable_abort_survives_a_crash() {
    for mut node in [Participant::preparing(), Participant::uncertain()] {
        node.receive_abort();
        node.sync();
        node.crash();
        assert_eq!(node.finish(), [Decision::Abort]);
    }
}

#[test]
fn a_refusal_that_a_crash_loses_has_not_reached_the_resource() {
    let mut node = Participant::preparing();
    node.receive_abort();
    node.crash();
    assert_eq!(node.finish(), [Decision::Commit]);
}

#[test]
fn a_decision_to_abort_that_a_crash_loses_has_not_reached_the_resource() {
    let mut node = Participant::uncertain();
    node.receive_abort();
    // Both events repeat the decision to the resource.
    node.time_out();
    node.vote_yes();
    node.crash();
    assert_eq!(node.finish(), [Decision::Commit]);
}

/// Another participant may have committed because this one was uncertain in the first view without the coordinator.
#[test]
fn a_stored_abort_counts_only_at_the_first_start_without_the_coordinator() {
    let end_of_epoch = TxnId {
        number: u64::MAX,
        ..TXN
    };
    let (next, value) = (TxnId { number: 2, ..TXN }, Decision::Abort);
    let decided = |key| paxos::Record::Decided { key, value };
    for (record, decision) in [
        (decided(TXN), Decision::Abort),
        (decided(end_of_epoch), Decision::Abort),
        (paxos::Record::Released { below: next }, Decision::Abort),
        (decided(next), Decision::Commit),
    ] {
        for is_late in [false, true] {
            let mut node = Participant::uncertain();
            if is_late {
                node.remove_coordinator();
                node.sync();
                // A node that is added again with the same id uses later epochs, which must not be refused.
                assert_eq!(node.disk.latest[&COORDINATOR].epoch, TXN.epoch);
            }
            Commit::<()>::apply(&mut node.disk, &Record::Consensus(record.clone()));
            let expected = if is_late { Decision::Commit } else { decision };
            assert_eq!(node.finish(), [expected], "{record:?}");
        }
    }
}

/// Steps a coordinator that is the only member that runs. Returns the outcomes that it reports.
fn outcomes(node: &mut Commit<()>, config: &Config, event: Event<Commit<()>>) -> Vec<Outcome> {
    let mut fx = Effects::new();
    node.step(config, event, &mut fx);
    let outcomes = fx.promises().filter_map(|promise| match promise {
        Promise::Output(Output::Finished { outcome, .. }) => Some(*outcome),
        _ => None,
    });
    outcomes.collect()
}

#[test]
fn unconfirmed_aborts_do_not_stop_other_transactions() {
    let mut config = Config::new(COORDINATOR, [COORDINATOR, PARTICIPANT]).after_changes(0);
    (config.max_coordinated, config.consensus.keys_max) = (1, 4);
    let mut node = Commit::start(&config, &Durable::default(), &mut Effects::new());
    let mut run = |request, vote| {
        let begin = Command::Begin {
            request: RequestId(request),
            mode: Mode::Blocking,
            work: vec![(PARTICIPANT, ())],
        };
        outcomes(&mut node, &config, Event::Command(begin));
        let txn = node.coordinator().last(COORDINATOR).expect("it has begun");
        let (from, message) = (PARTICIPANT, Message::Voted { txn, vote });
        outcomes(&mut node, &config, Event::Receive { from, message })
    };
    let reported = Vec::from_iter((0..4100).flat_map(|request| run(request, Vote::No)));
    assert_eq!(reported, [Outcome::Unknown; 4]);
    assert_eq!(run(4100, Vote::Yes), [Outcome::Committed]);
    let (request, txn) = (RequestId(0), TXN);
    let ask = Event::Command(Command::Ask { request, txn });
    assert_eq!(outcomes(&mut node, &config, ask), [Outcome::Unknown]);
    let (_, paxos) = node.consensus().next().expect("aborts were proposed");
    assert_eq!(paxos.state().instances.len(), 3, "one key stays free");
}

/// `quorate-views` restarts the machine in a new view before the records of that change are durable, so whatever depends
/// on them must wait in the gate.
#[test]
fn the_first_decision_after_a_membership_change_waits_for_the_disk() {
    let config = Config::new(PARTICIPANT, [PARTICIPANT]).after_changes(1);
    let mut aborted = Participant::uncertain();
    aborted.receive_abort();
    aborted.sync();
    for disk in [Participant::uncertain().disk, aborted.disk] {
        let mut fx = Effects::new();
        let mut node = Commit::<()>::start(&config, &disk, &mut fx);
        node.step(&config, Event::Timeout(Timer::Waiting(TXN)), &mut fx);
        assert_eq!(fx.immediate(), []);
        assert!(fx.promises().next().is_some());
    }
}

//! Tests of the answers that a member accepts for an inherited transaction: one that its resource has prepared, but of
//! which the member has no record. The model `quorate_verify_commit::replacement` covers the other behaviour of
//! `External`.

use quorate_commit::external::{self, External};
use quorate_commit::{
    Command, Config, Decision, Durable, Message, Mode, Output, RequestId, TxnId, Vote,
};
use quorate_machine::{Effects, Event, Machine, NodeId, Promise};

type Node = External<()>;

const TXN: TxnId = TxnId {
    coordinator: NodeId(1),
    epoch: 1,
    number: 1,
};

struct Member {
    config: external::Config,
    disk: Durable,
    node: Node,
}

impl Member {
    fn start(id: u32, disk: Durable) -> Self {
        let config = external::Config::new(Config::new(NodeId(id), (1..=3).map(NodeId)));
        let node = Node::start(&config, &disk, &mut Effects::new());
        Member { config, disk, node }
    }

    /// Returns the messages and outputs of the step.
    fn step(&mut self, event: Event<Node>) -> Vec<Promise<Node>> {
        let mut fx = Effects::new();
        self.node.step(&self.config, event, &mut fx);
        for record in fx.records() {
            Node::apply(&mut self.disk, record);
        }
        fx.immediate()
            .iter()
            .chain(fx.promises())
            .cloned()
            .collect()
    }

    fn command(&mut self, command: Command<()>) -> Vec<Promise<Node>> {
        self.step(Event::Command(external::Command::Commit(command)))
    }

    fn receive(&mut self, from: u32, message: Message<()>) -> Vec<Promise<Node>> {
        let from = NodeId(from);
        self.step(Event::Receive { from, message })
    }
}

fn output(output: Output<()>) -> Promise<Node> {
    Promise::Output(external::Output::Commit(output))
}

/// Node 3's resource reports a prepared transaction of which the node has no record. The node may abort only when the
/// coordinator sends `Decided`. The node must ignore an abort in `Answered`: a coordinator running Quorate 0.5 also sends
/// that answer for a commit that it has forgotten.
#[test]
fn only_the_coordinators_decision_aborts_an_inherited_transaction() {
    let (txn, decision) = (TXN, Decision::Abort);
    let mut successor = Member::start(3, Durable::default());
    let vote = Vote::Yes;
    successor.command(Command::Prepared { txn, vote });
    assert_eq!(
        successor.receive(1, Message::Answered { txn, decision }),
        []
    );
    assert_eq!(successor.receive(2, Message::Decided { txn, decision }), []);
    let effects = successor.receive(1, Message::Decided { txn, decision });
    assert_eq!(effects, [output(Output::Abort { txn })]);
}

#[test]
fn a_coordinator_without_its_records_neither_reuses_an_identity_nor_presumes_its_outcome() {
    let inquiry = Message::Inquire { txn: TXN };
    let mut coordinator = Member::start(1, Durable::default());
    assert_eq!(coordinator.receive(3, inquiry.clone()), []);
    let request = RequestId(1);
    let effects = coordinator.command(Command::Begin {
        request,
        mode: Mode::Blocking,
        work: vec![(NodeId(2), ())],
    });
    let txn = TxnId { epoch: 2, ..TXN };
    assert!(effects.contains(&output(Output::Begun { request, txn })));
    let mut restarted = Member::start(1, coordinator.disk);
    assert_eq!(restarted.receive(3, inquiry), []);
    let txn = TxnId { number: 2, ..TXN };
    assert_eq!(restarted.receive(3, Message::Inquire { txn }), []);
}

#[test]
fn an_identity_is_parsed_from_its_text() {
    assert_eq!(TXN.to_string().parse(), Ok(TXN));
    for text in ["", "1.1.1", "n1.1", "n1.1.1.1", "n1.x.1"] {
        assert!(text.parse::<TxnId>().is_err(), "{text}");
    }
}

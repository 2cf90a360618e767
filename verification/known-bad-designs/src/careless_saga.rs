//! A saga as a loop in memory, with a `catch` block that compensates and only logs its own errors.
//!
//! Either mistake leaves a saga half compensated for ever. The remedies: persist the progress before each request, and retry a
//! compensation until it succeeds. (Garcia-Molina and Salem, "Sagas", 1987; agentmuxai/agentmux#636.)

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario};

/// The property that both designs violate.
pub const COMPENSATED: &str = "a failed saga leaves no effect behind";

const COORDINATOR: NodeId = NodeId(1);
const SHOP: NodeId = NodeId(2);

/// The mistake of a design.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// The correct design.
    None,
    /// A failed compensation counts as done.
    SwallowsFailure,
    /// The progress is only in memory.
    ForgetsProgress,
}

/// A request to the shop. Shipping always fails, and so does the first refund.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// The first step.
    Charge,
    /// The second step.
    Ship,
    /// The compensation of the first step.
    Refund,
}

/// A message between coordinator and shop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// A request.
    Run(Step),
    /// The request has succeeded.
    Done(Step),
    /// The request has failed.
    Failed(Step),
}

/// The only command: it starts the saga.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Order;

/// The coordinator or the shop. A record is the whole state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    pending: Option<Step>,
    charged: bool,
    refund_failed: bool,
    refunded: bool,
}

impl Machine for Node {
    type Config = Flaw;
    type Command = Order;
    type Message = Message;
    type Timer = ();
    type Record = Node;
    type Durable = Node;
    type Output = ();

    fn apply(durable: &mut Node, record: &Node) {
        durable.clone_from(record);
    }

    fn start(_: &Flaw, durable: &Node, fx: &mut Effects<Self>) -> Self {
        if let Some(step) = durable.pending {
            fx.send(SHOP, Message::Run(step));
        }
        durable.clone()
    }

    fn step(&mut self, flaw: &Flaw, event: Event<Self>, fx: &mut Effects<Self>) {
        self.pending = match event {
            Event::Command(Order) => Some(Step::Charge),
            Event::Receive { message, .. } => match message {
                Message::Run(step) => return self.serve(step, fx),
                Message::Done(step) | Message::Failed(step) if self.pending != Some(step) => return,
                Message::Done(Step::Charge) => Some(Step::Ship),
                Message::Done(_) => None,
                Message::Failed(Step::Refund) if *flaw == Flaw::SwallowsFailure => None,
                Message::Failed(_) => Some(Step::Refund),
            },
            Event::Timeout(()) => return,
        };
        if *flaw != Flaw::ForgetsProgress {
            fx.persist(self.clone());
        }
        if let Some(step) = self.pending {
            fx.send(SHOP, Message::Run(step));
        }
    }

    fn backed(_: NodeId, message: &Message, sender: &Node) -> bool {
        *message != Message::Done(Step::Refund) || sender.refunded
    }
}

impl Node {
    fn serve(&mut self, step: Step, fx: &mut Effects<Self>) {
        let (flag, answer) = match step {
            Step::Charge => (&mut self.charged, Message::Done(step)),
            Step::Ship => return fx.send(COORDINATOR, Message::Failed(step)),
            Step::Refund if self.refund_failed => (&mut self.refunded, Message::Done(step)),
            Step::Refund => (&mut self.refund_failed, Message::Failed(step)),
        };
        *flag = true;
        fx.persist(self.clone());
        fx.send(COORDINATOR, answer);
    }
}

/// One order and one crash.
pub fn scenario(flaw: Flaw) -> Scenario<Node> {
    let name = match flaw {
        Flaw::None => "a saga that persists and retries",
        Flaw::SwallowsFailure => "a saga that ignores a failed compensation",
        Flaw::ForgetsProgress => "a saga with its progress in memory",
    };
    Scenario::<Node>::new(name, 2, |_, _| flaw)
        .bounds(Bounds {
            unsynced: 1,
            duplications: 0,
            ..Bounds::default()
        })
        .client_fn(|me, node| (node == COORDINATOR && me.request().is_none()).then_some(Order))
        .always(COMPENSATED, |state| {
            let mut nodes = state.machines();
            let both = nodes.next().zip(nodes.next());
            both.is_none_or(|(coordinator, shop)| {
                coordinator.pending.is_some() || shop.charged == shop.refunded
            })
        })
        .sometimes("the customer is refunded", |state| {
            state.machines().any(|node| node.refunded)
        })
}

/// The design with a flaw.
pub fn design(flaw: Flaw) -> Explained<KnownBadDesign<Scenario<Node>>> {
    let description = match flaw {
        Flaw::ForgetsProgress => {
            "n1 runs a saga at the shop n2: charge, then ship. The mistake: its progress is only in memory, so after a crash nobody \
             ships or refunds (Garcia-Molina and Salem, “Sagas”, 1987). Look at the crash of n1 after it has sent Run(Charge)."
        }
        _ => {
            "n1 runs a saga at the shop n2: charge, then ship, which fails. The mistake: a failed compensation counts as done, so the \
             customer is never refunded (agentmuxai/agentmux#636). Look at what n1 does on Failed(Refund)."
        }
    };
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(flaw),
            breaks: COMPENSATED,
        },
        description,
    }
}

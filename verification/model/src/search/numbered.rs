//! A [`System`] whose parts have numbers, for the safety search in memory and on disk.
//!
//! Millions of states are made of a few thousand distinct nodes, messages and values of the clients. Each of these
//! [`parts`] gets a number, and a state is a short list of numbers, as in SPIN's collapse compression. The protocol's
//! code is then needed only for what is new:
//!
//! | result | is computed once for each |
//! |---|---|
//! | the [turn](turns) of a node | node, value of the clients, and input |
//! | bounds, properties, and the [offered](inputs) requests and timers | *core*, which is a state without its network |
//! | whether a message is dead or backed | message and disk |
//!
//! A function that [reads the network](crate::reads) is evaluated for each state instead.
//!
//! [`System`] answers all these questions. Only the network's rules exist a second time, in [`successors`] and [`inputs`].
//! A test compares both definitions on random machines, and [`Numbered::path`] replays each example through [`System`].
//!
//! Cores and networks have no numbers. There are nearly as many of them as states, so their tables would outgrow the memory
//! of a search on disk, and all threads would write to them in every step. Results for cores are in a [`cache`].

mod cache;
mod inputs;
mod judge;
mod losses;
mod numbers;
mod parts;
mod successors;
mod symmetry;
mod turns;
mod view;

pub(crate) use self::cache::Cache;
pub(crate) use self::inputs::Inputs;
pub(crate) use self::judge::Slots;
pub(crate) use self::successors::{Choice, Frontier};
pub(crate) use self::view::{Packed, View};

use self::inputs::{Offer, OfferList};
use self::losses::LossTable;
use self::numbers::Numbers;
use self::parts::{Clients, Message, NodePart};
use self::symmetry::Group;
use self::turns::Turns;
use crate::system::any::AnyProtocol;
use crate::{Protocol, System};
use stateright::Model;
use std::sync::atomic::{AtomicBool, AtomicU64};

type Machine = crate::system::any::AnyMachine;
type State = crate::State<AnyProtocol>;
type Action = crate::Action<Machine>;

/// The choices of a search that affect its states.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) uses_symmetry: bool,
    /// See [`Tuning::stores_overfull`](crate::Tuning::stores_overfull).
    pub(crate) stores_overfull: bool,
}

/// A system with the tables of its search, which all threads share.
pub(crate) struct Numbered {
    pub(crate) system: System<AnyProtocol>,
    rules: Rules,
    group: Group,
    nodes: Numbers<NodePart>,
    messages: Numbers<Message>,
    clients: Numbers<Clients>,
    offers: Numbers<Offer>,
    offer_lists: Numbers<OfferList>,
    /// The names of the bounds that states have exceeded.
    bounds: Numbers<&'static str>,
    turns: Turns,
    losses: LossTable,
    pub(crate) cache: Cache,
    /// The properties that have read the network of any state.
    network_readers: AtomicU64,
    /// Whether an invariant has panicked in a witness that the search has yet to visit.
    has_panicking_witness: AtomicBool,
    /// `None` if the initial state is beyond the bounds.
    initial: Option<Packed>,
}

/// The constants of the protocol that every step needs.
struct Rules {
    nodes: usize,
    in_flight: usize,
    copies: usize,
    is_ordered: bool,
    loses_messages: bool,
    keeps_delivered: bool,
    /// Whether an overfull network loses messages, instead of ending the run.
    loses_excess: bool,
    stores_overfull: bool,
    invariants: Slots,
}

impl Numbered {
    /// `system` must count its steps, and stop at a violation.
    pub(crate) fn new(system: System<AnyProtocol>, settings: Settings) -> Self {
        let (protocol, in_flight) = (system.protocol(), system.bounds.in_flight);
        let mut numbered = Numbered {
            rules: Rules {
                nodes: protocol.nodes().len(),
                in_flight,
                copies: protocol.copies(),
                is_ordered: protocol.is_ordered(),
                loses_messages: protocol.loses_messages(),
                keeps_delivered: protocol.keeps_delivered(),
                loses_excess: crate::system::links::loses_excess(protocol, in_flight),
                stores_overfull: settings.stores_overfull,
                invariants: judge::invariants(&system),
            },
            group: Group::new(protocol, settings.uses_symmetry),
            system,
            nodes: Numbers::new(),
            messages: Numbers::new(),
            clients: Numbers::new(),
            offers: Numbers::new(),
            offer_lists: Numbers::new(),
            bounds: Numbers::new(),
            turns: Turns::new(),
            losses: LossTable::new(in_flight),
            cache: Cache::new(),
            network_readers: AtomicU64::new(0),
            has_panicking_witness: AtomicBool::new(false),
            initial: None,
        };
        let initial = numbered.system.init_states().pop();
        numbered.initial = initial.map(|state| numbered.number_state(&state).pack());
        numbered.record_start();
        numbered
    }

    /// The initial state; `None` if it is beyond the bounds.
    pub(crate) fn initial(&self) -> Option<View<'_>> {
        Some(self.unpack(self.initial.as_ref()?))
    }

    /// The number of values that stay in memory until the search ends.
    pub(crate) fn size(&self) -> usize {
        // A turn takes about a tenth of the memory of a node.
        self.system.parts.count() + self.offer_lists.len() + self.turns.len() / 8
    }
}

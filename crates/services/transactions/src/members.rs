//! The membership, as of the last change that this member has applied.
//!
//! Callers name members by their numbers, and the machine by their [names](View::name).

use parking_lot::Mutex;
use quorate::NodeId;
use quorate::protocol::View;
use std::time::{Duration, Instant};

/// How long a member that is to be removed begins no transaction. Longer than a change of members takes as a rule.
const HAND_OVER: Duration = Duration::from_secs(10);

pub(crate) struct Members {
    me: NodeId,
    state: Mutex<State>,
}

struct State {
    view: View,
    /// See [`Members::hand_over`].
    hands_over_until: Option<Instant>,
    /// A view in which this member has a lower name is from before its removal.
    lowest_name: NodeId,
}

impl Members {
    pub(crate) fn new(me: NodeId, view: View) -> Self {
        let state = State {
            view,
            hands_over_until: None,
            lowest_name: me,
        };
        Members {
            me,
            state: Mutex::new(state),
        }
    }

    pub(crate) fn follow(&self, view: View) {
        self.state.lock().view = view;
    }

    pub(crate) fn require_name(&self, name: NodeId) {
        self.state.lock().lowest_name = name;
    }

    pub(crate) fn has(&self, member: NodeId) -> bool {
        self.state.lock().view.has(member)
    }

    /// The machine's name of a member.
    pub(crate) fn name(&self, member: NodeId) -> NodeId {
        self.state.lock().view.name(member)
    }

    /// The member with this name, if it is one.
    pub(crate) fn member(&self, name: NodeId) -> Option<NodeId> {
        self.state.lock().view.member(name)
    }

    /// Begins no transaction for a while: this member is to be removed.
    pub(crate) fn hand_over(&self) {
        self.state.lock().hands_over_until = Some(Instant::now() + HAND_OVER);
    }

    /// Whether callers have to ask another member.
    pub(crate) fn is_away(&self) -> bool {
        let state = self.state.lock();
        let hands_over = state
            .hands_over_until
            .is_some_and(|until| Instant::now() < until);
        hands_over || !state.view.has(self.me) || state.view.name(self.me) < state.lowest_name
    }
}

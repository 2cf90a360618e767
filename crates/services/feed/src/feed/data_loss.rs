//! Noticing that this member's disk has lost messages that it has broadcast.
//!
//! A message is durable at its sender before any peer gets it. A peer that holds more of a member's messages than the
//! member itself therefore proves a loss. The member must stop, or it would give their numbers to new messages.

use super::Member;
use quorate::node::DataLoss;
use quorate::protocol::driver::Handle;
use quorate::protocol::views;
use quorate::{GroupId, Node};

/// Stops `node` when a message of `group` proves a loss. Call it before the node connects.
pub(super) fn watch(node: &Node, group: GroupId, handle: &Handle<Member>) {
    let (id, report) = (node.id(), node.data_loss_reporter());
    // A new driver's inbox has room, and a driver that has stopped needs no filter.
    let _ = handle.filter_messages(move |member, peer, message| {
        if let views::Message::Part { view, message } = message
            && *view == member.view().number
            && let Some(machine) = member.machine()
            && let own = member.view().name(id)
            && message.received().get(own) > machine.ledger().received().get(own)
        {
            report(DataLoss::Forgotten { group, peer });
            return false;
        }
        true
    });
}

//! Anti-entropy: digests, pulls, pushes, and deltas in parts.
//!
//! The receiver drives a transfer, one part at a time. Nothing is retransmitted by a timer: after a loss, the next
//! digest starts another pull, which resumes after the last part that arrived.
//!
//! | message | contents | sent |
//! |---|---|---|
//! | `Digest` | the sender's vector | in each round to some members, in rotation; in answer to an older digest; when a suspected member returns |
//! | `Pull` | the vector, and the position in an incomplete delta | to one peer at a time that has unknown writes |
//! | `Part` | versions whose dots the receiver lacks | in answer to a pull; after local writes, to all reachable members |
//! | `Ack` | the vector | after a complete delta |
//!
//! A merge keeps a local version unless the sender has seen it and no longer has it. It adds a version of the sender unless
//! the receiver has seen it.

use crate::{Config, Delta, Dot, Gossip, Message, Part, Record, Timer, Token};
use quorate_machine::{Effects, NodeId};

impl Gossip {
    pub(crate) fn send_digests(&mut self, config: &Config, fx: &mut Effects<Self>) {
        for to in self.peers.next_partners(config.fanout) {
            self.send_digest(to, fx);
        }
    }

    pub(crate) fn send_digest(&self, to: NodeId, fx: &mut Effects<Self>) {
        fx.send(to, Message::Digest(self.vector().clone()));
    }

    /// Sends the latest local writes to all reachable members, or a digest if they exceed one part.
    pub(crate) fn push(&mut self, config: &Config, fx: &mut Effects<Self>) {
        let Some(base) = self.unpushed.take() else {
            return;
        };
        let data = self.store.data();
        let part = data.part(data.delta(base), None, config.part_bytes);
        for to in self.peers.reachable() {
            match part.is_last {
                true => fx.send(to, Message::Part(part.clone())),
                false => self.send_digest(to, fx),
            }
        }
    }

    pub(crate) fn receive(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message,
        fx: &mut Effects<Self>,
    ) {
        let is_invalid = matches!(&message, Message::Part(part) if !part.is_valid());
        if from == config.id || is_invalid {
            return;
        }
        let theirs = message.vector();
        let has_news = !self.vector().covers(theirs);
        let Some(peer) = self.peers.admit(from) else {
            return;
        };
        peer.reported = Some(theirs.clone());
        peer.is_offering |= has_news && !matches!(message, Message::Ack(_));
        peer.outgoing
            .take_if(|(delta, _)| theirs.covers(&delta.vector));
        self.replace_rolled_back_actor(theirs, fx);
        match message {
            Message::Digest(theirs) if !has_news && theirs != *self.vector() => {
                self.send_digest(from, fx);
            }
            Message::Digest(_) | Message::Ack(_) => {}
            Message::Pull { vector, resume } => {
                self.answer_pull(config, from, &vector, resume.map(|resume| *resume), fx);
            }
            Message::Part(part) => self.receive_part(config, from, part, fx),
        }
        self.confirm_reports();
        self.start_pull(config, None, fx);
    }

    /// Continues as another actor if a peer has writes of this one that this replica lacks. Its disk is then an older
    /// copy, and its next dots are already taken (basho/riak_kv#679).
    fn replace_rolled_back_actor(&mut self, theirs: &Token, fx: &mut Effects<Self>) {
        if theirs.count(self.actor) > self.vector().count(self.actor) {
            let mut known = self.vector().clone();
            known.merge(theirs);
            self.actor = self.actor.first_unused(&known);
            self.record(Record::Actor(self.actor), fx);
        }
    }

    /// Notes which of the reported vectors this replica covers.
    fn confirm_reports(&mut self) {
        let own = self.store.data().token();
        for peer in self.peers.states.values_mut() {
            if let Some(reported) = peer.reported.as_ref().filter(|theirs| own.covers(theirs)) {
                peer.confirmed.clone_from(reported);
                peer.is_offering = false;
            }
        }
    }

    /// Unless a pull is running, pulls from the next peer after `previous` that offers unknown writes. The rotation
    /// keeps one busy or half-connected peer from starving the others.
    fn start_pull(&mut self, config: &Config, previous: Option<NodeId>, fx: &mut Effects<Self>) {
        if self.pulling.is_some() {
            return;
        }
        let offering = self
            .peers
            .states
            .iter()
            .filter(|(_, peer)| peer.is_offering);
        let ids = offering.map(|(id, _)| *id);
        if let Some(to) = ids.min_by_key(|id| (Some(*id) <= previous, *id)) {
            self.pull(config, to, fx);
        }
    }

    /// Requests the next part from `to`.
    fn pull(&mut self, config: &Config, to: NodeId, fx: &mut Effects<Self>) {
        let Some(peer) = self.peers.states.get_mut(&to) else {
            return;
        };
        peer.is_offering = false;
        let resume = peer.incoming.clone().map(Box::new);
        let vector = self.vector().clone();
        fx.send(to, Message::Pull { vector, resume });
        if *self.pulling.get_or_insert(to) == to {
            let ticks = config.pull_timeout_ticks.max(1);
            fx.arm(Timer::Pull, ticks..=ticks);
        }
    }

    /// Ends the running pull, which has succeeded or timed out, and starts the next.
    pub(crate) fn end_pull(&mut self, config: &Config, fx: &mut Effects<Self>) {
        let previous = self.pulling.take();
        fx.disarm(Timer::Pull);
        self.confirm_reports();
        self.start_pull(config, previous, fx);
    }

    fn answer_pull(
        &mut self,
        config: &Config,
        to: NodeId,
        theirs: &Token,
        resume: Option<(Delta, Dot)>,
        fx: &mut Effects<Self>,
    ) {
        let Some(peer) = self.peers.states.get_mut(&to) else {
            return;
        };
        // A repeated pull continues the running transfer. Otherwise a slow transfer would restart for ever while
        // clients write.
        let running = peer.outgoing.take();
        let running = running.filter(|(delta, _)| delta.applies_to(theirs));
        let (delta, data) = running.unwrap_or_else(|| {
            let data = self.store.data();
            let base = match theirs.covers(data.purged()) {
                true => theirs.intersection(data.token()),
                false => Token::default(),
            };
            (data.delta(base), data.clone())
        });
        let after = resume.and_then(|(resumed, after)| (resumed == delta).then_some(after));
        let part = data.part(delta, after, config.part_bytes);
        if part.after.is_some() || !part.is_last {
            peer.outgoing = Some((part.delta.clone(), data));
        }
        fx.send(to, Message::Part(part));
    }

    fn receive_part(&mut self, config: &Config, from: NodeId, part: Part, fx: &mut Effects<Self>) {
        if !self.vector().covers(&part.delta.vector) {
            if !part.delta.applies_to(self.vector()) || !self.is_expected(from, &part) {
                return;
            }
            if !part.is_last {
                return self.stage(config, from, part, fx);
            }
            self.merge(config, from, part, fx);
        }
        fx.send(from, Message::Ack(self.vector().clone()));
        if self.pulling == Some(from) {
            self.end_pull(config, fx);
        }
    }

    /// Returns whether `part` begins a new delta or continues the incoming one without a gap.
    fn is_expected(&self, from: NodeId, part: &Part) -> bool {
        let peer = self.peers.states.get(&from);
        let incoming = peer.and_then(|peer| peer.incoming.as_ref());
        let of_this_delta = incoming.filter(|(delta, _)| *delta == part.delta);
        let is_complete = part.after.is_none() && part.is_last;
        is_complete || part.after == of_this_delta.map(|(_, last)| *last)
    }

    fn stage(&mut self, config: &Config, from: NodeId, part: Part, fx: &mut Effects<Self>) {
        if part.after.is_none() {
            self.discard_incoming(from, fx);
        }
        let Part { delta, items, .. } = part;
        if let Some(peer) = self.peers.states.get_mut(&from) {
            peer.incoming = items.last().map(|last| (delta, last.version.dot));
        }
        self.record(Record::Stage { from, items }, fx);
        self.pull(config, from, fx);
    }

    fn merge(&mut self, config: &Config, from: NodeId, part: Part, fx: &mut Effects<Self>) {
        let merge = Record::Merge {
            staged: part.after.map(|_| from),
            delta: part.delta,
            items: part.items,
        };
        self.record(merge, fx);
        let obsolete = self.peers.states.iter().filter_map(|(id, peer)| {
            let (delta, _) = peer.incoming.as_ref()?;
            self.vector().covers(&delta.vector).then_some(*id)
        });
        for id in Vec::from_iter(obsolete) {
            self.discard_incoming(id, fx);
        }
        self.serve_waiting(config, fx);
    }

    /// Discards the parts of deltas whose senders no longer have them, because they have lost their disks.
    pub(crate) fn discard_orphaned_parts(&mut self, fx: &mut Effects<Self>) {
        let orphaned = self.peers.states.iter().filter_map(|(id, peer)| {
            let (delta, _) = peer.incoming.as_ref()?;
            (!peer.reported.as_ref()?.covers(&delta.vector)).then_some(*id)
        });
        for id in Vec::from_iter(orphaned) {
            self.discard_incoming(id, fx);
        }
    }

    pub(crate) fn discard_incoming(&mut self, from: NodeId, fx: &mut Effects<Self>) {
        if let Some(peer) = self.peers.states.get_mut(&from) {
            peer.incoming = None;
        }
        if self.store.staged.contains_key(&from) {
            self.record(Record::Discard { from }, fx);
        }
    }
}

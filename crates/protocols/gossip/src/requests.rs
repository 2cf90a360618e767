//! Reads and writes of local clients, their limits, and waiting for session tokens.

use crate::{
    Command, Config, Content, Dot, Entry, Exported, Fields, Gossip, Operation, Output, Record,
    Refusal, RequestId, Timer, Version, Write,
};
use bytes::Bytes;
use quorate_clocks::HybridTime;
use quorate_machine::Effects;

/// The limit on the total [size](Exported::size_bytes) of the values in one [`Command::Import`].
pub const IMPORT_BYTES_MAX: usize = 8 << 20;

/// The size limit of an imported version, as a multiple of the limit on values. The timestamps of an object's fields
/// can make a version several times as large as the JSON that a client wrote.
const IMPORTED_PER_VALUE_BYTES: usize = 5;

/// The bits of a [`HybridTime`] below its milliseconds.
const COUNTER_BITS: u32 = 16;

impl Gossip {
    pub(crate) fn command(&mut self, config: &Config, command: Command, fx: &mut Effects<Self>) {
        if let Some(id) = self.blocked(&command) {
            return self.wait(config, id, command, fx);
        }
        match command {
            Command::Write { id, write } => {
                let result = self.write(config, write, fx);
                fx.output(self.written(id, result));
            }
            Command::Import { id, values } => {
                let result = self.import(config, values, fx);
                fx.output(self.written(id, result));
            }
            // Reads also wait for the sync. Otherwise their token could cover a dot that a crash frees for another write.
            Command::Get { id, key, .. } => {
                let (entry, token) = (self.store.data().get(&key), self.vector().clone());
                fx.output(Output::Got { id, entry, token });
            }
            Command::Snapshot { id, .. } => {
                let snapshot = self.store.data().clone();
                fx.output(Output::Snapshot { id, snapshot });
            }
            Command::Cancel { id } => {
                let mut waiting = self.waiting.iter();
                if let Some(at) = waiting.position(|request| waiting_id(request) == Some(id)) {
                    self.waiting.remove(at);
                    let reason = Refusal::Cancelled;
                    fx.output(Output::Refused { id, reason });
                }
            }
            Command::DiskId(disk_id) => {
                let first = crate::Actor::new(config.id, disk_id);
                self.actor = self.store.actor().unwrap_or(first);
            }
            Command::Members(members) => self.set_members(config, &members, fx),
            Command::Unreachable(unreachable) => self.set_unreachable(unreachable, fx),
        }
    }

    /// Returns the number of the request if it needs writes that this replica lacks.
    fn blocked(&self, command: &Command) -> Option<RequestId> {
        let own = self.vector();
        let is_covered = match command {
            Command::Write { write, .. } => {
                own.covers(&write.after) && write.context.iter().all(|seen| own.covers(seen))
            }
            Command::Get { after, .. } | Command::Snapshot { after, .. } => own.covers(after),
            _ => true,
        };
        waiting_id(command).filter(|_| !is_covered)
    }

    fn wait(&mut self, config: &Config, id: RequestId, request: Command, fx: &mut Effects<Self>) {
        if self.waiting.len() >= config.waiting_max {
            let reason = Refusal::TooManyWaiting;
            return fx.output(Output::Refused { id, reason });
        }
        // Look for the missing writes now instead of in the next round.
        if self.waiting.is_empty() {
            for to in self.peers.reachable() {
                self.send_digest(to, fx);
            }
        }
        self.waiting.push(request);
    }

    /// Executes the waiting requests whose tokens are now covered.
    pub(crate) fn serve_waiting(&mut self, config: &Config, fx: &mut Effects<Self>) {
        for request in std::mem::take(&mut self.waiting) {
            match self.blocked(&request) {
                Some(_) => self.waiting.push(request),
                None => self.command(config, request, fx),
            }
        }
    }

    fn written(&self, id: RequestId, result: Result<(), Refusal>) -> Output {
        match result {
            Ok(()) => Output::Written {
                id,
                token: self.vector().clone(),
            },
            Err(reason) => Output::Refused { id, reason },
        }
    }

    fn write(
        &mut self,
        config: &Config,
        write: Write,
        fx: &mut Effects<Self>,
    ) -> Result<(), Refusal> {
        let value_bytes = match &write.operation {
            Operation::Put(value) => value.len(),
            Operation::PutObject(object) => object.json_bytes(),
            Operation::Delete(_) => 0,
        };
        check_sizes(config, &write.key, value_bytes, config.value_bytes_max)?;
        self.check_replication(write.max_lag)?;

        let entry = self.store.data().get(&write.key);
        let was_seen = |dot| write.context.as_ref().is_none_or(|seen| seen.contains(dot));
        let siblings = Vec::from_iter(entry.dots().filter(|dot| !was_seen(*dot)));
        let siblings_max = config.siblings_max.max(1);
        if siblings.len() >= siblings_max {
            return Err(Refusal::TooManySiblings { siblings_max });
        }

        let time = self.next_time(config, write.now_ms, &entry);
        let content = match write.operation {
            Operation::Put(value) => Content::Value(detached(&value)),
            Operation::PutObject(object) => {
                let replaced = entry.live().filter(|version| was_seen(version.dot));
                Content::Fields(fields_of(replaced).updated(&object, time))
            }
            Operation::Delete(scope) => Content::Tombstone(scope),
        };
        let replaced = entry.versions().iter().filter(|old| was_seen(old.dot));
        let freed: usize = replaced.map(|old| old.content.size_bytes(&write.key)).sum();
        self.check_growth(config, content.size_bytes(&write.key).saturating_sub(freed))?;
        self.schedule_push(config.push_ticks, fx);
        self.append(detached(&write.key), time, content, siblings, fx);
        Ok(())
    }

    fn import(
        &mut self,
        config: &Config,
        mut values: Vec<Exported>,
        fx: &mut Effects<Self>,
    ) -> Result<(), Refusal> {
        let (bytes, bytes_max) = (
            values.iter().map(Exported::size_bytes).sum(),
            IMPORT_BYTES_MAX,
        );
        if bytes > bytes_max {
            return Err(Refusal::ImportTooLarge { bytes, bytes_max });
        }
        for value in &values {
            let limit = config.value_bytes_max;
            let (bytes, bytes_max) = match &value.content {
                Content::Fields(fields) => (
                    fields.size_bytes(),
                    limit.saturating_mul(IMPORTED_PER_VALUE_BYTES),
                ),
                other => (other.value().map_or(0, |value| value.len()), limit),
            };
            check_sizes(config, &value.key, bytes, bytes_max)?;
        }
        self.check_replication(None)?;
        values.retain(|value| !self.has(value));
        self.check_growth(config, values.iter().map(Exported::size_bytes).sum())?;
        for value in values {
            if !self.has(&value) {
                let siblings = self.store.data().get(&value.key).dots().collect();
                self.append(value.key, value.time, value.content, siblings, fx);
            }
        }
        Ok(())
    }

    fn has(&self, value: &Exported) -> bool {
        let entry = self.store.data().entries.get(&value.key);
        let mut versions = entry.into_iter().flat_map(Entry::versions);
        versions.any(|version| version.time == value.time && version.content == value.content)
    }

    /// Adds a version with the next dot of this actor. It replaces all versions of `key` but `siblings`.
    pub(crate) fn append(
        &mut self,
        key: Bytes,
        time: HybridTime,
        content: Content,
        siblings: Vec<Dot>,
        fx: &mut Effects<Self>,
    ) {
        if self.store.actor.is_none() {
            self.record(Record::Actor(self.actor), fx);
        }
        self.schedule_push(0, fx);
        let dot = Dot {
            process: self.actor,
            count: self.vector().count(self.actor).saturating_add(1),
        };
        let version = Version::new(dot, time, content);
        self.record(
            Record::Write {
                key,
                version,
                siblings,
            },
            fx,
        );
    }

    /// Schedules a push in `ticks`, starting with the next local write, unless a push is already scheduled.
    fn schedule_push(&mut self, ticks: u32, fx: &mut Effects<Self>) {
        if self.unpushed.is_none() {
            self.unpushed = Some(self.vector().clone());
            fx.arm(Timer::Push, ticks..=ticks);
        }
    }

    /// Returns the timestamp of a write. It is always later than the siblings of its key, so a clock that was set back
    /// cannot make the write lose against them. It is also later than all other known writes, unless a wrong clock has
    /// put one of those far into the future.
    fn next_time(&self, config: &Config, now_ms: u64, entry: &Entry) -> HybridTime {
        let plausible_ms = now_ms.saturating_add(config.clock_ahead_max_ms);
        let clock = Some(self.store.clock).filter(|clock| clock.physical_ms() <= plausible_ms);
        let earlier = entry
            .versions()
            .iter()
            .map(|version| version.time)
            .chain(clock);
        let successors = earlier.map(|time| time.to_bits().saturating_add(1));
        let now = now_ms.saturating_mul(1 << COUNTER_BITS);
        HybridTime::from_bits(successors.fold(now, u64::max))
    }

    fn check_replication(&self, max_lag: Option<u64>) -> Result<(), Refusal> {
        if !self.peers.is_member {
            return Err(Refusal::NotMember);
        }
        let Some(max_lag) = max_lag else {
            return Ok(());
        };
        match self.lags().find(|(_, lag)| *lag >= max_lag) {
            Some((peer, lag)) => Err(Refusal::Lagging { peer, lag, max_lag }),
            None => Ok(()),
        }
    }

    fn check_growth(&self, config: &Config, added_bytes: usize) -> Result<(), Refusal> {
        let bytes_max = config.size_bytes_max;
        match added_bytes > 0 && self.store.data().size_bytes + added_bytes as u64 > bytes_max {
            true => Err(Refusal::Full { bytes_max }),
            false => Ok(()),
        }
    }
}

/// Returns the number of a request that can wait for a token.
fn waiting_id(command: &Command) -> Option<RequestId> {
    match command {
        Command::Write { id, .. } | Command::Get { id, .. } | Command::Snapshot { id, .. } => {
            Some(*id)
        }
        _ => None,
    }
}

fn check_sizes(config: &Config, key: &[u8], bytes: usize, bytes_max: usize) -> Result<(), Refusal> {
    if key.len() > config.key_bytes_max {
        return Err(Refusal::KeyTooLong {
            bytes: key.len(),
            bytes_max: config.key_bytes_max,
        });
    }
    match bytes > bytes_max {
        true => Err(Refusal::ValueTooLarge { bytes, bytes_max }),
        false => Ok(()),
    }
}

/// Merges those of `versions` that have fields.
fn fields_of<'a>(versions: impl Iterator<Item = &'a Version>) -> Fields {
    versions.fold(Fields::default(), |merged, version| {
        match &version.content {
            Content::Fields(fields) => merged.merged(fields),
            _ => merged,
        }
    })
}

/// Copies `bytes`, because a slice of a request would keep its whole network buffer in memory.
fn detached(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

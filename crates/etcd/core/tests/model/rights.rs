//! A revoked right ends: for commands that are under way, for reads, for tokens, and for running watchers.
//!
//! The administrator changes the rights of one user, who logs in at any moment and keeps the token. A member that lags
//! serves the user's watcher. Every verdict of the core is compared with a few flags that know nothing of revisions.

use crate::log::{Verdict, require};
use quorate_etcd_core::log::accounts_change::Kind as Change;
use quorate_etcd_core::log::caller::Proof;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::log::{Accounts, AccountsChange, Caller, Refusal, Renew, User};
use quorate_etcd_core::pb::permission::Kind::{Read, Readwrite};
use quorate_etcd_core::pb::request_op::Request;
use quorate_etcd_core::watch::{Outbox, StreamId, Watches};
use quorate_etcd_core::{KeyRange, MemoryTable, Slice, View, Writer, pb, snapshot};
use stateright::{Checker, HasDiscoveries, Model, Property};
use std::collections::HashMap;
use std::io::Cursor;
use std::sync::{Arc, Mutex};

const USER: &str = "user";
const ROLE: &str = "role";
const LEASE: i64 = 7;

/// The number of the administrator's steps. One of them may be a put.
const STEPS_MAX: usize = 4;

/// The role always has the key `a`. The steps concern the rest of the range up to `c`, in which `b` has the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    Put,
    GrantAll,
    ReduceToReading,
    RevokePermission,
    RevokeRole,
    DeleteRole,
    ReplaceUser,
    DeleteUser,
    ChangePassword,
    Disable,
    Enable,
}

const STEPS: [Step; 11] = {
    use Step::*;
    [
        Put,
        GrantAll,
        ReduceToReading,
        RevokePermission,
        RevokeRole,
        DeleteRole,
        ReplaceUser,
        DeleteUser,
        ChangePassword,
        Disable,
        Enable,
    ]
};

pub(crate) fn change(kind: Change) -> Kind {
    Kind::Accounts(AccountsChange { kind: Some(kind) })
}

fn user(name: &str) -> User {
    User {
        name: name.to_owned(),
        ..User::default()
    }
}

pub(crate) fn add_user(name: &str, role: &str) -> [Kind; 2] {
    let grant = pb::GrantRoleRequest {
        user: name.to_owned(),
        role: role.to_owned(),
    };
    [Change::AddUser(user(name)), Change::GrantRole(grant)].map(change)
}

pub(crate) fn grant(kind: pb::permission::Kind, key: &'static str, end: &'static str) -> Kind {
    let perm = Some(pb::Permission {
        perm_type: kind.into(),
        key: key.into(),
        range_end: end.into(),
    });
    change(Change::GrantPermission(pb::GrantPermissionRequest {
        name: ROLE.to_owned(),
        perm,
    }))
}

pub(crate) fn txn(success: Request, failure: Option<Request>) -> pb::TxnRequest {
    let operation = |request| pb::RequestOp {
        request: Some(request),
    };
    pb::TxnRequest {
        compare: Vec::new(),
        success: vec![operation(success)],
        failure: Vec::from_iter(failure.map(operation)),
    }
}

pub(crate) fn put(key: impl Into<bytes::Bytes>, lease: i64) -> Request {
    Request::Put(pb::PutRequest {
        key: key.into(),
        lease,
        ..Default::default()
    })
}

impl Step {
    fn commands(self) -> Vec<Kind> {
        let (name, role) = (USER.to_owned(), ROLE.to_owned());
        vec![change(match self {
            Step::Put => return vec![Kind::Txn(txn(put("b", LEASE), None))],
            Step::GrantAll => return vec![grant(Readwrite, "a\0", "c")],
            Step::ReduceToReading => return vec![grant(Read, "a\0", "c")],
            Step::ReplaceUser => {
                return [&Step::DeleteUser.commands()[..], &add_user(USER, ROLE)].concat();
            }
            Step::RevokePermission => Change::RevokePermission(pb::RevokePermissionRequest {
                role,
                key: "a\0".into(),
                range_end: "c".into(),
            }),
            Step::RevokeRole => Change::RevokeRole(pb::RevokeRoleRequest { name, role }),
            Step::DeleteRole => Change::DeleteRole(role),
            Step::DeleteUser => Change::DeleteUser(name),
            Step::ChangePassword => Change::ChangePassword(user(USER)),
            Step::Disable => Change::Enable(false),
            Step::Enable => Change::Enable(true),
        })]
    }
}

/// The user's rights, as the administrator means them.
#[derive(Clone, Copy, Default)]
struct Reference {
    is_off: bool,
    lacks_user: bool,
    lacks_role: bool,
    is_role_deleted: bool,
    cannot_read: bool,
    cannot_write: bool,
    /// Counts the steps that end all tokens, and those that end the user.
    logins: u8,
    users: u8,
}

impl Reference {
    /// `None` if the step would change nothing, or be refused.
    fn after(mut self, step: Step) -> Option<Self> {
        match step {
            Step::Put => {}
            Step::GrantAll if self.cannot_write && !self.is_role_deleted => {
                (self.cannot_read, self.cannot_write) = (false, false)
            }
            Step::ReduceToReading if !self.is_role_deleted => {
                (self.cannot_read, self.cannot_write) = (false, true)
            }
            Step::RevokePermission if !self.cannot_read && !self.is_role_deleted => {
                (self.cannot_read, self.cannot_write) = (true, true)
            }
            Step::RevokeRole if !self.lacks_role => self.lacks_role = true,
            Step::DeleteRole if !self.is_role_deleted => {
                (self.lacks_role, self.is_role_deleted) = (true, true)
            }
            Step::ReplaceUser | Step::DeleteUser if !self.lacks_user => {
                self.lacks_user = step == Step::DeleteUser;
                self.lacks_role = self.lacks_user || self.is_role_deleted;
                (self.logins, self.users) = (self.logins + 1, self.users + 1);
            }
            Step::ChangePassword if !self.lacks_user => self.logins += 1,
            Step::Disable if !self.is_off => (self.is_off, self.logins) = (true, self.logins + 1),
            Step::Enable if self.is_off => self.is_off = false,
            _ => return None,
        }
        Some(self)
    }

    fn reads(self) -> bool {
        !self.lacks_role && !self.cannot_read
    }
}

/// The state after some steps.
struct Moment {
    table: MemoryTable,
    accounts: Accounts,
    changes: Vec<quorate_etcd_core::Change>,
    reference: Reference,
}

impl Moment {
    fn after(mut table: MemoryTable, commands: Vec<Kind>, reference: Reference) -> Self {
        let mut writer = Writer::open(&mut table).expect("the table is intact");
        for command in commands {
            writer.apply(&command).expect("the table is intact");
        }
        let (accounts, changes) = (Accounts::clone(writer.accounts()), writer.take_changes());
        writer.finish();
        Moment {
            table,
            accounts,
            changes,
            reference,
        }
    }

    fn view(&self) -> View<'_> {
        View::open(&self.table).expect("the table is intact")
    }

    /// Tries every kind of request of a caller whose proof `is_valid`.
    fn check_requests(&self, caller: &Caller, is_valid: bool) -> Verdict {
        let rights = self.reference;
        let allows = |has_right: bool| rights.is_off || is_valid && has_right;
        let writes = !rights.lacks_role && !rights.cannot_write;
        let delete = Request::Delete(pb::DeleteRangeRequest {
            key: "a".into(),
            range_end: "c".into(),
            prev_kv: false,
        });
        let mut compares = txn(put("a", 0), None);
        compares.compare.push(pb::Compare {
            key: "b".into(),
            ..Default::default()
        });
        let renew = Renew {
            ids: vec![LEASE],
            callers: vec![caller.clone()],
        };
        for (command, has_right) in [
            (Kind::Txn(txn(put("a", 0), None)), !rights.lacks_role),
            (Kind::Txn(txn(put("c", 0), None)), false),
            (Kind::Txn(txn(put("a", LEASE), None)), writes),
            (
                Kind::Txn(txn(put("a", 0), Some(Request::Txn(txn(delete, None))))),
                writes,
            ),
            (Kind::Txn(compares), rights.reads()),
            (Kind::Renew(renew), writes),
            (Kind::Revoke(LEASE), writes),
            (Kind::Compact(2), false),
            (change(Change::AddRole("own".to_owned())), false),
        ] {
            let mut table = self.table.clone();
            let mut writer = Writer::open(&mut table).expect("the table is intact");
            let outcome = writer
                .apply_for(Some(caller), &command)
                .expect("the table is intact");
            writer.finish();
            let is_refused = outcome.refusal() != Refusal::None || !outcome.refusals.is_empty();
            require(
                is_refused || allows(has_right),
                "no command takes effect without its right",
            )?;
            require(
                !is_refused || !allows(has_right),
                "a command with its right takes effect",
            )?;
            require(
                !is_refused || table == self.table,
                "a refused command changes nothing",
            )?;
        }
        let reads = self
            .accounts
            .access(caller)
            .read(&KeyRange::Between("a".into(), "c".into()));
        require(
            reads.is_ok() == allows(rights.reads()),
            "a read succeeds exactly with its right",
        )
    }

    fn check_snapshot(&self) -> Verdict {
        let file =
            snapshot::write(&self.view(), Cursor::new(Vec::new())).expect("the table is intact");
        let mut table = MemoryTable::default();
        snapshot::read(file, &mut table, 0).map_err(|_| "a snapshot can be restored")?;
        let restored = Moment::after(table, Vec::new(), self.reference);
        restored.check_requests(&caller(Proof::Jwt, self.accounts.revision() + 1), false)?;
        restored.check_requests(&caller(Proof::Certificate, 0), true)
    }
}

fn caller(proof: Proof, revision: u64) -> Caller {
    Caller {
        proof: proof.into(),
        name: USER.to_owned(),
        revision,
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    steps: Vec<Step>,
    /// The number of steps that the watcher's member has applied.
    applied: usize,
    /// The token, with [`Reference::logins`] at its time.
    token: Option<(Caller, u8)>,
    watches: Watches,
    /// [`Reference::users`] when the watcher was created with a check.
    watcher: Option<Option<u8>>,
    has_events: bool,
    is_canceled: bool,
    verdict: Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Administer(Step),
    LogIn,
    Watch,
    /// The member applies a step. With `true`, the store's thread passes the changes to the watchers.
    Apply(bool),
    Advance,
}

#[derive(Default)]
struct Responses(Vec<pb::WatchResponse>);

impl Outbox for Responses {
    fn is_full(&self, _: StreamId) -> bool {
        false
    }

    fn send(&mut self, _: StreamId, response: pb::WatchResponse) {
        self.0.push(response);
    }
}

#[derive(Default)]
struct Rights(Mutex<HashMap<Vec<Step>, Arc<Moment>>>);

impl Rights {
    fn moment(&self, steps: &[Step]) -> Arc<Moment> {
        if let Some(known) = self.0.lock().expect("no check has panicked").get(steps) {
            return known.clone();
        }
        let moment = Arc::new(match steps {
            [earlier @ .., last] => {
                let before = self.moment(earlier);
                let reference = before.reference.after(*last).expect("the step was offered");
                Moment::after(before.table.clone(), last.commands(), reference)
            }
            [] => {
                let lease = Kind::Grant(pb::LeaseGrantRequest { id: LEASE, ttl: 9 });
                let role = [
                    change(Change::AddRole(ROLE.to_owned())),
                    grant(Readwrite, "a", ""),
                    lease,
                ];
                let steps = [Step::GrantAll, Step::Put, Step::Enable]
                    .map(Step::commands)
                    .concat();
                let commands = [
                    &role[..],
                    &add_user(USER, ROLE),
                    &add_user("root", "root"),
                    &steps,
                ]
                .concat();
                Moment::after(MemoryTable::default(), commands, Reference::default())
            }
        });
        let mut known = self.0.lock().expect("no check has panicked");
        known.entry(steps.to_vec()).or_insert(moment).clone()
    }

    fn take(&self, state: &mut State, action: Action) -> Verdict {
        match action {
            Action::Administer(step) => state.steps.push(step),
            Action::Apply(_) => state.applied += 1,
            // A login is a linearizable read, and a member catches up before it accepts a newer token.
            Action::LogIn => state.applied = state.steps.len(),
            Action::Watch | Action::Advance => {}
        }
        let (latest, member) = (
            self.moment(&state.steps),
            self.moment(&state.steps[..state.applied]),
        );
        if action == Action::LogIn {
            state.token = Some((
                caller(Proof::Token, latest.accounts.revision()),
                latest.reference.logins,
            ));
        }
        let (token, logins) = state.token.clone().unwrap_or_default();
        let is_valid = |moment: &Moment| state.token.is_some() && logins == moment.reference.logins;
        let (view, rights, mut out) = (member.view(), member.reference, Responses::default());
        let served = match action {
            // A command that the user has sent at any earlier time may be applied now. The watcher has no part in that.
            Action::Administer(_) | Action::LogIn
                if state.watcher.is_some() || state.applied + 1 < state.steps.len() =>
            {
                return Ok(());
            }
            Action::Administer(_) | Action::LogIn => {
                latest.check_requests(&token, is_valid(&latest))?;
                return if state.token.is_none() {
                    latest.check_snapshot()
                } else {
                    Ok(())
                };
            }
            Action::Apply(false) => return Ok(()),
            Action::Apply(true) => {
                (state.watches).publish(&view, &member.accounts, &member.changes, &mut out)
            }
            Action::Advance => state.watches.advance(&view, &member.accounts, &mut out),
            Action::Watch => {
                let create = pb::WatchCreateRequest {
                    key: "a".into(),
                    range_end: "c".into(),
                    ..Default::default()
                };
                let create = pb::watch_request::Request::Create(create);
                (state.watches).request(&view, member.accounts.access(&token), 1, create, &mut out);
                state.watcher = Some((!rights.is_off).then_some(rights.users));
                let is_allowed = rights.is_off || is_valid(&member) && rights.reads();
                return require(
                    out.0[0].canceled != is_allowed,
                    "a watcher is created exactly with its right",
                );
            }
        };
        served.map_err(|_| "the table is intact")?;
        let may_read = rights.is_off || rights.reads() && state.watcher == Some(Some(rights.users));
        let has_events = out.0.iter().any(|it| !it.events.is_empty());
        require(
            may_read || !has_events,
            "a watcher gets no event without its right",
        )?;
        require(
            may_read || state.watches.watchers() == 0,
            "a watcher ends with its right",
        )?;
        let is_canceled = out.0.iter().any(|it| it.canceled);
        let has_kept_right = may_read && !state.steps[..state.applied].contains(&Step::Disable);
        (state.has_events, state.is_canceled) = (has_events, is_canceled);
        require(
            !(is_canceled && has_kept_right),
            "a watcher with its right continues",
        )
    }
}

impl Model for Rights {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let slice = Slice {
            changes_max: 9,
            bytes_max: u32::MAX,
        };
        vec![State {
            steps: Vec::new(),
            applied: 0,
            token: None,
            watches: Watches::new(slice, usize::MAX),
            watcher: None,
            has_events: false,
            is_canceled: false,
            verdict: Ok(()),
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        // Nothing new can happen to a watcher that has ended.
        if state.verdict.is_err() || state.watcher.is_some() && state.watches.watchers() == 0 {
            return;
        }
        let mut offer = |action, is_enabled: bool| actions.extend(is_enabled.then_some(action));
        let (rights, puts) = (
            self.moment(&state.steps).reference,
            usize::from(state.steps.contains(&Step::Put)),
        );
        for step in STEPS {
            let has_room = match step {
                Step::Put => puts == 0 && state.watcher.is_some(),
                _ => state.steps.len() - puts < STEPS_MAX - 1,
            };
            offer(
                Action::Administer(step),
                has_room && rights.after(step).is_some(),
            );
        }
        offer(
            Action::LogIn,
            state.token.is_none()
                && state.watcher.is_none()
                && !rights.is_off
                && !rights.lacks_user,
        );
        offer(Action::Watch, state.watcher.is_none());
        offer(Action::Apply(false), state.applied < state.steps.len());
        offer(
            Action::Apply(true),
            state.applied < state.steps.len() && state.watcher.is_some(),
        );
        offer(Action::Advance, state.watcher.is_some());
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut state = State {
            has_events: false,
            ..state.clone()
        };
        state.verdict = self.take(&mut state, action);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("safety", |_, state: &State| state.verdict.is_ok()),
            Property::sometimes("a watcher outlives its password", |_, state: &State| {
                state.has_events
                    && state.steps.starts_with(&[Step::ChangePassword, Step::Put])
                    && state.token.as_ref().is_some_and(|it| it.1 == 0)
            }),
            Property::sometimes("a lagging member ends a watcher", |_, state: &State| {
                state.is_canceled && state.applied < state.steps.len()
            }),
            Property::sometimes(
                "a token meets a new user of its name",
                |_, state: &State| {
                    state.token.as_ref().is_some_and(|it| it.1 == 0)
                        && state.steps == [Step::ReplaceUser]
                },
            ),
        ]
    }
}

#[test]
fn a_revoked_right_ends() {
    let checker = Rights::default()
        .checker()
        .finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_bfs().join();
    if let Some(path) = checker.discovery("safety") {
        panic!(
            "{:?} after {:?}",
            path.last_state().verdict.clone(),
            path.into_actions()
        );
    }
    checker.assert_properties();
    eprintln!("{} states", checker.unique_state_count());
}

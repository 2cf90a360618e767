//! A builder for a [`Subject`]: nodes, client commands and properties.

mod model;

use crate::fault::Kind;
use crate::subject::{Happened, Subject, View, Violation, Wake};
use crate::{Plan, Random, Time, Trials};
use quorate_machine::{Machine, NodeId};
use quorate_model::{Request, RunModel};
use std::sync::Arc;

type Condition<M> = Box<dyn Fn(View<'_, M>, &[(usize, <M as Machine>::Output)]) -> bool>;
/// Fails with the reason, if the condition gives one.
type Reasoned<M> =
    Box<dyn Fn(View<'_, M>, &[(usize, <M as Machine>::Output)]) -> Result<(), Option<String>>>;
type Chooser<M> = Box<dyn Fn(&mut Random) -> <M as Machine>::Command>;

/// Nodes that run a machine, clients that send commands to random nodes, and conditions over the nodes' states and
/// outputs.
///
/// Clients do not wait for answers; [`Scenario::eventually`] defines progress.
pub struct Scenario<M: Machine> {
    ids: Vec<NodeId>,
    configs: Vec<M::Config>,
    clients: Vec<Chooser<M>>,
    think: Time,
    liveness_timeout: Time,
    always: Vec<(&'static str, Reasoned<M>)>,
    eventually: Vec<(&'static str, Condition<M>)>,
    told: Vec<(usize, M::Output)>,
    /// Whether something was told since the conditions were evaluated.
    has_news: bool,
    asked: u64,
    calm: bool,
    tries_repairs: bool,
    left_out: Vec<Kind>,
    /// The requests so far, if a model of the run needs them.
    requests: Option<Vec<Request<M>>>,
}

impl<M: Machine> Scenario<M> {
    /// Nodes 1 to `nodes`, each configured by `config` from its id and all ids.
    pub fn new(nodes: u32, config: impl Fn(NodeId, &[NodeId]) -> M::Config) -> Self {
        let ids: Vec<NodeId> = (1..=nodes).map(NodeId).collect();
        Scenario {
            configs: ids.iter().map(|me| config(*me, &ids)).collect(),
            ids,
            clients: Vec::new(),
            think: Time::millis(100),
            liveness_timeout: Time::seconds(60),
            always: Vec::new(),
            eventually: Vec::new(),
            told: Vec::new(),
            has_news: false,
            asked: 0,
            calm: false,
            tries_repairs: true,
            left_out: Vec::new(),
            requests: None,
        }
    }

    /// Adds a client that sends the commands that `choose` draws.
    pub fn client(mut self, choose: impl Fn(&mut Random) -> M::Command + 'static) -> Self {
        self.clients.push(Box::new(choose));
        self
    }

    /// Adds a client that sends commands drawn from `commands`.
    pub fn commands(self, commands: impl IntoIterator<Item = M::Command>) -> Self {
        let commands: Vec<M::Command> = commands.into_iter().collect();
        assert!(!commands.is_empty(), "a client needs at least one command");
        self.client(move |random| {
            let at = random.below(commands.len() as u64) as usize;
            commands[at].clone()
        })
    }

    /// How long a client thinks between two commands, on average.
    pub fn think(mut self, time: Time) -> Self {
        self.think = time;
        self
    }

    /// The time after the last fault within which all conditions of [`Scenario::eventually`] must hold.
    pub fn liveness_timeout(mut self, time: Time) -> Self {
        self.liveness_timeout = time;
        self
    }

    /// Leaves faults of these kinds out of every run, for a protocol that is not meant to survive them. One that relies on
    /// clocks, as a lease does, leaves out [`Kind::Jump`].
    pub fn without_faults(mut self, kinds: impl IntoIterator<Item = Kind>) -> Self {
        self.left_out.extend(kinds);
        self
    }

    /// Never damages records. By default some runs do if the machine implements [`Machine::restore`] or
    /// [`Machine::repair`]; see [`Subject::tries_repairs`].
    pub fn without_repairs(mut self) -> Self {
        self.tries_repairs = false;
        self
    }

    /// `condition` must hold after every step. It gets the nodes and all outputs so far, each with its node's index.
    pub fn always(
        mut self,
        name: &'static str,
        condition: impl Fn(View<'_, M>, &[(usize, M::Output)]) -> bool + 'static,
    ) -> Self {
        let reasoned = move |view: View<'_, M>, told: &[(usize, M::Output)]| {
            condition(view, told).then_some(()).ok_or(None)
        };
        self.always.push((name, Box::new(reasoned)));
        self
    }

    /// `condition` must be `Ok` after every step; its error is the reason that is reported.
    pub fn always_because(
        mut self,
        name: &'static str,
        condition: impl Fn(View<'_, M>, &[(usize, M::Output)]) -> Result<(), String> + 'static,
    ) -> Self {
        let reasoned = move |view: View<'_, M>, told: &[(usize, M::Output)]| {
            condition(view, told).map_err(Some)
        };
        self.always.push((name, Box::new(reasoned)));
        self
    }

    fn judge(&mut self, view: View<'_, M>, node: usize) -> Result<(), Violation> {
        self.has_news = false;
        self.always.iter().try_for_each(|(name, condition)| {
            condition(view, &self.told).map_err(|reason| {
                let step = || format!("after a step of {}", self.ids[node]);
                Violation::new(*name, reason.unwrap_or_else(step))
            })
        })
    }

    /// `condition` must hold once faults and requests are over.
    pub fn eventually(
        mut self,
        name: &'static str,
        condition: impl Fn(View<'_, M>, &[(usize, M::Output)]) -> bool + 'static,
    ) -> Self {
        self.eventually.push((name, Box::new(condition)));
        self
    }

    /// Sends the next command of `client` to a random node. With `trials`, it prefers a node that the command would change.
    fn request(
        &mut self,
        client: usize,
        random: &mut Random,
        trials: Option<&mut Trials<'_, M>>,
    ) -> Wake<M> {
        let mut node = random.below(self.ids.len() as u64) as usize;
        self.asked += 1;
        let command = (self.clients[client])(random);
        if let Some(trials) = trials {
            let mut nodes = (node..self.ids.len()).chain(0..node);
            let changed = nodes.find(|node| trials.accepts(*node, &self.configs[*node], &command));
            node = changed.unwrap_or(node);
        }
        if let Some(requests) = &mut self.requests {
            requests.push(Request {
                client: u8::try_from(client).unwrap_or(u8::MAX),
                node: self.ids[node],
                command: command.clone(),
            });
        }
        Wake {
            ask: Some((node, command)),
            again: Some(Time(1 + random.below(2 * self.think.0))),
        }
    }
}

impl<M: Machine> Subject for Scenario<M> {
    type Machine = M;

    fn nodes(&self) -> &[NodeId] {
        &self.ids
    }

    fn config(&self, node: usize) -> &M::Config {
        &self.configs[node]
    }

    fn clients(&self) -> usize {
        self.clients.len()
    }

    fn wake(&mut self, client: usize, _: Time, random: &mut Random) -> Wake<M> {
        if self.calm {
            return Wake {
                ask: None,
                again: None,
            };
        }
        self.request(client, random, None)
    }

    fn wake_aimed(
        &mut self,
        client: usize,
        _: Time,
        random: &mut Random,
        trials: &mut Trials<'_, M>,
    ) -> Wake<M> {
        self.request(client, random, Some(trials))
    }

    fn told(&mut self, node: usize, _: Time, output: &M::Output) -> Result<(), Violation> {
        self.told.push((node, output.clone()));
        self.has_news = true;
        Ok(())
    }

    fn event_ended(&mut self, view: View<'_, M>, node: usize) -> Result<(), Violation> {
        match self.has_news {
            true => self.judge(view, node),
            false => Ok(()),
        }
    }

    fn check(&mut self, view: View<'_, M>, node: usize, _: Happened) -> Result<(), Violation> {
        self.judge(view, node)
    }

    fn calm(&mut self, _: Time) {
        self.calm = true;
    }

    fn liveness_timeout(&self) -> Time {
        self.liveness_timeout
    }

    fn settled(&self, view: View<'_, M>) -> Result<(), String> {
        let missing = self
            .eventually
            .iter()
            .find(|(_, holds)| !holds(view, &self.told));
        missing.map_or(Ok(()), |(name, _)| Err((*name).to_owned()))
    }

    fn judged_liveness(&self) -> Vec<&str> {
        self.eventually.iter().map(|(name, _)| *name).collect()
    }

    fn tolerates(&self, kind: Kind) -> bool {
        !self.left_out.contains(&kind)
    }

    fn tries_repairs(&self) -> bool {
        self.tries_repairs
    }

    fn model(make: Arc<dyn Fn() -> Self + Send + Sync>, plan: &Plan) -> Option<RunModel> {
        Some(RunModel::new(model::Modelled::new(make, plan)))
    }

    fn coverage(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("commands asked", self.asked),
            ("outputs told", self.told.len() as u64),
        ]
    }
}

//! All policies together, and their decision.

use quorate_trace::wire::Span;

use crate::prepare::{check_names, rule, several};
use crate::rule::{Outcome, Rule, Trace};
use crate::{ConfigError, PolicyConfig, PolicyKind};

/// A sampling decision and the policy that made it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Whether the trace is kept.
    pub keep: bool,
    /// The policy that decided: the first, in the order of the configuration, with the outcome that
    /// counted. Empty if there are no policies, or none that matched.
    pub policy: String,
}

/// The policies of a configuration, with the state of their rate limits.
///
/// Rate limits are per instance: if several instances each decide on some of the traces, each has its own limits.
#[derive(Debug)]
pub struct Policies {
    drops: Vec<(String, Vec<Rule>)>,
    rules: Vec<(String, Rule)>,
}

impl Policies {
    /// Prepares the policies.
    ///
    /// # Errors
    ///
    /// If a name or an option is invalid, or policies are nested too deeply.
    pub fn new(configs: &[PolicyConfig]) -> Result<Self, ConfigError> {
        check_names(configs)?;
        let mut policies = Policies {
            drops: Vec::new(),
            rules: Vec::new(),
        };
        for config in configs {
            let name = config.name.clone();
            match &config.kind {
                PolicyKind::Drop { drop_sub_policy } => {
                    let rules = several(&name, "drop_sub_policy", drop_sub_policy, 1)?;
                    policies.drops.push((name, rules));
                }
                _ => policies.rules.push((name, rule(config, 0)?)),
            }
        }
        Ok(policies)
    }

    /// Whether there are no policies, so that all traces are kept.
    pub fn is_empty(&self) -> bool {
        self.drops.is_empty() && self.rules.is_empty()
    }

    /// Decides on a whole trace: `spans` are all its spans, in any order. `now_ms` is the current time in
    /// milliseconds, used for rate limits.
    pub fn decide(&mut self, now_ms: u64, spans: &[Span<'_>]) -> Decision {
        if self.is_empty() {
            return Decision {
                keep: true,
                policy: String::new(),
            };
        }
        let trace = Trace { now_ms, spans };
        if let Some(dropped) = self.dropped(&trace) {
            return dropped;
        }
        let mut firsts = [None; 4];
        for (name, rule) in &mut self.rules {
            let outcome = rule.outcome(&trace);
            firsts[outcome as usize].get_or_insert(name.as_str());
        }
        let first = |outcome: Outcome| firsts[outcome as usize];
        let (keep, policy) = if let Some(name) = first(Outcome::InvertedNotSampled) {
            (false, name)
        } else if let Some(name) = first(Outcome::Sampled) {
            (true, name)
        } else {
            match (first(Outcome::InvertedSampled), first(Outcome::NotSampled)) {
                (Some(name), None) => (true, name),
                _ => (false, ""),
            }
        };
        Decision {
            keep,
            policy: policy.to_owned(),
        }
    }

    /// Decides on spans that came after their trace was dropped because no policy sampled it: `late` are
    /// these spans alone, as the others are gone.
    ///
    /// The late spans are kept if a policy matches their content, such as an error. The first decision is final
    /// for policies that ignore span content (`always_sample`, `probabilistic`, the rate limits), that negate,
    /// or that set an upper bound on latency or span count.
    pub fn decide_late(&mut self, now_ms: u64, late: &[Span<'_>]) -> Decision {
        let trace = Trace {
            now_ms,
            spans: late,
        };
        if let Some(dropped) = self.dropped(&trace) {
            return dropped;
        }
        let mut found = None;
        for (name, rule) in &mut self.rules {
            match rule.outcome_of_late(&trace) {
                Outcome::Sampled => drop(found.get_or_insert(name.as_str())),
                Outcome::InvertedNotSampled => {
                    return Decision {
                        keep: false,
                        policy: name.clone(),
                    };
                }
                Outcome::NotSampled | Outcome::InvertedSampled => {}
            }
        }
        Decision {
            keep: found.is_some(),
            policy: found.unwrap_or_default().to_owned(),
        }
    }

    /// The decision of the first `drop` policy that matches.
    fn dropped(&mut self, trace: &Trace<'_, '_>) -> Option<Decision> {
        let matches = |rules: &mut Vec<Rule>| {
            let mut rules = rules.iter_mut();
            !trace.spans.is_empty() && rules.all(|rule| rule.outcome(trace).samples())
        };
        let mut drops = self.drops.iter_mut();
        let policy = drops.find_map(|(name, rules)| matches(rules).then(|| name.clone()))?;
        Some(Decision {
            keep: false,
            policy,
        })
    }
}

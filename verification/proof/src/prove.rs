//! The obligations of a proof, and the verdicts that follow from the solver's answers.

use crate::counterexample::explain;
use crate::reach::{Goal, reach};
use crate::rules::Invariant;
use crate::smt::Step;
use crate::{
    Action, Claim, Example, Finding, Proof, Rules, RulesError, Solver, SolverError, Verdict,
    vacuity,
};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

impl Proof {
    /// Whether every claim is proved.
    pub fn passed(&self) -> bool {
        let mut findings = self.findings.iter();
        findings.all(|finding| finding.verdict == Verdict::Proved)
    }

    /// The result before the solver has run: every claim is undecided.
    pub fn planned(rules: &Rules) -> Proof {
        let questions = stages(rules, &OnceLock::new()).map(|stage| undecided(rules, &stage));
        Proof {
            findings: questions.concat(),
            nodes_max: None,
            notes: Vec::new(),
        }
    }
}

/// Proves the properties and invariants of `rules` by induction, and checks that the proof is not vacuous.
///
/// An obligation of the induction passes only if the solver answers `unsat` and exits normally. A property counts as
/// proved only if the axioms leave room, every action can happen, and the property can be false and has its premises
/// reached.
///
/// # Errors
///
/// If the rules are [invalid](Rules::validate). A failure of the solver is no error: it leaves claims undecided.
pub fn prove(rules: &Rules, solver: &Solver) -> Result<Proof, RulesError> {
    rules.validate()?;
    let nodes_max = OnceLock::new();
    let mut findings = Vec::new();
    let is_unproved = |finding: &&Finding| finding.verdict != Verdict::Proved;
    let mut obstacle = None;
    for stage in stages(rules, &nodes_max) {
        obstacle = obstacle.or_else(|| findings.iter().find(is_unproved).map(dependence));
        findings.extend(match obstacle {
            Some(_) => undecided(rules, &stage),
            None => answer_all(rules, solver, &stage),
        });
    }
    if obstacle.is_none() {
        withdraw_vacuous(&mut findings);
    } else {
        // Each obligation assumes all invariants and axioms, so none of the invariants is established.
        for finding in findings.iter_mut().filter(|one| one.evidence.is_none()) {
            let is_inductive = matches!(finding.claim, Claim::Property | Claim::Invariant);
            if is_inductive || finding.verdict != Verdict::Proved {
                (finding.verdict, finding.evidence) = (Verdict::Undecided, obstacle.clone());
            }
        }
    }
    Ok(Proof {
        findings,
        nodes_max: nodes_max.into_inner(),
        notes: Vec::from_iter(rules.inferred_nodes()),
    })
}

/// The reason why a claim that needs `unproved` is undecided.
fn dependence(unproved: &Finding) -> String {
    let name = &unproved.name;
    match unproved.claim {
        Claim::Property | Claim::Invariant => format!("depends on `{name}`, which is not proved"),
        claim => format!("the proof may be vacuous: see `{name}` ({})", claim.text()),
    }
}

/// Makes the properties undecided that may hold for the wrong reason. A guard that is not needed casts no such doubt.
fn withdraw_vacuous(findings: &mut [Finding]) {
    for at in 0..findings.len() {
        let property = &findings[at];
        let casts_doubt = |other: &&Finding| match other.claim {
            _ if other.verdict == Verdict::Proved => false,
            Claim::Falsifiable | Claim::Premise => other.name == property.name,
            claim => claim == Claim::Possible,
        };
        if property.claim == Claim::Property
            && let Some(reason) = findings.iter().find(casts_doubt).map(dependence)
        {
            (findings[at].verdict, findings[at].evidence) = (Verdict::Undecided, Some(reason));
        }
    }
}

/// The work for one thread, which decides one claim or several.
enum Question<'a> {
    Inductive(&'a Invariant),
    Consistent,
    /// The answer includes the limit on the number of nodes.
    Room(&'a OnceLock<usize>),
    /// All actions and all premises.
    Reached,
    Falsifiable(&'a Invariant),
    /// All needed guards of the action.
    Needed(&'a Action),
}

/// All questions. Those of one stage make sense only if the earlier stages have passed.
fn stages<'a>(rules: &'a Rules, nodes_max: &'a OnceLock<usize>) -> [Vec<Question<'a>>; 4] {
    let helpers = rules.invariants.iter().filter(|one| !one.is_property);
    let mut examples = vec![Question::Reached];
    examples.extend(rules.properties().map(Question::Falsifiable));
    examples.extend(rules.actions.iter().map(Question::Needed));
    [
        Vec::from_iter(rules.properties().chain(helpers).map(Question::Inductive)),
        vec![Question::Consistent],
        vec![Question::Room(nodes_max)],
        examples,
    ]
}

fn steps(rules: &Rules) -> impl Iterator<Item = Step<'_>> {
    let actions = std::iter::once(None).chain(rules.actions.iter().map(Some));
    actions.map(move |action| Step { rules, action })
}

const START: &str = "the start";

fn undecided(rules: &Rules, questions: &[Question<'_>]) -> Vec<Finding> {
    questions
        .iter()
        .flat_map(|one| one.undecided(rules))
        .collect()
}

fn answer_all(rules: &Rules, solver: &Solver, questions: &[Question<'_>]) -> Vec<Finding> {
    let answers = Vec::from_iter(questions.iter().map(|_| OnceLock::new()));
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..solver.threads.get().min(questions.len()) {
            scope.spawn(|| {
                let places = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
                for at in places.take_while(|at| *at < questions.len()) {
                    answers[at].get_or_init(|| questions[at].answer(rules, solver));
                }
            });
        }
    });
    let pairs = answers.into_iter().zip(questions);
    let findings =
        pairs.flat_map(|(answer, one)| answer.into_inner().unwrap_or(one.undecided(rules)));
    findings.collect()
}

/// A verdict other than "proved", with its evidence.
#[derive(Clone)]
pub(crate) struct Objection {
    verdict: Verdict,
    evidence: String,
    example: Option<Example>,
}

impl Objection {
    pub(crate) fn failed(evidence: String) -> Self {
        Objection {
            verdict: Verdict::Failed,
            evidence,
            example: None,
        }
    }

    pub(crate) fn undecided(reason: String) -> Self {
        Objection {
            verdict: Verdict::Undecided,
            ..Objection::failed(reason)
        }
    }
}

impl Question<'_> {
    fn undecided(&self, rules: &Rules) -> Vec<Finding> {
        let finding = |claim, name: &str, obligations| Finding {
            claim,
            name: name.to_owned(),
            verdict: Verdict::Undecided,
            obligations,
            duration: Duration::ZERO,
            evidence: None,
            example: None,
        };
        match *self {
            Question::Inductive(invariant) => {
                let claim = match invariant.is_property {
                    true => Claim::Property,
                    false => Claim::Invariant,
                };
                let steps = steps(rules).filter(|step| step.affects(invariant));
                vec![finding(claim, &invariant.name, steps.count())]
            }
            Question::Consistent => vec![finding(Claim::Possible, START, 1)],
            Question::Room(_) => vec![finding(Claim::Room, "the sorts", 1)],
            Question::Reached => {
                let actions = rules
                    .actions()
                    .map(|name| finding(Claim::Possible, name, 1));
                let premises = with_premises(rules);
                let premises =
                    premises.map(|one| finding(Claim::Premise, &one.name, one.premises.len()));
                actions.chain(premises).collect()
            }
            Question::Falsifiable(property) => vec![finding(Claim::Falsifiable, &property.name, 1)],
            Question::Needed(action) => {
                let names = action
                    .needed_guards()
                    .map(|one| format!("{}: {}", action.name, one.name));
                names.map(|name| finding(Claim::Needed, &name, 1)).collect()
            }
        }
    }

    fn answer(&self, rules: &Rules, solver: &Solver) -> Vec<Finding> {
        let begun = Instant::now();
        let objections = match *self {
            Question::Inductive(invariant) => vec![induction(solver, rules, invariant)],
            Question::Consistent => vec![vacuity::consistent(rules, solver)],
            Question::Room(nodes_max) => {
                let answer = vacuity::room(rules, solver);
                if let Ok(Some(limit)) = answer {
                    nodes_max.get_or_init(|| limit);
                }
                vec![answer.err()]
            }
            Question::Reached => runs(rules, solver),
            Question::Falsifiable(property) => vec![vacuity::falsifiable(rules, solver, property)],
            Question::Needed(action) => vacuity::needed(rules, solver, action),
        };
        let mut findings = self.undecided(rules);
        let duration = begun.elapsed().div_f64(findings.len().max(1) as f64);
        for (finding, objection) in findings.iter_mut().zip(objections) {
            (finding.verdict, finding.duration) = (Verdict::Proved, duration);
            if let Some(objection) = objection {
                finding.verdict = objection.verdict;
                finding.evidence = Some(objection.evidence);
                finding.example = objection.example;
            }
        }
        findings
    }
}

fn with_premises(rules: &Rules) -> impl Iterator<Item = &Invariant> {
    rules.properties().filter(|one| !one.premises.is_empty())
}

/// The answer for each action, and then for each property that has premises.
fn runs(rules: &Rules, solver: &Solver) -> Vec<Option<Objection>> {
    let premises = with_premises(rules).flat_map(|property| &property.premises);
    let goals = rules.actions.iter().map(Goal::Action);
    let goals = Vec::from_iter(goals.chain(premises.map(Goal::State)));
    let mut answers = reach(rules, solver, &goals).into_iter();
    let mut objections = Vec::from_iter(answers.by_ref().take(rules.actions.len()));
    for property in with_premises(rules) {
        let own = property.premises.iter().zip(answers.by_ref());
        let own = own.filter_map(|(premise, answer)| Some((premise, answer?)));
        let worst = own.min_by_key(|(_, objection)| objection.verdict != Verdict::Failed);
        objections.push(worst.map(|(premise, objection)| Objection {
            evidence: format!(
                "the premise {}\n{}",
                premise.text(rules),
                objection.evidence
            ),
            ..objection
        }));
    }
    objections
}

/// Objects unless `invariant` holds at the start and after every action.
fn induction(solver: &Solver, rules: &Rules, invariant: &Invariant) -> Option<Objection> {
    let mut objection = None;
    for step in steps(rules).filter(|step| step.affects(invariant)) {
        let script = step.assumptions(None) + &step.breaks(std::slice::from_ref(invariant));
        let answer = solver.is_satisfiable(&script);
        // A model often exists where the solver gives up, and is found once the sorts are small.
        let model = match answer {
            Ok(false) => continue,
            Ok(true) | Err(SolverError::Unknown) => explain(solver, step, &script),
            Err(_) => None,
        };
        let title = match step.action {
            Some(action) => format!("the action `{}` breaks it", action.name),
            None => "it is false at the start".to_owned(),
        };
        match (answer, model) {
            (_, Some((text, example))) => {
                return Some(Objection {
                    example: Some(example),
                    ..Objection::failed(format!("{title}\n{text}"))
                });
            }
            (Ok(_), None) => {
                let text = format!("{title}, but no small example was found");
                return Some(Objection::failed(text));
            }
            (Err(error @ SolverError::Interrupted), None) => {
                return Some(Objection::undecided(error.to_string()));
            }
            (Err(error), None) => {
                let name = step.action.map_or(START, |action| action.name);
                objection.get_or_insert(Objection::undecided(format!("{name}: {error}")));
            }
        }
    }
    objection
}

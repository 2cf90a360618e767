//! The obligations of a proof, and the verdicts that follow from the solver's answers.

use crate::counterexample::{explain, small_size};
use crate::rules::Invariant;
use crate::smt::Step;
use crate::{Rules, RulesError, Solver, SolverError};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The size of sorts at which the search for an example begins. Most examples need no more.
const EXAMPLE_SIZE: usize = 2;

/// The result of [`prove`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Proof {
    /// One finding for each property, invariant, action and guard, and one for the start.
    pub findings: Vec<Finding>,
}

/// The result for one claim.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Finding {
    /// The kind of claim.
    pub claim: Claim,
    /// The property, invariant, action or guard.
    pub name: String,
    /// The verdict.
    pub verdict: Verdict,
    /// The number of questions that the claim consists of.
    pub obligations: usize,
    /// The time that the solver took for them.
    pub duration: Duration,
    /// The counterexample, or the reason why the claim is undecided.
    pub evidence: Option<String>,
}

/// A kind of claim. The last two exclude proofs that hold for the wrong reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Claim {
    /// A [property](Rules::property) is true in every reachable state.
    Property,
    /// An [invariant](Rules::invariant) is true in every reachable state.
    Invariant,
    /// The axioms, the invariants and the guards of an action do not contradict each other.
    Possible,
    /// The proof fails without a guard.
    Needed,
}

impl Claim {
    /// The claim's name in reports.
    pub fn text(self) -> &'static str {
        match self {
            Claim::Property => "property",
            Claim::Invariant => "invariant",
            Claim::Possible => "step is possible",
            Claim::Needed => "guard is needed",
        }
    }
}

/// Whether a claim is true.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The solver has confirmed the claim.
    Proved,
    /// The solver has refuted the claim. For an invariant this means that it is not inductive: the state before the
    /// step need not be reachable.
    Failed,
    /// The solver gave no answer, or the claim depends on an invariant that is not proved.
    Undecided,
}

impl Verdict {
    /// The verdict's name in reports.
    pub fn text(self) -> &'static str {
        match self {
            Verdict::Proved => "proved",
            Verdict::Failed => "failed",
            Verdict::Undecided => "undecided",
        }
    }
}

impl Proof {
    /// Whether every claim is proved.
    pub fn passed(&self) -> bool {
        let mut findings = self.findings.iter();
        findings.all(|finding| finding.verdict == Verdict::Proved)
    }

    /// The result before the solver has run: every claim is undecided.
    pub fn planned(rules: &Rules) -> Proof {
        let questions = questions(rules).into_iter();
        let findings = questions.map(|question| question.undecided());
        Proof {
            findings: findings.collect(),
        }
    }
}

/// Proves the properties and invariants of `rules` by induction, and checks that the proof is not vacuous.
///
/// An obligation of the induction passes only if the solver answers `unsat` and exits normally.
///
/// # Errors
///
/// If the rules are [invalid](Rules::validate). A failure of the solver is no error: it leaves claims undecided.
pub fn prove(rules: &Rules, solver: &Solver) -> Result<Proof, RulesError> {
    rules.validate()?;
    let questions = questions(rules);
    let (induction, vacuity) = questions.split_at(rules.invariants.len());
    let mut findings = answer_all(induction, solver);
    let unproved = findings.iter().find(|one| one.verdict != Verdict::Proved);
    let Some(unproved) = unproved.map(|finding| finding.name.clone()) else {
        findings.extend(answer_all(vacuity, solver));
        return Ok(Proof { findings });
    };
    // Each obligation assumes all invariants, so none of them is established.
    let reason = format!("depends on `{unproved}`, which is not proved");
    findings.extend(vacuity.iter().map(Question::undecided));
    for finding in findings.iter_mut().filter(|one| one.evidence.is_none()) {
        (finding.verdict, finding.evidence) = (Verdict::Undecided, Some(reason.clone()));
    }
    Ok(Proof { findings })
}

enum Question<'a> {
    Inductive(&'a Rules, &'a Invariant),
    Possible(Step<'a>),
    Needed(Step<'a>, &'static str),
}

fn steps(rules: &Rules) -> impl Iterator<Item = Step<'_>> {
    let actions = std::iter::once(None).chain(rules.actions.iter().map(Some));
    actions.map(move |action| Step { rules, action })
}

fn name(step: Step<'_>) -> &'static str {
    step.action.map_or("the start", |action| action.name)
}

/// All questions, those of the induction first.
fn questions(rules: &Rules) -> Vec<Question<'_>> {
    let mut invariants = Vec::from_iter(&rules.invariants);
    invariants.sort_by_key(|invariant| !invariant.is_property);
    let inductive = |invariant| Question::Inductive(rules, invariant);
    let mut questions = Vec::from_iter(invariants.into_iter().map(inductive));
    questions.extend(steps(rules).map(Question::Possible));
    for step in steps(rules) {
        let guards = step.action.iter().flat_map(|action| &action.guards);
        let guards = guards.filter(|guard| guard.is_needed);
        questions.extend(guards.map(|guard| Question::Needed(step, guard.name)));
    }
    questions
}

fn answer_all(questions: &[Question<'_>], solver: &Solver) -> Vec<Finding> {
    let answers = Vec::from_iter(questions.iter().map(|_| OnceLock::new()));
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..solver.threads.get().min(questions.len()) {
            scope.spawn(|| {
                let places = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
                for at in places.take_while(|at| *at < questions.len()) {
                    answers[at].get_or_init(|| questions[at].answer(solver));
                }
            });
        }
    });
    let pairs = answers.into_iter().zip(questions);
    let findings = pairs.map(|(answer, one)| answer.into_inner().unwrap_or(one.undecided()));
    findings.collect()
}

/// A verdict other than "proved", with its evidence.
type Objection = (Verdict, String);

impl Question<'_> {
    fn undecided(&self) -> Finding {
        let (claim, name, obligations) = match *self {
            Question::Inductive(rules, invariant) => (
                match invariant.is_property {
                    true => Claim::Property,
                    false => Claim::Invariant,
                },
                invariant.name.clone(),
                steps(rules).filter(|step| step.affects(invariant)).count(),
            ),
            Question::Possible(step) => (Claim::Possible, name(step).to_owned(), 1),
            Question::Needed(step, guard) => (Claim::Needed, format!("{}: {guard}", name(step)), 1),
        };
        Finding {
            claim,
            name,
            verdict: Verdict::Undecided,
            obligations,
            duration: Duration::ZERO,
            evidence: None,
        }
    }

    fn answer(&self, solver: &Solver) -> Finding {
        let begun = Instant::now();
        let objection = match *self {
            Question::Inductive(rules, invariant) => induction(solver, rules, invariant),
            Question::Possible(step) => {
                let reason = "the assumptions of this step contradict each other";
                example(solver, step, &step.assumptions(None), reason)
            }
            Question::Needed(step, guard) => {
                let script = step.assumptions(Some(guard)) + &step.breaks(&step.rules.invariants);
                let reason = "the proof holds without this guard; declare it by `unneeded_guard`";
                example(solver, step, &script, reason)
            }
        };
        let (verdict, evidence) = objection.unzip();
        Finding {
            verdict: verdict.unwrap_or(Verdict::Proved),
            evidence,
            duration: begun.elapsed(),
            ..self.undecided()
        }
    }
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
            (_, Some(model)) => return Some((Verdict::Failed, format!("{title}\n{model}"))),
            (Ok(_), None) => {
                let text = format!("{title}, but no small example was found");
                return Some((Verdict::Failed, text));
            }
            (Err(SolverError::Interrupted), None) => {
                return Some((Verdict::Undecided, SolverError::Interrupted.to_string()));
            }
            (Err(error), None) => {
                objection.get_or_insert((Verdict::Undecided, format!("{}: {error}", name(step))));
            }
        }
    }
    objection
}

/// Objects with `reason` unless `script` has a model.
fn example(solver: &Solver, step: Step<'_>, script: &str, reason: &str) -> Option<Objection> {
    if small_size(solver, step, script, EXAMPLE_SIZE).is_some() {
        return None;
    }
    match solver.is_satisfiable(script) {
        Ok(true) => None,
        Ok(false) => Some((Verdict::Failed, reason.to_owned())),
        Err(error) => Some((Verdict::Undecided, error.to_string())),
    }
}

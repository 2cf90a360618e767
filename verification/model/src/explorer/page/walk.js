// Where one is, and the ways from there.
//
// The address of the page names the configuration, then the steps that lead to the state, as a counterexample's file does. It
// changes only once the state is shown.

/** The state that is shown, as the program describes it. */
export let here;

/** The last state of the run, with all its steps and its diagram. One can go back in the run, and forward again. */
export let run = { title: "", steps: [] };

/** Where quick keys lead, while earlier ones are still carried out. */
let aim;

/** Whether syncs complete by themselves. The steps of a link or a counterexample are always taken as they are. */
let skipsSyncs = false;

const arrivals = [];
const failures = [];

/** Calls `show` with each state that is reached. */
export const onArrival = (show) => arrivals.push(show);

/** Calls `tell` with the reason when something fails. */
export const onFailure = (tell) => failures.push(tell);

export const at = () => here?.steps.length ?? 0;
export const length = () => run.steps.length;

/** Asks the program. The address is relative, because a proxy may serve the page below a prefix. */
export async function ask(path, body) {
  const answer = await fetch(`.${path}`, { method: "POST", body }).catch(() => null);
  if (answer?.ok) return answer.json();
  if ([409, 500].includes(answer?.status)) throw new Error(await answer.text());
  throw new Error("The explorer’s program does not answer. Once it runs again, this page continues from here.");
}

let last = Promise.resolve();

/** Carries out tasks one after the other, so that none begins at a state that another is about to leave. */
function inTurn(task) {
  last = last.then(task).catch((error) => failures.forEach((tell) => tell(error.message)));
  return last;
}

const address = (title, steps) => `#${[title, ...steps].map(encodeURIComponent).join("/")}`;
const decoded = (part) => { try { return decodeURIComponent(part); } catch { return part; } };
const file = (title, steps) => [`configuration: ${title}`, "violates: unknown", ...steps].join("\n");

/** Shows the state that a counterexample's file leads to, after the steps that the route `path` adds. */
async function arrive(text, { isNew = true, isWhole = false, isFile = false, path = "/state" } = {}) {
  const place = await ask(path, text);
  if (isFile && place.is_refused) throw new Error(place.wrong);
  if (isFile && place.unreached) place.wrong = `The file’s steps do not reach a violation of “${place.unreached}”. ${place.wrong ?? ""}`;
  if (skipsSyncs) Object.assign(place, { before: place.before_syncs ?? place.before, details: place.details_with_syncs });
  const there = address(place.title, place.steps);
  // A link that fails stays in the address, because it may fit after a restart with other options.
  if (isNew && there !== location.hash) history.pushState(null, "", there);
  else if (isNew || !place.wrong) history.replaceState(null, "", there);
  here = place;
  const isOn = place.started === run.started && place.title === run.title && place.steps.every((step, number) => step === run.steps[number]);
  // A counterexample is a run of its own, even if it is the beginning of the previous one.
  if (!isOn || isWhole || place.cycle) run = place;
  for (const show of arrivals) show(place);
}

/** Shows a configuration after these steps. */
export const go = (title, steps) => inTurn(() => arrive(file(title, steps), { isWhole: true }));

/** Asks for the same state again: a search may have found that its steps are a lasso. */
export const refresh = () => inTurn(() => arrive(file(here.title, here.steps), { isNew: false }));

/** Takes one more step. */
export const take = (step) => inTurn(() => arrive(file(here.title, [...here.steps, step]), { path: skipsSyncs ? "/sync" : "/state" }));

/** Completes syncs, delivers messages and fires timers without a delay, until none is left or the program's limit is reached. */
export const runUntilQuiet = () => inTurn(() => arrive(file(here.title, here.steps), { path: "/quiet" }));

/** Turns the skipping of syncs on or off. At the end of the run, the pending syncs complete at once. */
export const skipSyncs = (isOn) => inTurn(async () => {
  skipsSyncs = isOn;
  if (isOn && here && at() === length()) await arrive(file(here.title, here.steps), { path: "/sync" });
});

/** Opens the text of a file. A wrong file leaves the run as it is. */
export const open = (text) => inTurn(() => arrive(text, { isWhole: true, isFile: true }));

/** Goes to a place in the run, by its number of steps. */
export function walk(to) {
  aim = Math.min(Math.max(to, 0), length());
  return inTurn(async () => {
    const wanted = aim;
    if (wanted === undefined) return;
    try {
      if (wanted !== at()) await arrive(file(run.title, run.steps.slice(0, wanted)));
    } finally {
      if (aim === wanted) aim = undefined;
    }
  });
}

const isSkipped = (step) => skipsSyncs && here?.kind === "nodes" && /^\S+ disk has synced$/.test(step ?? "");

/** Goes one step forward (1) or back (-1), and past the states in which the run continues with a skipped sync. */
export function move(direction) {
  let to = (aim ?? at()) + direction;
  while (isSkipped(run.steps[to])) to += direction;
  return walk(to);
}

/** Shows the state that the address names. */
export function followAddress() {
  const [title, ...steps] = location.hash.slice(1).split("/").map(decoded);
  return inTurn(async () => {
    try {
      await arrive(title && file(title, steps), { isNew: false });
    } catch (error) {
      if (here) history.replaceState(null, "", address(here.title, here.steps));
      throw error;
    }
  });
}

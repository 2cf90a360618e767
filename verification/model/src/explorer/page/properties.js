// The properties of a configuration, and the search for examples and counterexamples of them.

import { byId, element, keepFocus } from "./show.js";
import { ask, go, here, refresh, run } from "./walk.js";

/** What searches have found, by configuration. */
const searches = new Map();
/** Configurations that are searched, and those among them whose search is to stop. */
const [running, stopping] = [new Set(), new Set()];
/** The property whose example is to be shown once it is found. */
let wanted;
/** The start of the program that has made the searches. */
let started;

const isWhole = (search) => Boolean(search?.done && !search.stopped);

/** Whether a search may still find an example. One that the user has stopped can start again; one with a reason has ended for good. */
const canFindMore = (search) => !here.no_search && !isWhole(search) && !search?.reason;

const states = (search) => `${search.states.toLocaleString("en")} ${search.states === 1 ? "state" : "states"}`;

/** The bounds of the configuration. Faults with the limit 0 are listed too, because the search leaves them out. */
function bounds() {
  const limits = here.bounds.map((bound) => `${bound.name}: ${bound.limit}`);
  return (here.kind === "plain" ? ["the model’s own boundary", ...limits] : limits).join(", ");
}

/** The steps that a search has for a property: its example, its counterexample, or the way to a stall. */
const stepsOf = (search, number) => search?.found[number] ?? search?.stalls[number];

function verdict({ expectation, holds, reason }, number, search) {
  const [found, undecided] = [search?.found[number], search?.verdicts[number]?.[0]];
  if (expectation === "sometimes") {
    if (holds) return ["good", "true here"];
    return isWhole(search) && !found ? ["bad", `true in none of the ${states(search)} within the bounds`] : ["", ""];
  }
  if (!holds) return here.beyond ? ["soft", "false here, beyond the bounds"] : ["bad", `violated here${reason ? `: ${reason}` : ""}`];
  if (found) return ["bad", "violated in another state"];
  if (!isWhole(search)) return ["", ""];
  return undecided ? ["bad", undecided] : ["good", `holds in all ${states(search)} within the bounds`];
}

/** The place of a property in the list: violations, the main invariants, the examples, and then the other invariants. */
function rank({ name, expectation, holds }, found) {
  if (expectation === "sometimes") return 2;
  if (found || !holds) return 0;
  return here.main_invariants.includes(name) ? 1 : 3;
}

function line(property, number, search) {
  const [found, always] = [search?.found[number], property.expectation === "always"];
  const [className, text] = verdict(property, number, search);
  const words = element("span", [`${property.expectation}: ${property.name} `, element("span", text, { className, title: bounds() })]);
  const name = always ? "counterexample" : "example";
  const example = element("button", wanted === number ? "searching…" : name, { title: property.name, onclick: () => want(number) });
  const content = found || !always && canFindMore(search) ? [words, example] : words;
  return { element: element("li", content), rank: rank(property, found) };
}

/** The line of a liveness property. Only a search can judge it, because it is about whole runs. */
function promiseLine(name, number, search) {
  const known = run.cycle?.violates[number] ? ["violated by this run", false] : ["", true];
  const [text, isExpected] = search?.verdicts[number] ?? known;
  const words = element("span", [`liveness: ${name} `, element("span", text, { className: isExpected ? "good" : "bad" })]);
  const steps = element("button", search?.found[number] ? "counterexample" : "steps", { title: name, onclick: () => want(number) });
  return { element: element("li", stepsOf(search, number) ? [words, steps] : words), rank: 0 };
}

export function showProperties() {
  const search = searches.get(here.title);
  const isRunning = running.has(here.title);
  const lines = here.promises.length
    ? here.promises.map((name, number) => promiseLine(name, number, search))
    : here.now.properties.map((property, number) => line(property, number, search));
  lines.sort((one, other) => one.rank - other.rank);
  keepFocus(() => {
    byId("properties").replaceChildren(...lines.map((one) => one.element));
    byId("search").textContent = isRunning ? "Stop the search" : "Search all states";
    byId("search").disabled = !isRunning && !canFindMore(search);
    byId("search").hidden = Boolean(here.no_search);
    byId("mistake").hidden = !here.breaks || Boolean(here.no_search);
    const show = here.kind === "recorded" ? "Show the violation" : "Show the mistake";
    byId("mistake").textContent = here.breaks && wanted === mistake() ? "Searching for the mistake…" : show;
  });
  const extent = isRunning ? "so far" : isWhole(search) ? search.reason ?? "all within the bounds" : `until it was stopped${search?.reason ? ` (${search.reason})` : ""}`;
  byId("searched").textContent = search ? `${states(search)}, ${extent}` : here.no_search ?? "for examples and counterexamples";
  byId("bounds").textContent = bounds();
}

/** The property that a known-bad design breaks, by its number. */
const mistake = () => here.now.properties.findIndex((property) => property.name === here.breaks);

/** Goes to the example of a property, once there is one. With `isOnly`, a search that begins for it also ends there. */
function want(number, isOnly = false) {
  wanted = number;
  showProperties();
  if (stepsOf(searches.get(here.title), number)) showWanted();
  else search(here.title, isOnly ? number : undefined);
}

/** A state is reached: nothing is wanted any more. */
export function arrived() {
  // A program that has restarted may have another model or other bounds.
  if (here.started !== started) searches.clear();
  ({ started } = here);
  wanted = undefined;
  showProperties();
}

function showWanted() {
  const search = searches.get(here.title);
  const steps = stepsOf(search, wanted);
  if (!steps && !search.done) return;
  wanted = undefined;
  showProperties();
  if (steps) go(here.title, steps);
}

/**
 * Searches the states of a configuration, at most until the property `goal` has its steps, and shows the progress. The program
 * ends a search that is not polled any more.
 */
async function search(title, goal) {
  if (running.has(title)) return;
  running.add(title);
  // The previous search may have ended before its stop was sent.
  stopping.delete(title);
  try {
    while (running.has(title)) {
      // The page shows no progress and no button for the search of another configuration.
      const stops = stopping.delete(title) || title !== here.title;
      const progress = await ask(stops ? "/stop" : "/search", title);
      searches.set(title, progress);
      if (progress.done) running.delete(title);
      if (title === here.title) {
        showProperties();
        if (wanted !== undefined) showWanted();
        else if (progress.done && here.promises.length) refresh();
      }
      // A timer would not do, because browsers throttle those of a hidden tab.
      if (stepsOf(progress, goal)) stopping.add(title);
      else if (!progress.done) await ask("/pause");
    }
  } catch (error) {
    // The program has ended, and its search with it.
    running.delete(title);
    searches.delete(title);
    wanted = undefined;
    byId("wrong").textContent = error.message;
    showProperties();
  }
}

byId("mistake").onclick = () => want(mistake(), true);
byId("search").onclick = () => {
  if (running.has(here.title)) stopping.add(here.title);
  else search(here.title);
};

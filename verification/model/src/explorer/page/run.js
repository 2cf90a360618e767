// The run: one line for each of its steps, the details of the selected step, and the cycle of a lasso.

import { byId, element } from "./show.js";
import { at, run, walk } from "./walk.js";

/** Whether there is no room for the text beside the arrows. The steps are listed below them instead. */
const isNarrow = matchMedia("(max-width: 850px)");

/** The height of the nodes' names at the top of the diagram. */
const NAMES_HEIGHT = 20;

/** Scrolls `box` as little as possible, so that `item` is in sight below the nodes' names. */
function reveal(box, item) {
  const [outer, inner] = [box, item].map((one) => one.getBoundingClientRect());
  if (inner.bottom > outer.bottom - NAMES_HEIGHT) box.scrollTop += inner.bottom - outer.bottom + NAMES_HEIGHT;
  if (inner.top < outer.top + NAMES_HEIGHT) box.scrollTop += inner.top - outer.top - NAMES_HEIGHT;
}

/** Cuts off the texts of the steps, and numbers the rows instead. Returns the left edge of what remains. */
function narrow(drawing) {
  const left = drawing.querySelector(".lane").getAttribute("x1") - 60;
  for (const step of drawing.querySelectorAll("g[data-step]")) {
    const number = step.querySelector("text").cloneNode();
    number.setAttribute("x", left + 4);
    number.setAttribute("class", "number");
    number.append(step.dataset.step);
    step.append(number);
  }
  return left;
}

/** Writes “no effect” after the steps that have none. */
function markIgnored(drawing) {
  for (const step of drawing.querySelectorAll("g[data-step]")) {
    const change = run.changes[step.dataset.step - 1];
    if (!change) continue;
    const mark = document.createElementNS(drawing.namespaceURI, "tspan");
    mark.append(` (${change})`);
    step.querySelector("text").append(mark);
  }
}

/** Highlights the selected step, and fades those after it. */
function select(drawing) {
  drawing.querySelector(`.target[data-step="${at()}"]`)?.classList.add("selected");
  const later = drawing.querySelector(`.target[data-step="${at() + 1}"]`)?.cloneNode();
  if (!later) return;
  later.setAttribute("class", "later");
  later.setAttribute("height", "100%");
  drawing.append(later);
}

function showDiagram() {
  const diagram = byId("diagram");
  const { scrollTop } = diagram;
  diagram.innerHTML = run.svg; // drawn by the server, which escapes what protocols say
  if (!run.svg) return;
  const drawing = diagram.firstElementChild;
  const [, , right, height] = drawing.getAttribute("viewBox").split(" ").map(Number);
  const left = isNarrow.matches ? narrow(drawing) : 0;
  drawing.setAttribute("viewBox", `${left} 0 ${right - left} ${height}`);
  drawing.setAttribute("width", right - left);
  if (!isNarrow.matches) markIgnored(drawing);
  select(drawing);
  // The names of the nodes stay in sight.
  const names = drawing.cloneNode();
  names.setAttribute("viewBox", `${left} 0 ${right - left} ${NAMES_HEIGHT}`);
  names.setAttribute("height", NAMES_HEIGHT);
  names.append(...[...drawing.querySelectorAll(".name")].map((name) => name.cloneNode(true)));
  diagram.prepend(element("div", names, { id: "lanes" }));
  diagram.scrollTop = at() === run.steps.length ? diagram.scrollHeight : at() && scrollTop;
  const selected = drawing.querySelector(".selected");
  if (selected) reveal(diagram, selected);
}

/** Lists the steps. Without nodes there is no diagram, so the list also has the effect of each step. */
function showList() {
  const item = (step, index) => {
    const classes = { selected: index + 1 === at(), later: index + 1 > at(), cycle: index >= (run.cycle?.after ?? Infinity) };
    const className = Object.keys(classes).filter((name) => classes[name]).join(" ");
    const content = [element("button", run.headlines[index] ?? step, { onclick: () => walk(index + 1) }), " ", element("span", run.changes[index] ?? "", { className: "soft" })];
    return element("li", content, { className });
  };
  byId("steps").replaceChildren(...run.steps.map(item));
  const selected = byId("steps").querySelector(".selected");
  if (selected) reveal(byId("past"), selected);
}

function showCycle() {
  byId("cycle").hidden = !run.cycle;
  if (!run.cycle) return;
  const { after, closing, fairness } = run.cycle;
  const last = run.steps.length;
  const repeated = after >= last ? "" : after + 1 === last ? `Step ${last} repeats for ever. ` : `Steps ${after + 1} to ${last} repeat for ever. `;
  byId("closing").textContent = repeated + closing;
  byId("fair").hidden = !fairness.length;
  byId("fairness").replaceChildren(...fairness.map((reason) => element("li", reason)));
}

function showDetails({ details }) {
  const [step, ...effects] = details;
  byId("selected").hidden = !step;
  byId("selected").querySelector("h2").textContent = `Step ${at()}`;
  byId("details").replaceChildren(element("li", step ?? ""), ...effects.map((effect) => element("li", effect, { className: "soft" })));
}

export function showRun(place) {
  showCycle();
  showDetails(place);
  showDiagram();
  showList();
}

isNarrow.addEventListener("change", () => run.svg && showDiagram());

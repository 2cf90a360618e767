// Elements, without a framework. Everything that comes from a trace enters the page through here, as
// text nodes and attribute values; nothing is ever parsed as markup.

const SVG = "http://www.w3.org/2000/svg";

function fill(element, props, children) {
  for (const [key, value] of Object.entries(props ?? {})) {
    if (value === undefined || value === null || value === false) continue;
    if (key === "class") element.setAttribute("class", value);
    else if (key === "on") for (const [type, listener] of Object.entries(value)) element.addEventListener(type, listener);
    else if (key === "css") for (const [name, css] of Object.entries(value)) element.style.setProperty(name, css);
    else if (key === "data") Object.assign(element.dataset, value);
    else element.setAttribute(key, value === true ? "" : value);
  }
  for (const child of children.flat(Infinity)) {
    if (child === undefined || child === null || child === false) continue;
    element.append(child instanceof Node ? child : String(child));
  }
  return element;
}

/** An HTML element. `props`: attributes, and `class`, `on` (listeners), `css` (properties), `data`. */
export function h(tag, props, ...children) {
  return fill(document.createElement(tag), props, children);
}

/** A sentence of the analysis. Its backticks are not markup, because the names and messages that it quotes have them too. */
export function sentence(text) {
  return h("bdi", {}, text);
}

/** An SVG element. */
export function svg(tag, props, ...children) {
  return fill(document.createElementNS(SVG, tag), props, children);
}

/** A button with a label. */
export function button(label, onclick, props = {}) {
  return h("button", { type: "button", ...props, on: { click: onclick } }, label);
}

let toastTimer = 0;

/** A short notice at the bottom of the page. */
export function toast(text) {
  const element = document.getElementById("toast");
  element.textContent = text;
  element.classList.add("shown");
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => element.classList.remove("shown"), 2500);
}

/** Copies text; where the clipboard is closed to the page (no TLS), says so. */
export async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    toast("Copied");
  } catch {
    toast("The browser does not allow copying here");
  }
}

/** A small button that copies `text`. */
export function copyButton(text, what) {
  const sheets = svg("svg", { viewBox: "0 0 16 16", width: 12, height: 12, "aria-hidden": "true" },
    svg("path", { d: "M5 5h8.5v8.5H5z M2.5 11V2.5H11", fill: "none", stroke: "currentColor", "stroke-width": 1.4, "stroke-linejoin": "round" }));
  return button(sheets, () => copy(text), { class: "ghost icon", title: `Copy ${what}`, "aria-label": `Copy ${what}` });
}

/** Calls `work` once per frame at most, however often it is asked. */
export function perFrame(work) {
  let asked = false;
  return () => {
    if (asked) return;
    asked = true;
    requestAnimationFrame(() => {
      asked = false;
      work();
    });
  };
}

/** Follows a drag that began with `event`, until the pointer is let go. */
export function drag(event, moved, done = () => {}) {
  const target = event.currentTarget;
  target.setPointerCapture(event.pointerId);
  const end = (last) => {
    target.removeEventListener("pointermove", moved);
    target.removeEventListener("pointerup", end);
    target.removeEventListener("pointercancel", end);
    done(last);
  };
  target.addEventListener("pointermove", moved);
  target.addEventListener("pointerup", end);
  target.addEventListener("pointercancel", end);
}

// Hues in degrees of OKLCH, and what is added to the scheme's lightness. Colours near the front differ most, so each
// view assigns them anew to the services that it shows. Red is left out, because it marks errors.
const PALETTE = [[255, -0.04], [62, 0.07], [148, -0.02], [305, -0.06], [100, 0.17], [205, 0.11], [350, 0.08], [62, -0.19], [270, -0.24],
  [128, 0.14], [190, -0.14], [295, 0.15], [340, -0.2], [105, -0.09], [48, 0.18], [245, 0.16], [150, -0.23], [168, 0.19]];
const paints = new Map();

/** Starts the colours again, and gives the first ones to these services in their order. */
export function resetColours(services = []) {
  paints.clear();
  for (const service of services) paint(service);
}

/** The colour of a service: a hue in degrees of OKLCH and what is added to the scheme's lightness. */
export function paint(service) {
  if (!paints.has(service)) {
    const [hue, tone] = PALETTE[paints.size % PALETTE.length];
    paints.set(service, { hue, tone });
  }
  return paints.get(service);
}

/** The same as properties for the style sheet. */
export function coloured(service) {
  const { hue, tone } = paint(service);
  return { "--hue": hue, "--tone": tone };
}

/** The service and name of the topmost span, to follow the note that a trace has no root. */
export function topSpan({ topSpan: top }) {
  return top ? [" · ", h("bdi", { class: "service" }, top.service), " ", h("bdi", {}, top.name || "(no name)")] : [];
}

/** A service's name beside its colour. */
export function serviceChip(service, detail, props = {}) {
  return h("span", { ...props, class: `chip ${props.class ?? ""}`, css: coloured(service), title: props.title ?? service },
    h("i", { class: "dot" }), h("bdi", {}, service || "(no service)"), detail);
}

const VERDICTS = {
  complete: ["good", "✓"], incomplete: ["warn", "◐"], evicted: ["odd", "◒"], open: ["calm", "…"],
};

/** The mark of a verdict, and the tone it is told in. */
export function verdictMark(verdict) {
  return VERDICTS[verdict] ?? ["calm", "?"];
}

/** The verdict on a trace, as a badge, with what is missing. An open trace has none yet. */
export function verdictBadge({ verdict = "open", roots = 1, missingCount = 0 } = {}) {
  const [tone, mark] = verdictMark(verdict);
  const lacks = [verdict === "open" && roots === 0 && "no root yet", ["open", "incomplete"].includes(verdict) && missingCount > 0 && `${missingCount} missing`].filter(Boolean);
  const detail = lacks.length > 0 ? ` (${lacks.join(", ")})` : "";
  return h("span", { class: `badge ${tone}` }, h("i", { "aria-hidden": "true" }, mark), ` ${verdict}${detail}`);
}

const SEVERITIES = { critical: ["bad", "▲"], warning: ["warn", "▲"], info: ["calm", "●"], error: ["bad", "▲"] };

/** The tone of a severity: a class of the style sheet. */
export function tone(severity) {
  return (SEVERITIES[String(severity).toLowerCase()] ?? SEVERITIES.info)[0];
}

/** How bad a severity is, for sorting: more is worse. */
export function weight(severity) {
  return { info: 1, warning: 2, error: 3, critical: 3 }[String(severity).toLowerCase()] ?? 0;
}

/** A severity as a badge. */
export function severityBadge(severity) {
  const name = String(severity).toLowerCase();
  const [kind, mark] = SEVERITIES[name] ?? SEVERITIES.info;
  return h("span", { class: `badge ${kind}` }, h("i", { "aria-hidden": "true" }, mark), ` ${name}`);
}

/** Notes for every warning of an answer and for its being partial; an empty text if it has none. */
export function warnings(answer) {
  const texts = [...(answer.warnings ?? [])];
  const isPartial = Boolean(answer.partial) || answer.complete === false || answer.status === "PARTIAL";
  const reason = [answer.partial, answer.message].find((text) => typeof text === "string" && text !== "");
  if (reason) texts.unshift(reason);
  if (isPartial && texts.length === 0) texts.push("A limit was reached, so there may be more. A shorter time or more conditions help.");
  if (texts.length === 0) return "";
  return h("div", { class: "warnings", role: "status" }, [...new Set(texts)].map((text, at) =>
    h("p", { class: "note warn" }, h("b", {}, isPartial && at === 0 ? "Partial answer: " : "Warning: "), sentence(text))));
}

/** What stands where there is nothing else to show. */
export function empty(title, ...more) {
  return h("div", { class: "empty" }, h("h2", {}, title), ...more.map((line) => h("p", {}, line)));
}

/** What went wrong while the page asked for something. */
export function failure(error, retry) {
  return h("div", { class: "empty failure", role: "alert" }, h("h2", {}, error.title ?? "That did not work"),
    h("p", {}, error.message), retry && button("Try again", retry));
}

// The top of a trace's page: what it is, whether it is whole, what is wrong with it, and why.

import * as api from "./api.js";
import { button, copyButton, empty, h, sentence, serviceChip, severityBadge, tone, topSpan, verdictMark, weight } from "./dom.js";
import { ago, count, digits, duration, moment, plural, short } from "./format.js";
import { byService, causeName } from "./model.js";

const FIRST = 20; // Of a list of findings, until all are asked for.

/** Title, figures and the links that lead elsewhere. */
export function headline(trace) {
  const { summary, nodes } = trace;
  const spans = nodes.length - trace.ghosts.length;
  const [from, to] = trace.bounds.adjusted;
  const deepest = nodes.reduce((most, node) => Math.max(most, node.depth + 1), 0);
  const errors = nodes.filter((node) => node.error).length;
  const services = byService(trace).length;
  const links = api.links(trace.id);
  // The summary lacks a late root until the trace is sealed again.
  const top = summary.rootService ? { service: summary.rootService, name: summary.rootName } : nodes.find((node) => !node.ghost && !node.parentId);
  const root = top ? [h("bdi", { class: "service", title: top.service }, top.service), " ", h("bdi", {}, top.name || "(no name)")] : [h("em", {}, "Trace without a root"), ...topSpan(summary)];
  return h("header", { class: "trace-head", "data-frame": "head" },
    h("div", { class: "trace-title" },
      h("h1", {}, root),
      h("div", { class: "trace-id" }, h("code", {}, trace.id), copyButton(trace.id, "trace id"))),
    h("ul", { class: "figures" },
      figure(duration(to - from), "duration"), figure(count(spans), spans === 1 ? "span" : "spans"), figure(count(services), services === 1 ? "service" : "services"),
      figure(count(deepest), "deep"), figure(count(errors), errors === 1 ? "error" : "errors", errors > 0 ? "bad" : ""),
      figure(moment(trace.origins.adjusted), ago(trace.origins.adjusted), "wide")),
    h("div", { class: "trace-links" },
      h("a", { href: `#/compare/${trace.id}...`, class: "button" }, "Compare"),
      trace.json.fileName ? h("a", { href: "#/files", class: "button file-name", title: "This trace is from a file, and is not stored" }, `File ${trace.json.fileName}`) : [
        h("a", { href: links.otlp, download: `${trace.id}.otlp.json`, class: "button" }, "↓ OTLP"),
        h("a", { href: links.jaeger, download: `${trace.id}.jaeger.json`, class: "button" }, "↓ Jaeger")]));
}

function figure(value, label, kind = "") {
  return h("li", { class: kind }, h("b", {}, value), h("small", {}, label));
}

/** The verdict in words. `reveal(node)` shows a span. */
export function verdict(trace, reveal) {
  const { phase, ghosts } = trace;
  const { verdict: word = "open", spans = 0, roots = 0, missingCount = ghosts.length } = trace.summary.completeness ?? {};
  const sealed = phase === "sealed" || phase === "file";
  const revision = trace.summary.revision > 1 ? ` This is revision ${trace.summary.revision}: spans came after it was first sealed.` : "";
  const dropped = samplingNote(trace.summary.decision);
  if (!sealed) {
    return banner("open", h("b", {}, `Open (${phase}).`),
      ` ${plural(trace.nodes.length - ghosts.length, "span")} so far${ghosts.length > 0 ? `, ${plural(ghosts.length, "parent")} not here yet` : ""}.`, missingList(ghosts, reveal));
  }
  if (trace.droppedSpans > 0) {
    return banner("incomplete", h("b", {}, "Incomplete:"),
      ` tail sampling dropped ${plural(trace.droppedSpans, "span")} before a later one matched a policy.${revision}`, missingList(ghosts, reveal));
  }
  if (word === "complete") {
    return banner(word, h("b", {}, "Complete:"), ` ${plural(spans, "span")}, ${plural(roots, "root")}.${revision}`, dropped);
  }
  if (word === "evicted") {
    return banner(word, h("b", {}, "Evicted:"), ` sealed early, to stay within the memory for open traces. More may follow as another revision.${revision}`, missingList(ghosts, reveal), dropped);
  }
  const why = missingCount > 0
    ? ` ${plural(missingCount, "span")} that others name as their parent never arrived:`
    : roots === 0 ? " no root span arrived." : " the trace reached its deadline before its quiet period ended.";
  return banner(word, h("b", {}, "Incomplete:"), why, missingList(ghosts, reveal),
    missingCount > 0 && roots === 0 && " There is no root either.", revision, dropped);
}

function banner(word, ...content) {
  const [kind, mark] = verdictMark(word);
  return h("section", { class: `verdict ${kind}`, "aria-label": "Verdict" }, h("span", { class: "verdict-mark", "aria-hidden": "true" }, mark), h("p", {}, content));
}

function missingList(ghosts, reveal) {
  if (ghosts.length === 0) return null;
  const shown = ghosts.slice(0, 4).map((ghost, at) => [
    at > 0 ? "; " : " ",
    button(short(ghost.id), () => reveal(ghost), { class: "link mono", title: ghost.id }),
    ` (named by ${namedBy(ghost)})`,
  ]);
  return [shown, ghosts.length > 4 ? ` and ${plural(ghosts.length - 4, "more", "more")}.` : "."];
}

function namedBy(ghost) {
  const services = [...new Set(ghost.named.map((node) => node.service))];
  return `${plural(ghost.named.length, "span")} of ${services.slice(0, 3).join(", ")}${services.length > 3 ? " and others" : ""}`;
}

function samplingNote(decision) {
  const word = typeof decision === "string" ? decision : (decision?.kind ?? decision?.decision ?? Object.keys(decision ?? {})[0]);
  return String(word).toLowerCase() === "dropped" ? " Tail sampling did not keep its spans." : null;
}

/** The first root cause, or else the worst finding, in one line. */
export function lead(trace, reveal) {
  const [cause] = trace.rootCauses;
  const [worst] = sorted([...trace.faults, ...trace.problems]).filter((item) => weight(item.severity) > weight("info"));
  const line = (text, ...parts) => h("section", { class: "lead", "aria-label": "First finding", title: text }, parts);
  if (!cause) return worst ? line(worst.message, h("ul", { class: "plain" }, finding(trace, worst, reveal))) : null;
  const reasons = (cause.reasons ?? []).join(" ");
  return line(reasons, h("span", { class: "badge cause" }, causeName(cause)), causeLink(trace, cause, reveal), h("span", { class: "why" }, sentence(reasons)));
}

/** Root causes, faults, and problems of structure and time, side by side. Empty ones are left out. `expand(title)` adds to `expanded`. */
export function findings(trace, reveal, expanded, expand) {
  const card = (title, items, draw) => {
    const shown = expanded.has(title) ? items : items.slice(0, FIRST);
    return h("div", { class: "card", "data-frame": title }, h("h2", {}, title, h("small", {}, ` ${items.length}`)),
      h("ol", { class: "plain", "data-frame": "items" }, shown.map(draw)),
      shown.length < items.length && button(`Show all ${items.length}`, () => expand(title), { class: "link" }));
  };
  const cards = [
    trace.rootCauses.length > 0 && card("Root causes", trace.rootCauses, (cause, at) => rootCause(trace, cause, at, reveal)),
    trace.faults.length > 0 && card("Faults", withoutRepetitions(sorted(trace.faults)), (fault) => finding(trace, fault, reveal)),
    trace.problems.length > 0 && card("Structure and time", sorted(trace.problems), (problem) => finding(trace, problem, reveal)),
  ].filter(Boolean);
  if (cards.length === 0) return empty("No findings", "The analysis found no faults, and no problems of structure or time.");
  return h("section", { class: "findings-grid", "aria-label": "Findings", "data-frame": "findings" }, cards);
}

const sorted = (list) => [...list].sort((a, b) => weight(b.severity) - weight(a.severity));

// The first fault with each severity and message, which then says how many others there are.
function withoutRepetitions(faults) {
  const groups = Map.groupBy(faults, (fault) => `${fault.severity} ${fault.message}`).values();
  return [...groups].map(([first, ...others]) => (others.length > 0 ? { ...first, message: `${first.message} (and ${others.length} more)` } : first));
}

function causeLink(trace, cause, reveal) {
  const elsewhere = cause.traceId && cause.traceId !== trace.id;
  const where = [h("bdi", { class: "service" }, cause.service), " ", h("bdi", {}, cause.operation)];
  const node = elsewhere ? undefined : trace.byId.get(cause.spanId);
  return elsewhere
    ? h("a", { href: `#/trace/${encodeURIComponent(cause.traceId)}?span=${encodeURIComponent(cause.spanId)}` }, where, " in a linked trace ↗")
    : h("button", { type: "button", class: "link", on: { click: () => node && reveal(node) } }, where);
}

function rootCause(trace, cause, at, reveal) {
  return h("li", { class: "root-cause" }, h("span", { class: "rank", "aria-label": `Rank ${at + 1}` }, at + 1),
    h("div", {}, h("div", { class: "cause-title" }, causeLink(trace, cause, reveal),
      cause.alternatives?.length > 0 && h("span", { class: "badge cause" }, causeName(cause)), score(cause.score)),
      h("ul", { class: "reasons" }, (cause.reasons ?? []).map((reason) => h("li", {}, sentence(reason))))));
}

function score(value) {
  if (!Number.isFinite(value)) return null;
  return h("span", { class: "score", title: "How strongly the evidence speaks for it" }, digits(value));
}

function finding(trace, item, reveal) {
  const node = item.spanId ? trace.byId.get(item.spanId) : undefined;
  const text = sentence(item.message);
  return h("li", { class: `finding ${tone(item.severity)}` }, severityBadge(item.severity),
    h("span", { class: "kind" }, String(item.kind ?? "").replaceAll(/[-_]/g, " ")),
    node ? h("button", { type: "button", class: "link text", on: { click: () => reveal(node) } }, text) : text);
}

/** The services of a trace, to tell colours and to bring one to the fore; and the offsets of their clocks. */
export function legend(trace, focus, onFocus) {
  return h("div", { class: "legend", role: "group", "aria-label": "Services", "data-frame": "legend" }, byService(trace).map((entry) =>
    h("button", { type: "button", class: "bare", "aria-pressed": String(focus === entry.service), title: `${plural(entry.spans, "span")}, ${plural(entry.errors, "error")}, own time ${duration(entry.own)}`,
      on: { click: () => onFocus(focus === entry.service ? null : entry.service) } },
    serviceChip(entry.service, [h("small", {}, entry.spans), entry.errors > 0 && h("small", { class: "bad-text" }, `${entry.errors} failed`)]))));
}

// An offset is what is added to a clock's times: that of a clock that is ahead is negative.
const clockIsOff = (ns) => `${duration(Math.abs(ns))} ${ns < 0 ? "ahead" : "behind"}`;

/** How far clocks are estimated to be off, in a line of words. */
export function skewNote(trace, line) {
  if (trace.skew.length === 0) return null;
  const clocks = trace.skew.toSorted((a, b) => Math.abs(b.offsetNs) - Math.abs(a.offsetNs));
  const told = (entry) => `${entry.service} ${clockIsOff(entry.offsetNs)}`;
  const all = clocks.map((entry) => `${told(entry)}${entry.uncertaintyNs === undefined ? "" : ` ± ${duration(entry.uncertaintyNs)}`}${entry.instance ? ` (${entry.instance})` : ""}`);
  return h("p", { class: "skew", title: all.join("\n") }, h("b", {}, line === "adjusted" ? "Clocks adjusted: " : "Times as recorded: "),
    h("bdi", {}, told(clocks[0])), clocks.length > 1 && ` and ${clocks.length - 1} more`);
}

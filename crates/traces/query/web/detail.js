// Everything about one span, beside the waterfall: what is wrong with it, its times raw and adjusted, its
// attributes, events and links, and its place in the causal order.

import { button, coloured, copyButton, h, sentence, severityBadge } from "./dom.js";
import { count, duration, moment, nanos, offset, short, tag } from "./format.js";
import { causeName, ownTime } from "./model.js";
import { pairs } from "./value.js";

const LISTED_MAX = 200; // Events, links and children of one span.

/** The panel for a node; `actions`: `close()`, `reveal(node)`. */
export function detail(trace, node, actions) {
  return h("aside", { class: "detail", "aria-label": "Span", "data-frame": `${node.key} ${node.service}`, css: coloured(node.service) },
    h("header", {},
      h("div", { class: "detail-title" }, h("i", { class: "stripe" }),
        h("div", {}, h("small", {}, node.service), h("h2", {}, node.ghost ? "Missing span" : node.name))),
      button("✕", actions.close, { class: "ghost icon", title: "Close (Esc)", "aria-label": "Close" })),
    h("div", { class: "detail-body", "data-frame": "body" }, node.ghost ? ghostBody(trace, node, actions) : spanBody(trace, node, actions)));
}

function ghostBody(trace, node, actions) {
  return [
    h("p", { class: "note warn" }, node.message ? sentence(node.message) : "Other spans name it as their parent, and it is not here."),
    facts([["Span id", id(node.id, "span id")]]),
    section("Named as the parent by", node.named.length,
      h("ul", { class: "plain" }, listed(node.named, (child) => h("li", {}, spanLink(child, actions))))),
  ];
}

function spanBody(trace, node, actions) {
  const { span } = node;
  const own = ownTime(node);
  const took = node.adjusted[1] - node.adjusted[0];
  return [
    findings(trace, node),
    span.statusMessage && h("p", { class: `note ${node.error ? "bad" : ""}` }, span.statusMessage),
    facts([
      ["Duration", [duration(took), took > 0 && node.children.length > 0 && h("small", {}, ` of it ${duration(own)} its own`)]],
      ["Starts", node.adjusted[0] > 0 ? `${duration(node.adjusted[0])} into the trace` : "with the trace"],
      ["Kind", node.kind || "unspecified"],
      ["Status", `${span.status ?? "unset"}${node.error && span.status !== "error" ? ", but it failed" : ""}`],
      ["Critical path", node.segments.length > 0 ? duration(node.segments.reduce((sum, [from, to]) => sum + to - from, 0)) : node.critical ? "on it" : "not on it"],
      ["Span id", id(node.id, "span id")],
      ["Parent", node.parent ? spanLink(node.parent, actions) : node.parentId ? id(node.parentId, "parent's id") : "none: a root"],
    ]),
    attributes("Attributes", span.attributes, true),
    events(node),
    links(trace, span, actions),
    times(node),
    node.clock && section("Vector clock", undefined, pairs(node.clock)),
    attributes("Resource", span.resource, false),
    span.scope?.name && section("Instrumentation scope", undefined, facts([["Name", span.scope.name], ["Version", span.scope.version || "–"]])),
  ];
}

function findings(trace, node) {
  const items = [];
  const cause = node.causeRank > 0 ? trace.rootCauses[node.causeRank - 1] : undefined;
  if (cause) items.push(h("li", {}, h("span", { class: "badge cause" }, `${causeName(cause)} #${node.causeRank}`), " ", sentence((cause.reasons ?? []).join(" "))));
  for (const fault of node.faults) items.push(h("li", {}, severityBadge(fault.severity), " ", sentence(fault.message)));
  for (const problem of node.problems) items.push(h("li", {}, severityBadge(problem.severity), " ", sentence(problem.message)));
  return items.length > 0 && h("ul", { class: "plain findings" }, items);
}

function times(node) {
  const [start, end, adjustedStart, adjustedEnd] = node.absolute;
  const moved = adjustedStart !== start || adjustedEnd !== end;
  // Days are told by the heading; the whole of it is where somebody points.
  const cell = (time) => h("td", { title: `${moment(time, true)}, ${time} ns` }, moment(time, true).slice(11) || "not set");
  const row = (label, from, to) => h("tr", {}, h("th", { scope: "row" }, label), cell(from), cell(to));
  return section("Times", undefined, [
    h("div", { class: "scroll-x" }, h("table", { class: "times" },
      h("thead", {}, h("tr", {}, h("td", {}, moment(start, true).slice(0, 10)), h("th", { scope: "col" }, "Start"), h("th", { scope: "col" }, "End"))),
      h("tbody", {}, row("recorded", nanos(node.span.startNs), nanos(node.span.endNs)), moved && row("adjusted", adjustedStart, adjustedEnd)))),
    moved && h("p", { class: "small" }, `Moved by ${offset(Number(adjustedStart - start))}: the clock of ${node.service || "its host"} is estimated to be off.`),
  ], moved);
}

function attributes(title, values, open) {
  const entries = Object.entries(values ?? {});
  if (entries.length === 0) return null;
  const search = (key, text) => `#/search?${new URLSearchParams({ tags: tag(key, text) })}`;
  return section(title, entries.length, pairs(values, search), open);
}

// The first items of a list, and the number of the others.
function listed(all, draw) {
  return [all.slice(0, LISTED_MAX).map(draw), all.length > LISTED_MAX && h("li", { class: "faint" }, `and ${count(all.length - LISTED_MAX)} more`)];
}

function events(node) {
  const all = node.span.events ?? [];
  if (all.length === 0) return null;
  return section("Events", all.length, h("ol", { class: "events" }, listed(all, (event) => h("li", {},
    h("div", {}, h("b", {}, event.name), nanos(event.timeNs) > 0n && h("small", {}, ` ${offset(Number(nanos(event.timeNs) - node.absolute[0]))} from the start`)),
    Object.keys(event.attributes ?? {}).length > 0 && pairs(event.attributes)))));
}

function links(trace, span, actions) {
  const all = span.links ?? [];
  if (all.length === 0) return null;
  return section("Links", all.length, h("ul", { class: "plain" }, listed(all, (link) => h("li", {},
    link.traceId === trace.id && trace.byId.has(link.spanId) ? spanLink(trace.byId.get(link.spanId), actions)
      : h("a", { href: `#/trace/${encodeURIComponent(link.traceId)}?span=${encodeURIComponent(link.spanId)}` }, `span ${short(link.spanId)}… of trace ${short(link.traceId)}…`),
    Object.keys(link.attributes ?? {}).length > 0 && pairs(link.attributes)))));
}

function section(title, number, content, open = true) {
  return h("details", { open }, h("summary", {}, title, number !== undefined && h("small", {}, ` ${count(number)}`)), content);
}

function facts(rows) {
  return h("dl", { class: "facts", "data-frame": "facts" }, rows.map(([key, value]) => [h("dt", {}, key), h("dd", {}, value)]));
}

function id(value, what) {
  return [h("code", {}, value), copyButton(value, what)];
}

function spanLink(node, actions) {
  return button(node.ghost ? node.name : `${node.service}: ${node.name}`, () => actions.reveal(node), { class: "link" });
}

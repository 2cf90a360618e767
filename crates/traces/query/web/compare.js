// Two traces side by side: `#/compare/A...B`. Matching spans share a row, with both bars on one time line.

import * as api from "./api.js";
import { align, changedOperations, longer, took } from "./diff.js";
import { button, coloured, failure, h, resetColours, serviceChip, topSpan, warnings } from "./dom.js";
import { count, duration, moment, offset, plural, short, traceId } from "./format.js";
import { ADJUSTED, buildTrace, byService, ownTime } from "./model.js";
import { asText } from "./value.js";

const ROWS = 1000; // Rows that are added at a time.
const CHANGES_MAX = 4;
const INDENT_MAX = 24;
const LABELS = { added: "only in B", removed: "only in A" };

/** Mounts the view; without two ids it asks for them. */
export function compareView(root, params, argument) {
  const aborter = new AbortController();
  const ids = argument.split("...").map((id) => traceId(id) ?? "");
  const load = async () => {
    root.replaceChildren(h("p", { class: "loading" }, "Loading the traces…"));
    try {
      const traces = [];
      for (const id of ids.slice(0, 2)) traces.push(buildTrace(await api.trace(id, aborter.signal).catch(naming(id))));
      root.replaceChildren(comparison(...traces));
    } catch (error) {
      if (error.name !== "AbortError") root.replaceChildren(chooser(ids), failure(error, load));
    }
  };
  if (ids[0] && ids[1]) load();
  else root.replaceChildren(chooser(ids));
  return { close: () => aborter.abort(), update() {} };
}

const naming = (id) => (error) => {
  if (error.status === 404) error.message = `There is no trace ${id}.`;
  throw error;
};

function chooser(ids) {
  const field = (name, value) => h("label", {}, `Trace ${name}`, h("input", { name, value, required: true, placeholder: "trace id", spellcheck: "false", class: "mono",
    on: { input: ({ target }) => target.setCustomValidity(traceId(target.value) ? "" : "This is not a trace id.") } }));
  return h("form", { class: "chooser", on: { submit: (event) => {
    event.preventDefault();
    location.hash = `#/compare/${[...new FormData(event.target).values()].map(traceId).join("...")}`;
  } } }, h("h1", {}, "Compare two traces"),
  h("p", { class: "faint" }, "Enter their ids, or tick two traces in the results of a ", h("a", { href: "#/search" }, "search"), "."),
  field("A", ids[0]), field("B", ids[1]), h("button", { type: "submit", class: "primary" }, "Compare"));
}

function comparison(a, b) {
  resetColours([a, b].flatMap((trace) => trace.nodes.filter((node) => !node.ghost).map((node) => node.service)));
  const rows = align(a, b);
  const scale = longer(a, b);
  const body = h("tbody");
  const side = h("div", { class: "side", hidden: true });
  const select = (row, element) => {
    body.querySelector(".selected")?.classList.remove("selected");
    element?.classList.add("selected");
    side.hidden = !row;
    side.replaceChildren(row ? spans(row, a, b, () => select()) : "");
  };
  const add = (shown, from) => {
    body.append(...shown.slice(from, from + ROWS).map((row) => line(row, scale, select)));
    if (shown.length <= from + ROWS) return;
    const more = h("tr", {}, h("td", { colspan: 5 }, button(`${count(shown.length - from - ROWS)} more spans`, () => {
      more.remove();
      add(shown, from + ROWS);
    }, { class: "link" })));
    body.append(more);
  };
  add(rows, 0);
  const counted = (change, label) => {
    const number = rows.filter((row) => row.change === change).length;
    return number > 0 && h("span", { class: `badge change-${change}` }, `${count(number)} ${label}`);
  };
  const th = (label, kind) => h("th", { scope: "col", class: kind }, label);
  return h("div", { class: "trace compare" },
    h("header", { class: "compare-head" }, card("A", a), h("a", { class: "button", href: `#/compare/${b.id}...${a.id}`, title: "Swap A and B" }, "⇄"), card("B", b, a), largest(a, b)),
    h("div", { class: "tool-row" },
      h("label", { class: "check" }, h("input", { type: "checkbox", on: { change: (event) => {
        body.replaceChildren();
        add(event.target.checked ? rows.filter((row) => row.differs) : rows, 0);
      } } }), "Only differences"),
      counted("removed", "only in A"), counted("added", "only in B"), counted("status", "with another status"), counted("slower", "slower"), counted("faster", "faster"),
      !rows.some((row) => row.differs) && h("span", { class: "faint" }, "The traces have the same spans, with similar durations.")),
    h("div", { class: "trace-split" }, h("div", { class: "trace-body" }, h("div", { class: "table-box" }, h("table", { class: "metrics fitted diff" },
      h("thead", {}, h("tr", {}, th("Service and operation", "column-name"), th("A above B", "optional"), th("A", "right"), th("B", "right"), th("Change", "right column-change"))), body))), side));
}

function card(letter, trace, other) {
  const length = (one) => longer(one, one);
  const errors = trace.nodes.filter((node) => node.error).length;
  const isWhole = trace.ghosts.length === 0 && ["sealed", "file"].includes(trace.phase);
  return h("section", { class: "card", "aria-label": `Trace ${letter}` },
    h("h2", {}, h("span", { class: "letter" }, letter), h("a", { href: `#/trace/${trace.id}` }, h("bdi", {}, `${trace.summary.rootService ?? ""} ${trace.summary.rootName || "(no root)"}`), topSpan(trace.summary))),
    h("p", {}, h("b", { class: "big" }, duration(length(trace))), other && [" ", delta(length(trace) - length(other))]),
    h("p", {}, `${plural(trace.nodes.length - trace.ghosts.length, "span")}, ${plural(byService(trace).length, "service")}`,
      errors > 0 && [", ", h("span", { class: "bad-text" }, plural(errors, "error"))], !isWhole && [" ", h("span", { class: "badge warn" }, "spans may be missing")]),
    h("small", {}, `${moment(trace.origins[ADJUSTED])} · ${short(trace.id)}`), warnings(trace.json));
}

function largest(a, b) {
  const changes = changedOperations(a, b).slice(0, CHANGES_MAX);
  return h("section", { class: "card largest" }, h("h2", {}, "Largest changes on the critical path"),
    changes.length === 0 ? h("p", { class: "faint" }, "No operation changed by 1 % of the trace.") : h("ul", { class: "plain" }, changes.map((one) =>
      h("li", { title: one.name }, delta(one.delta), serviceChip(one.service), h("bdi", {}, one.name),
        one.a?.spans !== one.b?.spans && h("small", {}, `${one.a?.spans ?? 0} → ${plural(one.b?.spans ?? 0, "span")}`)))));
}

const delta = (ns) => h("span", { class: `delta ${ns > 0 ? "change-slower" : "change-faster"}` }, offset(ns));

function line(row, scale, select) {
  const node = row.b ?? row.a;
  const above = row.parent && (row.parent.b ?? row.parent.a);
  const bar = (one, letter) => one && h("i", { class: `bar of-${letter}`, css: { left: `${(one[ADJUSTED][0] / scale) * 100}%`, width: `${(took(one) / scale) * 100}%` } });
  const time = (one) => h("td", { class: `right ${one?.error ? "bad-text" : ""}` }, one ? `${one.error ? "! " : ""}${duration(took(one))}` : "–");
  const label = row.change === "status" ? (row.b.error ? "fails in B" : "fails in A") : LABELS[row.change];
  const element = h("tr", { class: `is-${row.change || "same"}`, tabindex: "0", css: coloured(node.service), on: {
    click: () => select(row, element), keydown: (event) => event.key === "Enter" && select(row, element) } },
  h("td", { title: `${node.service}: ${node.name}` }, h("div", { class: "name" }, h("span", { class: "indent", css: { width: `${Math.min(row.depth, INDENT_MAX) * 10}px` } }),
    h("i", { class: "stripe" }), above?.service !== node.service && h("bdi", { class: "service" }, node.service),
    h("bdi", { class: "operation" }, row.a && row.a.name !== node.name ? `${row.a.name} → ${node.name}` : node.name))),
  h("td", { class: "optional" }, h("div", { class: "track" }, bar(row.a, "a"), bar(row.b, "b"))), time(row.a), time(row.b),
  h("td", { class: "right" }, label ? h("span", { class: `badge change-${row.change}` }, label)
    : row.change ? delta(took(row.b) - took(row.a)) : h("span", { class: "faint" }, offset(took(row.b) - took(row.a)))));
  return element;
}

// The facts and attributes of a row's spans; those that differ come first.
function spans(row, a, b, close) {
  const node = row.b ?? row.a;
  const facts = (one) => new Map(one?.span ? [
    ["own time", duration(ownTime(one))], ["status", `${one.span.status} ${one.span.statusMessage ?? ""}`.trim()],
    ["events", (one.span.events ?? []).map((event) => event.name).join(", ") || "none"],
    ...Object.entries(one.span.attributes ?? {}).map(([key, value]) => [`span.${key}`, asText(value)]),
    ...Object.entries(one.span.resource ?? {}).map(([key, value]) => [`resource.${key}`, asText(value)]),
  ] : []);
  const [ofA, ofB] = [facts(row.a), facts(row.b)];
  const { different = [], same = [] } = Object.groupBy(new Set([...ofA.keys(), ...ofB.keys()]), (key) => (ofA.get(key) === ofB.get(key) ? "same" : "different"));
  const value = (letter, text) => h("dd", { class: "wide" }, letter && h("span", { class: "letter" }, letter), text === undefined ? h("em", { class: "faint" }, "absent") : h("bdi", { class: "value" }, text));
  const list = (title, keys, values, open) => keys.length > 0 && h("details", { open }, h("summary", {}, title, h("small", {}, ` ${keys.length}`)),
    h("dl", { class: "pairs" }, keys.map((key) => [h("dt", { class: "wide" }, h("bdi", {}, key)), values(key)])));
  const link = (one, trace, letter) => one && h("a", { class: "button", href: `#/trace/${trace.id}?span=${one.key}` }, `Show in ${letter}`);
  return h("aside", { class: "detail", "aria-label": "Spans", css: coloured(node.service) },
    h("header", {}, h("div", { class: "detail-title" }, h("i", { class: "stripe" }), h("div", {}, h("small", {}, node.service), h("h2", {}, node.name))),
      button("✕", close, { class: "ghost icon", "aria-label": "Close" })),
    h("div", { class: "detail-body" }, h("p", { class: "tool-row" }, link(row.a, a, "A"), link(row.b, b, "B")),
      list("Different", different, (key) => [value("A", ofA.get(key)), value("B", ofB.get(key))], true), list("Same", same, (key) => value("", ofA.get(key)), false)));
}

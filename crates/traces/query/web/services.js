// Services: who calls whom, and how often, how fast and how well each operation is served.

import * as api from "./api.js";
import { button, coloured, empty, failure, h, resetColours, serviceChip, warnings } from "./dom.js";
import { compact, count, digits, duration, plural, tag } from "./format.js";
import { Graph } from "./graph.js";

const ROWS_MAX = 500;
const NODES_MAX = 300;
const LABELLED_MAX = 24; // With more edges, their labels would cover each other.
const OPTIONAL = ["kind", "perSecond", "errors", "p50", "p95"]; // Columns that a narrow screen leaves out.
const COLUMNS = [
  ["service", "Service", false], ["operation", "Operation", false], ["kind", "Kind", false],
  ["calls", "Calls", true], ["perSecond", "Per second", true], ["errors", "Errors", true], ["rate", "Error rate", true],
  ["p50", "p50", true], ["p95", "p95", true], ["p99", "p99", true],
];

/** Mounts the view. */
export function servicesView(root, params) {
  const view = new ServicesView(root, params);
  view.load();
  return { close: () => view.close(), update: (changed) => view.take(changed) };
}

class ServicesView {
  constructor(root, params) {
    this.root = root;
    this.aborter = new AbortController();
    this.sort = { by: "calls", down: true };
    this.service = params.get("service");
    this.text = "";
  }

  close() {
    this.aborter.abort();
    this.graph?.close();
  }

  take(params) {
    this.service = params.get("service");
    if (this.table) this.narrow();
  }

  async load() {
    try {
      const { signal } = this.aborter;
      const [metrics, graph] = await Promise.all([api.operationMetrics(signal), api.serviceGraph(signal)]);
      this.calls = graph;
      this.operations = qualified(metrics.operations ?? [], graph.nodes ?? []).map(operation);
      resetColours([...(graph.nodes ?? []), ...this.operations].map((one) => one.service));
      this.draw([warnings(graph), warnings(metrics)]);
    } catch (error) {
      if (error.name === "AbortError") return;
      this.root.replaceChildren(failure(error, () => this.load()));
    }
  }

  draw(notes) {
    if (this.operations.length === 0 && (this.calls.edges ?? []).length === 0) {
      this.root.replaceChildren(...notes, empty("No spans have been sealed yet", "Services, their calls and latencies appear here with the first traces.", button("Look again", () => this.load())));
      return;
    }
    this.table = h("div", { class: "table-box" });
    this.picture = h("div");
    this.hint = h("span", { class: "relation", "aria-live": "polite" });
    const finder = h("input", { type: "search", placeholder: "Filter operations", "aria-label": "Filter operations", "data-find": true, on: { input: (event) => {
      this.text = event.target.value.trim().toLowerCase();
      this.drawTable();
    } } });
    this.root.replaceChildren(h("div", { class: "services" },
      h("header", { class: "results-head" }, h("h1", {}, "Service graph"), h("p", {}, "Choose a node to see its calls and operations."), this.hint, button("↻ Again", () => this.load())),
      notes, this.picture,
      h("header", { class: "results-head" }, h("h1", {}, "Operations"), h("p", {}, "Since the collector's start."), finder), this.table));
    this.narrow();
  }

  // Draws the whole graph, or the chosen node with its callers and callees.
  drawGraph() {
    this.graph?.close();
    const isChosen = (key) => key === this.service;
    const edges = (this.calls.edges ?? []).map(call).filter((edge) => !this.service || isChosen(edge.from) || isChosen(edge.to));
    const ends = new Set(edges.flatMap((edge) => [edge.from, edge.to]));
    const all = (this.calls.nodes ?? []).filter((one) => ends.has(one.service));
    const callers = new Set(edges.map((edge) => edge.from));
    const first = all.toSorted((a, b) => callers.has(b.service) - callers.has(a.service) || b.calls - a.calls).slice(0, NODES_MAX);
    const there = new Set(first.map((one) => one.service));
    const labelled = Boolean(this.service) || edges.length <= LABELLED_MAX;
    const most = Math.max(1, ...edges.map((edge) => edge.calls));
    const drawn = edges.filter((edge) => there.has(edge.from) && there.has(edge.to)).map((edge) => ({
      ...edge, class: edge.errors > 0 ? "bad" : "", head: edge.errors > 0 ? "bad" : "plain",
      css: { "stroke-width": `${1 + 2.5 * Math.sqrt(edge.calls / most)}px` },
      labelAt: !this.service ? 0.55 : isChosen(edge.to) ? 0.2 : 0.8,
      label: labelled && `${compact(edge.calls)} ${edge.calls === 1 ? "call" : "calls"}${edge.errors > 0 ? ` · ${percent(edge.errors, edge.calls)} failed` : ""} · p95 ${took(edge.p95)}`,
      title: `${edge.from} → ${edge.to}: ${plural(edge.calls, "call")}, ${plural(edge.errors, "error")}, p50 ${took(edge.p50)}, p95 ${took(edge.p95)}, p99 ${took(edge.p99)}`,
    }));
    if (drawn.length === 0) {
      this.picture.replaceChildren(h("p", { class: "note" }, `No calls ${this.service ? `from or to ${this.service}` : "between services"} have been seen.`));
      return;
    }
    const nodes = all.filter((one) => there.has(one.service)).map(node);
    const gaps = labelled ? { gapX: this.service ? 380 : 290, gapY: 18 } : { gapX: 52, gapY: 8 };
    this.graph = new Graph(nodes, drawn, (key) => key !== null && this.choose(key), { ...gaps, name: "Service graph", grows: true });
    this.picture.replaceChildren(all.length > NODES_MAX ? h("p", { class: "note warn" }, `These are ${NODES_MAX} of ${count(all.length)} nodes. Choose a node to see all its calls.`) : "", this.graph.element);
    this.graph.fit();
    this.graph.mark(this.service ? (key) => (isChosen(key) ? "self" : "after") : null);
  }

  choose(service) {
    location.hash = service ? `#/services?service=${encodeURIComponent(service)}` : "#/services";
  }

  narrow() {
    this.hint.replaceChildren(this.service ? button(`Only ${this.service} ✕`, () => this.choose(null), { class: "pill" }) : "");
    this.drawGraph();
    this.drawTable();
  }

  drawTable() {
    const { by, down } = this.sort;
    const rows = this.operations.filter((row) => (!this.service || row.service === this.service)
      && (this.text === "" || `${row.service} ${row.operation}`.toLowerCase().includes(this.text)));
    rows.sort((a, b) => (typeof a[by] === "string" ? a[by].localeCompare(b[by]) : (a[by] ?? -1) - (b[by] ?? -1)) * (down ? -1 : 1));
    const slowest = Math.max(1, ...rows.map((row) => row.p99 ?? 0));
    this.table.replaceChildren(
      h("table", { class: "metrics fitted" },
        h("thead", {}, h("tr", {}, COLUMNS.map(([key, label, right]) => h("th", { scope: "col", class: `${right ? "right" : ""} ${key === "service" ? "service-column" : `column-${key}`} ${OPTIONAL.includes(key) ? "optional" : ""}`, "aria-sort": by === key ? (down ? "descending" : "ascending") : "none" },
          button(`${label}${by === key ? (down ? " ▾" : " ▴") : ""}`, () => this.sortBy(key, right), { class: "bare" }))))),
        h("tbody", {}, rows.slice(0, ROWS_MAX).map((row) => this.row(row, slowest)))),
      rows.length > ROWS_MAX ? h("p", { class: "faint" }, `${ROWS_MAX} of ${rows.length} shown; the filter narrows them.`) : "");
  }

  row(row, slowest) {
    const search = new URLSearchParams({ service: row.name, operation: row.operation });
    if (row.namespace && row.name !== row.service) search.set("tags", tag("service.namespace", row.namespace));
    return h("tr", {},
      h("td", {}, serviceChip(row.service)),
      h("td", {}, h("a", { href: `#/search?${search}`, title: row.operation }, h("bdi", {}, row.operation))),
      h("td", { class: "faint optional" }, row.kind),
      h("td", { class: "right" }, count(row.calls)),
      h("td", { class: "right optional", title: "On average since the start of each collector" }, rate(row.perSecond)),
      h("td", { class: `right optional ${row.errors > 0 ? "bad-text" : "faint"}` }, count(row.errors)),
      h("td", { class: `right ${row.errors > 0 ? "bad-text" : "faint"}` }, percent(row.errors, row.calls)),
      h("td", { class: "right optional" }, took(row.p50)),
      h("td", { class: "right optional" }, took(row.p95)),
      h("td", { class: "right latency" }, h("i", { css: { width: `${((row.p99 ?? 0) / slowest) * 100}%` } }), h("span", {}, took(row.p99))));
  }

  sortBy(key, right) {
    this.sort = { by: key, down: this.sort.by === key ? !this.sort.down : right };
    this.drawTable();
  }
}

const rate = (perSecond) => (perSecond === undefined ? "–" : perSecond > 0 && perSecond < 0.01 ? "< 0.01" : digits(perSecond));
const took = (ns) => (ns === undefined ? "–" : duration(ns));

function percent(part, whole) {
  if (!(whole > 0) || part === 0) return "0 %";
  const share = (part / whole) * 100;
  return share < 0.1 ? "< 0.1 %" : `${digits(share)} %`;
}

const fromMs = (value) => (value === undefined || value === null ? undefined : Number(value) * 1e6);

// Services of one name in several namespaces are named as the graph names them.
function qualified(operations, nodes) {
  const services = [...operations, ...nodes.filter((one) => one.kind === "service" && (one.namespace || !one.name))];
  const namespaces = new Map([...Map.groupBy(services, (one) => one.name ?? one.service)].map(([name, all]) => [name, new Set(all.map((one) => one.namespace))]));
  return operations.map((one) => ({ ...one, name: one.service, service: one.namespace && namespaces.get(one.service).size > 1 ? `${one.namespace}/${one.service}` : one.service }));
}

function operation(json) {
  return {
    name: json.name, namespace: json.namespace,
    service: json.service ?? "", operation: json.operation ?? "", kind: json.kind ?? "", calls: Number(json.calls ?? 0), errors: Number(json.errors ?? 0),
    perSecond: json.perSecond,
    rate: Number(json.calls) > 0 ? Number(json.errors ?? 0) / Number(json.calls) : 0,
    p50: fromMs(json.p50Ms), p95: fromMs(json.p95Ms), p99: fromMs(json.p99Ms),
  };
}

function call(json) {
  return {
    from: json.caller ?? "", to: json.callee ?? "", calls: Number(json.calls ?? 0), errors: Number(json.errors ?? 0),
    p50: fromMs(json.p50Ms), p95: fromMs(json.p95Ms), p99: fromMs(json.p99Ms),
  };
}

const pen = document.createElement("canvas").getContext("2d");

// A node is as wide as its text. Databases, queues and hosts are known from what their clients say of them.
function node({ service, calls = 0, errors = 0, kind = "service" }) {
  const notes = [kind !== "service" && h("small", {}, kind), errors > 0 && h("small", { class: "bad-text" }, percent(errors, calls))].filter(Boolean);
  pen.font = `600 13px ${getComputedStyle(document.body).fontFamily}`;
  const width = Math.min(340, Math.ceil(pen.measureText([service, ...notes.map((note) => note.textContent)].join("  ")).width) + 28);
  return {
    key: service, width, height: 28, class: `${errors > 0 ? "error-node" : ""} ${kind === "service" ? "" : "peer-node"}`,
    label: `${kind} ${service}: ${plural(calls, "call")}, ${plural(errors, "error")}`,
    content: h("div", { class: "gnode", css: coloured(service) }, h("div", { class: "gnode-top" }, h("b", {}, h("span", {}, service || "(no service)")), notes)),
  };
}

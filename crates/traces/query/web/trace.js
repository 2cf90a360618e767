// One trace. The frame of the page is drawn once, and its parts are updated whenever the trace changes. What the reader has
// set (focus, position, zoom, collapsed subtrees, the selected span) stays. Tab and span are in the address.

import { CausalGraph } from "./causal.js";
import { detail } from "./detail.js";
import { button, empty, failure, h, resetColours, warnings } from "./dom.js";
import { findings, headline, lead, legend, skewNote, verdict } from "./findings.js";
import { Follower } from "./follow.js";
import { moment, plural, traceId } from "./format.js";
import { ADJUSTED, RAW, buildTrace, matches } from "./model.js";
import { traceList } from "./results.js";
import { statistics } from "./statistics.js";
import { update } from "./update.js";
import { Waterfall } from "./waterfall.js";

const TABS = [["waterfall", "Waterfall"], ["findings", "Findings"], ["statistics", "Statistics"], ["graph", "Causal graph"]];

const tabOf = (params) => TABS.find(([name]) => name === params.get("tab"))?.[0] ?? "waterfall";

/** Mounts the view of the trace `id`. */
export function traceView(root, params, id) {
  const view = new TraceView(root, traceId(id) ?? id, params);
  return { close: () => view.close(), update: (changed) => view.go(changed) };
}

class TraceView {
  constructor(root, id, params) {
    Object.assign(this, { root, id });
    this.tab = tabOf(params);
    this.state = {
      line: ADJUSTED, zoom: null, collapsed: new Set(), unfolded: new Set(), selected: params.get("span"), found: null, focus: null,
      critical: true, split: innerWidth < 800 ? 0.45 : 0.36, expanded: new Set(), sort: "critical",
    };
    this.sought = params.get("uiFind"); // In links to Jaeger's page: a span's id, or a text to find.
    this.keys = (event) => this.key(event);
    addEventListener("keydown", this.keys);
    root.replaceChildren(h("p", { class: "loading" }, "Loading the trace…"));
    this.follower = new Follower(id, (json) => this.take(json), (error) => this.report(error));
    this.follower.ask();
  }

  close() {
    this.follower.close();
    removeEventListener("keydown", this.keys);
    this.waterfall?.close();
    this.graph?.close();
  }

  // Shows the outcome of a request. A trace that was loaded stays, with a note if it may be out of date.
  report(error) {
    const retry = () => this.follower.ask();
    if (!error) this.checkedAt = Date.now();
    if (this.trace) {
      const reason = error?.status === 404 ? "The collector no longer has this trace." : `${error?.title}. ${error?.message}`;
      update(this.stale, error && h("p", { class: "note bad", role: "alert" }, h("b", {}, `Not updated since ${moment(this.checkedAt * 1e6).slice(0, 19)}: `),
        reason, " ", button("Try now", retry, { class: "link" })));
    } else if (error.candidates) {
      update(this.root, h("section", { class: "results candidates" }, h("header", { class: "results-head" }, h("h1", {}, "Choose a trace"), h("p", {}, error.message)),
        warnings(error.candidates), traceList(error.candidates.traces, "newest")));
    } else if (error.status === 404) {
      update(this.root, empty("No such trace", h("code", {}, this.id),
        "It may have expired, or none of its spans has arrived. If it is from a file, open the file again.", button("Look again", retry)));
    } else update(this.root, failure(error, retry));
  }

  take(json) {
    const isFirst = !this.trace;
    this.trace = buildTrace(json);
    this.id = this.trace.id;
    document.title = `${this.trace.summary.rootName || "Trace"} · Quorate`;
    if (!isFirst) {
      this.waterfall.advance(this.trace, () => this.draw());
      return;
    }
    resetColours(this.trace.nodes.filter((node) => !node.ghost).map((node) => node.service));
    this.drawFrame();
    this.draw();
    const node = this.trace.byId.get(this.state.selected);
    if (node && this.tab === "waterfall") this.reveal(node);
    if (this.sought) this.next(this.foundList, false);
  }

  drawFrame() {
    this.waterfall = new Waterfall(this.state, (node) => this.selected(node));
    this.waterfall.show(this.trace);
    this.finder = h("input", { type: "search", value: this.sought, placeholder: "Find in this trace", "aria-label": "Find spans", "data-find": true,
      title: "Names, ids, attributes as key=value. Press / to get here, Enter for the next",
      on: { input: () => this.find(), keydown: (event) => this.findKey(event) } });
    this.hits = h("span", { class: "hits", "aria-live": "polite" });
    this.stale = h("div", { class: "notices" });
    this.top = h("div", { class: "notices" });
    this.tabs = h("div", { class: "tabs", role: "tablist", "aria-label": "Views of the trace" });
    this.tools = h("div", { class: "tools" });
    this.toolRow = h("div", { class: "tool-row" });
    this.legend = h("div", { class: "legend-row" });
    this.body = h("div", { class: "trace-body", role: "tabpanel" });
    this.side = h("div", { class: "side", hidden: true });
    this.root.replaceChildren(h("div", { class: "trace" }, this.top, this.stale, h("div", { class: "tab-row" }, this.tabs, this.tools),
      this.legend, h("div", { class: "trace-split" }, this.body, this.side)));
  }

  draw() {
    const { trace } = this;
    const reveal = (node) => this.reveal(node);
    update(this.top, headline(trace), warnings(partOf(trace)), h("div", { class: "insight", "data-frame": "insight" }, verdict(trace, reveal), lead(trace, reveal)));
    this.find();
    this.selected(trace.byId.get(this.state.selected), this.state.selected);
    this.show(this.tab);
  }

  show(tab) {
    const { trace, state } = this;
    const reveal = (node) => this.reveal(node);
    const found = trace.rootCauses.length + trace.faults.length + trace.problems.length;
    this.tab = tab;
    this.body.setAttribute("aria-labelledby", `tab-${tab}`);
    update(this.tabs, TABS.map(([name, label]) =>
      h("button", { type: "button", role: "tab", id: `tab-${name}`, "aria-selected": String(name === tab), on: { click: () => this.show(name) } }, label,
        name === "findings" && found > 0 && h("span", { class: "badge" }, found))));
    this.legend.hidden = tab !== "waterfall";
    this.showSide();
    if (tab === "findings") {
      this.mount(findings(trace, reveal, state.expanded, (title) => {
        state.expanded.add(title);
        this.show(tab);
      }));
    } else if (tab === "statistics") {
      this.mount(statistics(trace, reveal, state.sort, (column) => {
        state.sort = column;
        this.show(tab);
      }));
    } else if (tab === "graph") {
      this.graph ??= new CausalGraph(trace, state, (node) => this.selected(node));
      this.mount(this.graph.element, this.graph.tools);
      this.graph.advance(trace);
    } else {
      this.mount(this.waterfall.element, this.toolRow);
      this.drawTools();
      this.waterfall.refresh();
    }
    this.address();
  }

  mount(body, tools) {
    update(this.body, body);
    update(this.tools, tools);
  }

  // ---- the waterfall's tools

  drawTools() {
    const { state, trace, waterfall } = this;
    const again = () => {
      this.drawTools();
      waterfall.refresh();
    };
    const line = (name, label) => h("button", { type: "button", "aria-pressed": String(state.line === name), on: { click: () => {
      state.line = name;
      state.zoom = null;
      again();
    } } }, label);
    const skewed = trace.skew.length > 0;
    update(this.toolRow,
      this.finder, this.hits,
      skewed && h("div", { class: "segmented", role: "group", "aria-label": "Times" }, line(ADJUSTED, "Adjusted times"), line(RAW, "Raw times")),
      h("label", { class: "check" }, h("input", { type: "checkbox", checked: state.critical, on: { change: (event) => {
        state.critical = event.target.checked;
        waterfall.refresh();
      } } }), "Critical path"),
      h("div", { class: "segmented" },
        button("⊞", () => waterfall.collapseAll(false), { "aria-label": "Expand all", title: "Expand all" }),
        button("⊟", () => waterfall.collapseAll(true), { "aria-label": "Collapse all", title: "Collapse all" })),
      trace.nodes.some((node) => node.error) && button("Next error", () => this.nextError(), { title: "Key: e" }),
      button("Reset zoom", () => waterfall.zoom(), { title: "Key: 0" }));
    update(this.legend, legend(trace, state.focus, (service) => {
      state.focus = service;
      again();
    }), skewNote(trace, state.line));
  }

  find() {
    const text = this.finder.value.trim().toLowerCase();
    const found = text === "" ? [] : this.trace.nodes.filter((node) => matches(node, text));
    this.state.found = new Set(found);
    this.foundList = found;
    this.hits.textContent = text === "" ? "" : plural(found.length, "span");
    this.waterfall.refresh();
  }

  findKey(event) {
    if (event.key === "Escape") {
      this.finder.value = "";
      this.find();
      this.waterfall.scroller.focus();
    }
    if (event.key === "Enter") this.next(this.foundList, event.shiftKey);
  }

  nextError() {
    this.next(this.trace.nodes.filter((node) => node.error), false);
  }

  // The one after (or before) the selected span, around the end.
  next(list, back) {
    if (list.length === 0) return;
    const at = this.trace.byId.get(this.state.selected)?.index ?? -1;
    const node = back ? (list.findLast((one) => one.index < at) ?? list[list.length - 1]) : (list.find((one) => one.index > at) ?? list[0]);
    this.reveal(node);
  }

  key(event) {
    if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest("input, select, textarea") || !this.trace) return;
    if (event.key === "e") this.nextError();
    else if (event.key === "0") this.waterfall.zoom();
    else if (event.key === "Escape" && this.state.selected) this.deselect();
    else return;
    event.preventDefault();
  }

  // ---- the span that is selected

  // The link that was clicked may have been drawn from an earlier state of the trace, so only the node's key is used.
  reveal({ key }) {
    const node = this.trace.byId.get(key);
    if (this.tab !== "waterfall") this.show("waterfall");
    this.waterfall.reveal(node);
    this.body.scrollIntoView({ block: "nearest" });
  }

  deselect() {
    if (this.tab === "graph") this.graph.select(null);
    else this.waterfall.select(null);
  }

  // A link may name the `key` of a span that has not arrived yet.
  selected(node, key = node?.key) {
    this.state.selected = key ?? null;
    update(this.side, node && detail(this.trace, node, { close: () => this.deselect(), reveal: (other) => this.reveal(other) }));
    this.showSide();
    this.address();
  }

  showSide() {
    this.side.hidden = this.side.childElementCount === 0 || this.tab === "findings" || this.tab === "statistics";
  }

  address() {
    const params = new URLSearchParams();
    if (this.tab !== "waterfall") params.set("tab", this.tab);
    if (this.state.selected) params.set("span", this.state.selected);
    const query = params.toString();
    const hash = `#/trace/${encodeURIComponent(this.id)}${query ? `?${query}` : ""}`;
    // An update must not overwrite an address that the reader has just gone to, and that the router has not seen yet.
    if (hash !== this.hash) history.replaceState(null, "", hash);
    this.hash = hash;
  }

  /** The address changed within this trace, or its id was entered again. */
  go(params) {
    this.hash = location.hash;
    this.follower.ask();
    if (!this.trace) return;
    const node = this.trace.byId.get(params.get("span"));
    const tab = tabOf(params);
    if (node && node.key !== this.state.selected) this.state.selected = node.key;
    this.show(tab);
    if (node && tab === "waterfall") this.reveal(node);
  }
}

// The collector lists the limits that it reached among the problems. They must not hide in a tab.
function partOf({ json, problems }) {
  const cut = problems.filter((problem) => problem.kind === "more" && problem.severity !== "info").map((problem) => problem.message);
  return { ...json, warnings: [...(json.warnings ?? []), ...cut] };
}

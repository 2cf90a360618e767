// Finding traces. The form is the address: every search can be linked to.

import * as api from "./api.js";
import { button, empty, failure, h, warnings } from "./dom.js";
import { plural, traceId } from "./format.js";
import { fromJaeger } from "./jaeger.js";
import { traceList } from "./results.js";
import { chart, isMetrics } from "./series.js";

const LOOKBACKS = [["5m", "the last 5 minutes"], ["15m", "the last 15 minutes"], ["1h", "the last hour"], ["6h", "the last 6 hours"],
  ["24h", "the last day"], ["7d", "the last 7 days"], ["all", "all that is stored"], ["custom", "from … to …"]];
const UNIT_SECONDS = { s: 1, m: 60, h: 3600, d: 86400, w: 604800 };
const EXAMPLES = ["{ status = error }", "{ kind = server && duration > 500ms }", "{ span.http.response.status_code >= 500 }",
  "{ kind = server } >> { span.db.system != nil }", "{ } | rate() by (resource.service.name)", "{ kind = server } | quantile_over_time(duration, .5, .99)"];
const ORDERS = [["newest", "newest first"], ["longest", "longest first"], ["shortest", "shortest first"], ["spans", "most spans first"], ["worst", "worst first"]];
const FIELDS = ["q", "service", "operation", "tags", "minDuration", "maxDuration", "lookback", "start", "end", "verdict", "severity", "errors", "limit", "sort"];
const FOLLOW_MS = 3000;
const DEFAULTS = { lookback: "1h", limit: "50", sort: "newest" };

/** Mounts the view. */
export function searchView(root, params) {
  const view = new SearchView(root);
  view.take(params);
  return { close: () => view.close(), update: (changed) => view.take(changed) };
}

class SearchView {
  constructor(root) {
    this.aborter = new AbortController();
    this.lists = { services: h("datalist", { id: "services" }), operations: h("datalist", { id: "operations" }) };
    this.listNotes = { services: h("div", { class: "list-note", hidden: true }), operations: h("div", { class: "list-note", hidden: true }) };
    this.form = this.drawForm();
    this.results = h("section", { class: "results", "aria-label": "Traces found", "aria-live": "polite" });
    root.append(h("div", { class: "search" }, this.form, h("div", { class: "search-main" }, this.drawQuery(), this.results), Object.values(this.lists)));
    this.offerServices();
  }

  close() {
    this.aborter.abort();
    clearTimeout(this.timer);
  }

  // ---- the form

  // The field belongs to the form, so a query and the filters apply together.
  drawQuery() {
    return h("div", { class: "query" }, h("label", { for: "traceql" }, "TraceQL"),
      h("input", { id: "traceql", name: "q", form: "filters", type: "search", list: "examples", class: "mono", spellcheck: "false", autocomplete: "off",
        "data-find": true, placeholder: "{ status = error && duration > 100ms }" }),
      h("datalist", { id: "examples" }, EXAMPLES.map((value) => h("option", { value }))),
      h("button", { type: "submit", form: "filters" }, "Run"));
  }

  drawForm() {
    const text = (name, label, props) => h("label", {}, label, h("input", { name, spellcheck: "false", autocomplete: "off", ...props }));
    const choice = (name, label, options) => h("label", {}, label, h("select", { name }, options.map(([value, shown]) => h("option", { value }, shown))));
    const range = h("div", { class: "pair range", hidden: true },
      text("start", "From", { type: "datetime-local", step: "1" }), text("end", "To", { type: "datetime-local", step: "1" }));
    const form = h("form", { id: "filters", class: "filters", "aria-label": "Search", on: { submit: (event) => this.submit(event) } },
      text("service", "Service", { list: "services", placeholder: "any", type: "search", on: { change: () => this.offerOperations() } }),
      this.listNotes.services,
      text("operation", "Operation", { list: "operations", placeholder: "any", type: "search" }),
      this.listNotes.operations,
      text("tags", "Tags", { placeholder: "http.status_code=500 user=\"a b\"", title: "key=value, several with spaces between; quotes around values with spaces" }),
      h("div", { class: "pair" }, text("minDuration", "Longer than", { placeholder: "10ms" }), text("maxDuration", "Shorter than", { placeholder: "1.5s" })),
      choice("lookback", "Time", LOOKBACKS),
      range,
      h("div", { class: "pair" },
        choice("verdict", "Verdict", [["", "any"], ["complete", "complete"], ["incomplete", "incomplete"], ["evicted", "evicted"], ["open", "still open"]]),
        choice("severity", "Faults", [["", "any or none"], ["info", "info or worse"], ["warning", "warning or worse"], ["critical", "critical"]])),
      h("label", { class: "check" }, h("input", { type: "checkbox", name: "errors", value: "true" }), "Only with errors"),
      h("div", { class: "pair" }, choice("limit", "At most", ["20", "50", "100", "200", "500"].map((value) => [value, value])), choice("sort", "Order", ORDERS)),
      h("div", { class: "actions" }, h("button", { type: "submit", class: "primary" }, "Search"), button("Clear", () => { location.hash = "#/search"; })));
    form.elements.lookback.addEventListener("change", () => { range.hidden = form.elements.lookback.value !== "custom"; });
    form.elements.sort.addEventListener("change", () => form.requestSubmit());
    this.range = range;
    return form;
  }

  // The form's values without spaces around them, unless a name from a link or a list has those, or line breaks, which a field drops.
  values() {
    return Object.fromEntries([...new FormData(this.form)].map(([name, text]) => {
      const list = this.lists[`${name}s`];
      const known = list ? [this.linked.get(name), ...[...list.options].map((option) => option.value)] : [];
      return [name, known.find((one) => one?.replaceAll(/[\r\n]/g, "") === text) ?? text.trim()];
    }));
  }

  submit(event) {
    event.preventDefault();
    const params = new URLSearchParams();
    for (const [name, value] of Object.entries(this.values())) {
      const custom = (name === "start" || name === "end") && this.form.elements.lookback.value !== "custom";
      if (value !== "" && value !== DEFAULTS[name] && !custom) params.set(name, value);
    }
    const hash = `#/search${params.size > 0 ? `?${params}` : ""}`;
    if (hash === location.hash || (hash === "#/search" && location.hash === "")) this.run();
    else location.hash = hash;
  }

  take(given) {
    const params = fromJaeger(given);
    const ids = params.getAll("traceID").map(traceId).filter(Boolean);
    if (ids.length === 1 || ids.length === 2) {
      location.replace(`#/${ids.length === 1 ? "trace" : "compare"}/${ids.join("...")}`);
      return;
    }
    // A link may have a time or a limit that the lists do not offer.
    for (const [name, pattern, label] of [["lookback", /^\d+[smhdw]$/, "the last "], ["limit", /^\d+$/, ""]]) {
      const [field, value] = [this.form.elements[name], params.get(name) ?? ""];
      if (pattern.test(value) && ![...field.options].some((option) => option.value === value)) field.append(h("option", { value }, label + value));
    }
    for (const name of FIELDS) {
      const field = this.form.elements[name];
      const value = params.get(name) ?? DEFAULTS[name] ?? "";
      if (field.type === "checkbox") field.checked = value === "true";
      else field.value = value;
      if (field.tagName === "SELECT" && field.value !== value) field.value = DEFAULTS[name] ?? "";
    }
    this.linked = params;
    this.range.hidden = this.form.elements.lookback.value !== "custom";
    this.offerOperations();
    this.run();
  }

  // Fills the suggestions of a field, and says below the field if they are partial.
  offer(list, answer) {
    this.lists[list].replaceChildren(...answer.names.map((value) => h("option", { value })));
    this.listNotes[list].replaceChildren(warnings(answer));
    this.listNotes[list].hidden = answer.complete;
  }

  async offerServices() {
    try {
      this.offer("services", await api.services(this.aborter.signal));
    } catch {
      // Without the list the name is typed; the search itself says what is wrong.
    }
  }

  async offerOperations() {
    const { service } = this.values();
    if (service === this.operationsOf) return;
    this.operationsOf = service;
    this.offer("operations", { names: [], complete: true });
    if (service === "") return;
    try {
      const answer = await api.operations(service, this.aborter.signal);
      if (service === this.operationsOf) this.offer("operations", answer);
    } catch {
      // As with services.
    }
  }

  // ---- searching

  query() {
    const values = this.values();
    const params = [];
    for (const name of ["q", "service", "operation", "minDuration", "maxDuration", "verdict", "severity", "errors", "limit"]) {
      if (values[name]) params.push([name, values[name]]);
    }
    for (const tag of parseTags(values.tags ?? "")) params.push(["tag", tag]);
    for (const [name, ms] of Object.entries(this.times())) params.push([name, String(BigInt(ms) * 1000000n)]);
    return params;
  }

  // The chosen `start` and `end` in milliseconds since 1970; either may be absent.
  times() {
    const { lookback, start, end } = this.form.elements;
    const [, number, unit] = /^(\d+)(\w)$/.exec(lookback.value) ?? [];
    if (unit) return { start: Math.max(1, Date.now() - number * UNIT_SECONDS[unit] * 1000) };
    const fields = lookback.value === "custom" ? [start, end].filter((field) => field.value) : [];
    return Object.fromEntries(fields.map((field) => [field.name, new Date(field.value).getTime()]));
  }

  // Asks again while a trace is open, but not while somebody points at the results: a link would be gone before it is pressed.
  follow(query) {
    this.timer = setTimeout(() => (document.hidden || this.results.matches(":hover, :focus-within") ? this.follow(query) : this.run(query)), FOLLOW_MS);
  }

  async run(query = this.query()) {
    clearTimeout(this.timer);
    this.asked?.abort();
    const asked = new AbortController();
    this.asked = asked;
    this.aborter.signal.addEventListener("abort", () => asked.abort(), { signal: asked.signal });
    this.results.setAttribute("aria-busy", "true");
    try {
      const text = this.form.elements.q.value;
      this.results.replaceChildren(...await (isMetrics(text) ? this.series(text, query, asked.signal) : this.traces(query, asked.signal)));
    } catch (error) {
      if (error.name === "AbortError") return;
      this.results.replaceChildren(failure(error, () => this.run()));
    }
    this.results.removeAttribute("aria-busy");
  }

  async traces(query, signal) {
    const { lookback, sort, limit, tags } = this.form.elements;
    const notes = [];
    const ignored = tags.value.replaceAll(TAG, "").trim();
    if (ignored) notes.push(h("p", { class: "note warn" }, `"${ignored}" was ignored: a tag has the form key=value.`));
    let found = await api.search(query, signal);
    // Imported traces keep their times, so an empty hour must not hide them.
    if (found.traces.length === 0 && found.complete !== false && lookback.value === DEFAULTS.lookback) {
      found = await api.search(query.filter(([name]) => name !== "start"), signal);
      if (found.traces.length > 0) notes.push(h("p", { class: "note older" }, "No trace of the last hour matches. These are older."));
    }
    const { traces } = found;
    if (traces.some(isOpen)) this.follow(query);
    if (traces.length === 0) {
      const widen = () => {
        lookback.value = "all";
        this.form.requestSubmit();
      };
      const isAll = lookback.value === "all" || (lookback.value === DEFAULTS.lookback && found.complete !== false);
      return [warnings(found), ...notes, empty("No traces found", isAll ? "No stored trace matches. A trace appears here some seconds after its first span." : "No trace in this time matches.",
        isAll ? button("Search again", () => this.run()) : button("Search all that is stored", widen))];
    }
    return [
      h("header", { class: "results-head" }, h("h1", {}, plural(traces.length, "trace")),
        h("p", {}, traces.length >= Number(limit.value) ? "These are the newest that match. There may be more." : ""), button("↻ Again", () => this.run())),
      warnings(found), ...notes, traceList(traces, sort.value),
    ];
  }

  async series(text, query, signal) {
    const times = this.times();
    const end = times.end ?? Date.now();
    const start = times.start ?? end - UNIT_SECONDS.w * 1000;
    const answer = await api.series({ q: text, start: Math.floor(start / 1000), end: Math.ceil(end / 1000) }, signal);
    const notes = [
      times.start === undefined && "A metrics query needs a start, so this one covers 7 days.",
      query.some(([name]) => !["q", "start", "end", "limit"].includes(name)) && "Of the filters, only the time applies to a metrics query.",
    ];
    return [warnings(answer), ...notes.filter(Boolean).map((note) => h("p", { class: "note" }, note)), chart(answer, start, end)];
  }
}

const isOpen = (trace) => trace.revision === 0;

const TAG = /(?:"((?:[^"\\]|\\.)*)"|([^\s=]+))=(?:"((?:[^"\\]|\\.)*)"|(\S*))/g;

/** `a=1 b="x y"` as `["a=1", "b=x y"]`. Within quotes, a backslash escapes a quote or a backslash. */
export function parseTags(text) {
  const unescaped = (quoted) => quoted?.replaceAll(/\\(["\\])/g, "$1");
  return [...text.matchAll(TAG)].map(([, quotedKey, key, quoted, plain]) => `${unescaped(quotedKey) ?? key}=${unescaped(quoted) ?? plain}`);
}

// Lists of traces, from a search or from a file. Two of them can be ticked for a comparison.

import { button, coloured, copyButton, h, resetColours, sentence, serviceChip, severityBadge, svg, topSpan, verdictBadge, weight } from "./dom.js";
import { ago, clock, clockTicks, day, duration, moment, nanos, plural, short, ticks } from "./format.js";

const SERVICES_MAX = 5; // Chips in one result.

// The ticked ids outlive a search, so that a slow trace can be compared with one from another search.
let ticked = [];

/** A chart of durations over time, and the traces in the order `sort`. */
export function traceList(traces, sort) {
  resetColours(traces.flatMap((trace) => (trace.services ?? []).map((one) => one.service)));
  const longest = traces.reduce((most, trace) => Math.max(most, Number(trace.durationNs)), 1);
  const list = h("ol", { class: "plain traces" }, ordered(traces, sort).map((trace) => h("li", {}, result(trace, longest))));
  const bar = h("div", { class: "compare-bar", role: "status" });
  const tick = (ids) => {
    ticked = ids;
    for (const box of list.querySelectorAll("input")) box.checked = ticked.includes(box.value);
    bar.hidden = ticked.length === 0;
    bar.replaceChildren(h("code", {}, ticked.map(short).join(" and ")),
      ticked.length === 2 ? h("a", { class: "button primary", href: `#/compare/${ticked.join("...")}` }, "Compare these two") : "Tick another trace to compare them.",
      button("Clear", () => tick([])));
  };
  list.addEventListener("change", ({ target }) => tick(target.checked ? [...ticked, target.value].slice(-2) : ticked.filter((id) => id !== target.value)));
  tick(ticked);
  return h("div", {}, traces.length > 1 && scatter(traces), list, bar);
}

function ordered(traces, sort) {
  const worst = (trace) => Math.max(0, ...(trace.faults ?? []).map((fault) => weight(fault.severity))) * 1e6 + (trace.errors ?? 0);
  const by = {
    newest: (a, b) => (nanos(a.startNs) > nanos(b.startNs) ? -1 : 1),
    longest: (a, b) => Number(b.durationNs) - Number(a.durationNs),
    shortest: (a, b) => Number(a.durationNs) - Number(b.durationNs),
    spans: (a, b) => b.spans - a.spans,
    worst: (a, b) => worst(b) - worst(a),
  }[sort];
  return by ? [...traces].sort(by) : traces;
}

const address = (trace) => `#/trace/${encodeURIComponent(trace.traceId)}`;

function result(trace, longest) {
  const { completeness = {}, services = [] } = trace;
  const faults = [...(trace.faults ?? [])].sort((a, b) => weight(b.severity) - weight(a.severity));
  const share = Math.max(0.4, (Number(trace.durationNs) / longest) * 100);
  const bad = trace.errors > 0;
  const finding = trace.rootCause ?? faults[0]?.message;
  return h("article", { class: `result${bad ? " has-errors" : ""}` },
    h("input", { type: "checkbox", value: trace.traceId, "aria-label": `Compare ${short(trace.traceId)}`, title: "Tick two traces to compare them" }),
    h("a", { class: "result-title", href: address(trace) },
      h("span", { class: "length", css: { width: `${share}%`, ...coloured(trace.rootService || services[0]?.service || "") } }),
      h("span", { class: "result-name" }, trace.rootService ? [h("bdi", { class: "service" }, trace.rootService), h("bdi", {}, trace.rootName || "(no name)")] : [h("em", {}, "no root span"), ...topSpan(trace)]),
      h("span", { class: "when", title: moment(trace.startNs) }, `${ago(trace.startNs)} · ${moment(trace.startNs).slice(0, 19)}`),
      h("span", { class: "result-took" }, duration(Number(trace.durationNs)))),
    h("div", { class: "result-line" },
      verdictBadge(completeness),
      h("span", {}, plural(trace.spans, "span")), bad && h("span", { class: "bad-text" }, plural(trace.errors, "error")),
      trace.revision > 1 && h("span", { class: "faint", title: "Late spans came after it was first sealed" }, `revision ${trace.revision}`),
      h("span", { class: "chips" }, services.slice(0, SERVICES_MAX).map((service) => serviceChip(service.service, [h("small", {}, service.spans), service.errors > 0 && h("small", { class: "bad-text" }, "!")],
        { title: `${service.service}: ${plural(service.spans, "span")}, ${plural(service.errors ?? 0, "error")}` })), services.length > SERVICES_MAX && h("small", {}, `+${services.length - SERVICES_MAX}`)),
      h("span", { class: "result-id mono faint" }, short(trace.traceId), copyButton(trace.traceId, "trace id"))),
    finding && h("p", { class: "result-cause", title: [...new Set([trace.rootCause, ...faults.map((fault) => fault.message)])].filter(Boolean).join("\n") },
      trace.rootCause ? h("span", { class: "badge cause" }, trace.rootCause.startsWith("Uncertain: ") ? "possible cause" : "root cause") : severityBadge(faults[0].severity), sentence(finding),
      faults.length > 1 && h("small", {}, plural(faults.length, "fault"))));
}

// Durations over time: outliers are seen at a glance, and clicked.
function scatter(traces) {
  const [width, height, left, bottom] = [1000, 120, 76, 22];
  const starts = traces.map((trace) => Number(nanos(trace.startNs) / 1000n) / 1000);
  const [from, to] = [Math.min(...starts), Math.max(...starts)];
  const lengths = traces.map((trace) => Math.max(1, Number(trace.durationNs)));
  const [low, high] = [Math.log10(Math.min(...lengths)), Math.log10(Math.max(...lengths))];
  const x = (at) => left + 14 + (to > from ? (starts[at] - from) / (to - from) : 0.5) * (width - left - 40);
  const [floor, ceiling] = high - low > 0.05 ? [low - 0.08 * (high - low), high + 0.12 * (high - low)] : [low - 0.5, high + 0.5];
  const y = (log) => 12 + (1 - (log - floor) / (ceiling - floor)) * (height - bottom - 20);
  const levels = decades(floor, ceiling);
  const times = to > from ? clockTicks(from, to, 7) : [from];
  const most = traces.reduce((max, trace) => Math.max(max, trace.spans), 1);
  return svg("svg", { class: "scatter", viewBox: `0 0 ${width} ${height}`, role: "group", "aria-label": "Durations over time" },
    levels.map((log) => [svg("line", { class: "grid", x1: left, x2: width, y1: y(log), y2: y(log) }), svg("text", { class: "axis", x: left - 8, y: y(log) + 4, "text-anchor": "end" }, duration(10 ** log))]),
    times.map((time) => svg("text", { class: "axis", x: left + 14 + (to > from ? (time - from) / (to - from) : 0.5) * (width - left - 40), y: height - 4, "text-anchor": "middle" }, (to - from > 3 * 86400e3 ? day : clock)(new Date(time)))),
    traces.map((trace, at) => {
      const label = `${trace.rootService ?? ""} ${trace.rootName || "no root"}, ${duration(lengths[at])}, ${plural(trace.spans, "span")}, ${trace.completeness?.verdict ?? "open"}`;
      const kind = trace.errors > 0 ? "bad" : trace.completeness?.verdict === "complete" ? "good" : "warn";
      return svg("a", { href: address(trace), "aria-label": label, tabindex: "-1" },
        svg("circle", { class: `point ${kind}`, cx: x(at), cy: y(Math.log10(lengths[at])), r: 4 + 7 * Math.sqrt(trace.spans / most) }), svg("title", {}, label));
    }));
}

// At most seven powers of ten within the interval, or where there are none, its middle.
function decades(floor, ceiling) {
  const found = [];
  for (let log = Math.ceil(floor); log <= ceiling; log += Math.ceil((ceiling - floor) / 6)) found.push(log);
  if (found.length >= 2) return found;
  const low = 10 ** floor;
  const high = 10 ** ceiling;
  return ticks(low, high, 4).filter((value) => value > 0).map((value) => Math.log10(value));
}

// Where the time of one trace goes, by operation.

import { button, h, serviceChip } from "./dom.js";
import { count, digits, duration } from "./format.js";
import { byOperation } from "./model.js";

const ROWS_MAX = 500;
const COLUMNS = [["spans", "Spans"], ["errors", "Errors"], ["total", "Total"], ["longest", "Longest"], ["own", "Own time"], ["critical", "On critical path"]];

/** A table of the trace's operations, sorted `by` a column; `reveal(node)` shows the longest span of one. */
export function statistics(trace, reveal, by, sort) {
  const rows = [...byOperation(trace).values()];
  const all = rows.reduce((sum, row) => sum + row.critical, 0) || 1;
  const time = (ns) => h("td", { class: "right" }, ns > 0 ? duration(ns) : "–");
  return h("div", { class: "table-box statistics", "data-frame": "statistics" },
    h("table", { class: "metrics fitted", "data-frame": "table" },
      h("thead", {}, h("tr", {}, h("th", { scope: "col", class: "service-column" }, "Service"), h("th", { scope: "col" }, "Operation"), COLUMNS.map(([key, label]) =>
        h("th", { scope: "col", class: `right column-${key}`, "aria-sort": key === by ? "descending" : "none" }, button(`${label}${key === by ? " ▾" : ""}`, () => sort(key), { class: "bare" }))))),
      h("tbody", { "data-frame": "rows" }, rows.sort((a, b) => b[by] - a[by]).slice(0, ROWS_MAX).map((row) => h("tr", {},
        h("td", {}, serviceChip(row.service)),
        h("td", { title: row.name }, button(h("bdi", {}, row.name), () => reveal(row.example), { class: "link", title: "Show its longest span" })),
        h("td", { class: "right" }, count(row.spans)), h("td", { class: `right ${row.errors > 0 ? "bad-text" : "faint"}` }, count(row.errors)),
        time(row.total), time(row.longest), time(row.own),
        h("td", { class: "right latency" }, h("i", { css: { width: `${(row.critical / all) * 100}%` } }), h("span", {}, `${duration(row.critical)} · ${digits((row.critical / all) * 100)} %`)))))),
    rows.length > ROWS_MAX ? h("p", { class: "note" }, `These are ${ROWS_MAX} of ${count(rows.length)} operations.`) : "");
}

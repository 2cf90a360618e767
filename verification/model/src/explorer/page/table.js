// The table of a state: a row for each node and a column for each field, or a row for each field of a model without nodes.

import { byId, element, faults } from "./show.js";
import { here } from "./walk.js";

/** The shape of a list or a map. Any other shape is the name of a struct or a variant. */
const COLLECTION = "[]";

/** Longer texts may have several lines. */
const CHARACTERS_MAX = 40;

/** A larger collection fills one cell. The manual states this limit. */
const PARTS_MAX = 32;

const part = (field, name) => field?.parts.find((one) => one.name === name);
const valueAt = (field, path) => path.reduce(part, field);
const partsOf = (fields, name) => fields.map((field) => part(field, name)).filter(Boolean);

/**
 * The paths of the cells of `fields`, which are one value on all nodes. The value is divided if it has the same shape
 * everywhere. A part that only the `earlier` values have gets a cell too, so that its removal shows.
 */
function paths(fields, earlier, path = []) {
  const { shape } = fields[0] ?? {};
  const isAlike = (field) => field.shape === shape;
  const known = [...fields, ...earlier.filter(isAlike)];
  const names = [...new Set(known.flatMap((field) => field.parts.map((one) => one.name)))];
  const isDivided = shape && fields.every(isAlike) && names.length && (shape !== COLLECTION || names.length <= PARTS_MAX);
  if (path.length && !isDivided) return [path];
  if (names.every((name) => /^\D?\d+$/.test(name))) names.sort(new Intl.Collator("en", { numeric: true }).compare);
  return names.flatMap((name) => paths(partsOf(fields, name), partsOf(earlier, name), [...path, name]));
}

/** A line with the words that `other` lacks inside elements called `tag`. Each fact of a recorded run counts as one word. */
function marked(line, other, tag = "mark") {
  if (other === undefined || other === line) return [line];
  const bare = (word) => word.replace(/,$/, "");
  const space = here.kind === "recorded" ? "\n" : " ";
  const left = new Map();
  for (const word of other.split(space).map(bare)) left.set(word, (left.get(word) ?? 0) + 1);
  return line.split(space).flatMap((word) => {
    const known = left.get(bare(word)) ?? 0;
    left.set(bare(word), known - 1);
    return [known > 0 || !word ? word : element(tag, word), space];
  });
}

/** The cell of a node at `path`. A changed value is marked, and `withEarlier` puts the earlier one in front of it. */
function cell({ now, before }, path, withEarlier) {
  const values = [now, before].map((field) => valueAt(field, path));
  const [text, was] = values.map((value) => value?.text ?? "");
  const [whole, wholeBefore] = values.map((value) => value?.debug ?? value?.text ?? "");
  const isSame = whole === wholeBefore || !before;
  const isEmpty = (value) => ["", "None", "[]", "{}"].includes(value);
  const className = isEmpty(text) ? "soft" : text.length > CHARACTERS_MAX ? "long" : "";
  if (isSame) return element("td", text, { className });
  const title = `before: ${wholeBefore || "nothing"}`;
  // Of a long text, only the new words are marked.
  const words = className === "long" && was ? marked(text, was) : [];
  if (words.some((word) => word instanceof Element)) return element("td", words, { className, title });
  const earlier = was && (withEarlier || !text) ? [element("del", was, { className: "soft" }), " "] : [];
  return element("td", [...earlier, element("mark", text)], { className, title });
}

/** The nodes, each with its fields of one `kind` now and before. The variants of an enum are shown as the field `(state)`, which no struct can have. */
function nodesWith({ now, before }, kind) {
  const nodes = now.nodes.map((node, number) => ({ node, now: node[kind], before: before?.nodes[number][kind] }));
  const all = nodes.flatMap((one) => [one.now, one.before]).filter(Boolean);
  const isEnum = all.some((field) => field.shape !== all[0].shape);
  const named = (field) => !isEnum || !field || field.shape === COLLECTION
    ? field
    : { shape: COLLECTION, parts: [{ name: "(state)", text: field.shape, parts: [] }, ...field.parts] };
  return nodes.map((one) => ({ node: one.node, now: named(one.now), before: named(one.before) }));
}

const pathsOf = (nodes) => paths(...["now", "before"].map((time) => nodes.map((one) => one[time]).filter(Boolean)));

/** The name of the value at `path`, with the name of its type if it is a struct or variant that is divided. */
function label(nodes, path) {
  const shape = nodes.map((one) => valueAt(one.now, path)?.shape).find(Boolean);
  return [path.at(-1) ?? "", shape && shape !== COLLECTION ? element("small", ` ${shape}`) : ""];
}

const nameOf = (node) => element("th", [node.name, node.is_down ? element("small", " down", { className: "bad" }) : ""]);

/** Two rows of headings: the fields, and the indices or fields inside them. */
function headings(nodes, columns) {
  const groups = Map.groupBy(columns, (path) => path[0]);
  const group = ([name, own]) => element("th", own[0].length > 1 ? label(nodes, [name]) : name, { colSpan: own.length });
  const inner = columns.map((path) => element("th", path.slice(1).join(" "), { className: "inner" }));
  return [
    element("tr", [element("th", label(nodes, [])), ...[...groups].map(group), element("th", "", { colSpan: 2 })]),
    element("tr", [element("th", "", { className: "inner" }), ...inner, element("th", "", { className: "inner", colSpan: 2 })]),
  ];
}

function summary(place) {
  const nodes = nodesWith(place, "columns");
  const columns = pathsOf(nodes);
  const row = (one) => {
    const { node } = one;
    const cells = one.now ? columns.map((path) => cell(one, path)) : [element("td", node.line, { colSpan: columns.length || 1, className: "long" })];
    const unsynced = element("td", node.unsynced ? `${node.unsynced} unsynced ${node.unsynced === 1 ? "record" : "records"}` : "", { className: "soft unsynced" });
    const more = node.is_down ? { className: "down", title: "The node is down. These are the values that it would recover." } : {};
    return element("tr", [nameOf(node), ...cells, unsynced, element("td", faults(node.faults), { className: "faults" })], more);
  };
  return [element("thead", headings(nodes, columns)), element("tbody", nodes.map(row))];
}

/** Every field is a row here, because there are many. */
function allFields(place) {
  const nodes = nodesWith(place, "all");
  const row = (path) => element("tr", [element("th", path.join(" › ")), ...nodes.map((one) => cell(one, path, true))]);
  const names = nodes.map(({ node }) => element("th", [...nameOf(node).childNodes, " ", ...faults(node.faults)]));
  return [element("thead", element("tr", [element("th", ""), ...names])), element("tbody", pathsOf(nodes).map(row))];
}

/** The fields of a plain model, or the relations of a recorded run. */
function parts({ now, before }) {
  const open = [...document.querySelectorAll("#nodes details")].map((details) => details.open);
  return now.nodes.map((node, number) => {
    const was = before?.nodes.find((one) => one.name === node.name)?.line;
    const removed = marked(was ?? node.line, node.line, "del");
    const earlier = removed.some((word) => word instanceof Element) ? [element("div", ["before: ", ...removed], { className: "soft before" })] : [];
    const line = [...node.line ? marked(node.line, was) : [element("span", "none", { className: "soft" })], ...earlier];
    const value = node.details ? element("details", [element("summary", line), element("pre", node.details)], { open: open[number] ?? false }) : line;
    return element("tr", [element("th", node.name), element("td", value)]);
  });
}

/** Scrolls sideways to the changed cells, between the names and the buttons. If they do not all fit, the last one is shown. */
function revealChanges() {
  const changed = [...byId("nodes").querySelectorAll("tbody td:has(mark, del)")];
  changed.sort((one, other) => one.offsetLeft - other.offsetLeft);
  for (const cell of changed.length ? [changed[0], changed.at(-1)] : []) {
    const [name, own, buttons] = [cell.parentNode.firstChild, cell, cell.parentNode.lastChild].map((one) => one.getBoundingClientRect());
    byId("table").scrollLeft += Math.min(Math.max(Math.ceil(own.right - buttons.left), 0), Math.ceil(own.left - name.right));
  }
}

export function showNodes(place) {
  const { kind, now, before } = place;
  const isFull = kind === "nodes" && byId("all-fields").checked;
  const { scrollTop, scrollLeft } = byId("table");
  byId("nodes").className = kind === "nodes" && !isFull ? "columns" : "";
  byId("nodes").replaceChildren(...(kind !== "nodes" ? parts : isFull ? allFields : summary)(place));
  Object.assign(byId("table"), { scrollTop, scrollLeft });
  if (byId("nodes").className) revealChanges();
  const known = before?.clients.split(" · ");
  const client = (text, number) => [number ? " · " : "", !known || known.includes(text) ? text : element("mark", text)];
  byId("clients").replaceChildren(...now.clients ? now.clients.split(" · ").flatMap(client) : ["nothing asked yet"]);
}

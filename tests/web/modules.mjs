// What the page's modules compute, tried in the browser on inputs that no well-behaved program sends. Each
// function runs within the page; a complaint is returned as a text.

/** Trees from cycles, doubles, strangers' parents and a chain of 100 000 spans. */
export async function trees() {
  const { buildTrace, visibleRows, ancestors, ownTime } = await import("./model.js");
  const span = (spanId, parentId, from = 0, to = 10) => ({ spanId, parentId, service: "s", name: spanId, status: "unset", startNs: String(1_000_000 + from), endNs: String(1_000_000 + to), attributes: {} });
  const build = (spans, more = {}) => buildTrace({ summary: { traceId: "t" }, phase: "sealed", spans, ...more });
  const all = (trace, many) => trace.nodes.length === many && new Set(trace.nodes).size === many && trace.nodes.every((node, at) => node.index === at && node.end > at);

  if (!all(build([]), 0)) return "no spans";
  if (!all(build([span("a", "a")]), 1)) return "a span that is its own parent";
  const cycle = build([span("r", null), span("a", "c"), span("b", "a"), span("c", "b"), span("d", "b")]);
  if (!all(cycle, 5) || cycle.nodes.filter((node) => node.cycle).length !== 1) return "a cycle";
  if (ancestors(cycle.byId.get("a")).length !== 2) return "ancestors on a cycle";
  if (!all(build([span("r", null), span("a", "r"), span("a", "r", 5, 7), span("b", "a")]), 4)) return "an id twice";
  const orphans = build([span("a", "x"), span("b", "x"), span("c", "y")], { missing: [{ spanId: "x", children: ["a", "b"], message: "m" }] });
  if (!all(orphans, 5) || orphans.ghosts.length !== 2 || orphans.byId.get("x").named.length !== 2) return "missing parents";
  const untimed = [{}, { startNs: "0" }, { endNs: "0" }, { startNs: "0", endNs: "0" }].map((times, at) => ({ ...span(`u${at}`, null), ...times }));
  const { bounds } = build(untimed, { summary: { startNs: "1000000" } });
  if (bounds.raw[1] !== 10 || bounds.adjusted[1] !== 10) return "zero is taken for a time";
  const chain = [];
  for (let at = 0; at < 100_000; at += 1) chain.push(span(`n${at}`, at === 0 ? null : `n${at - 1}`, 0, 200_000 - at));
  const deep = build(chain);
  if (!all(deep, 100_000) || deep.nodes[99_999].depth !== 99_999) return "a deep chain";
  if (visibleRows(deep.nodes, new Set([deep.nodes[3]])).length !== 4) return "a collapsed subtree";
  const parent = build([span("p", null, 0, 100), span("a", "p", 10, 30), span("b", "p", 20, 50), span("c", "p", 90, 150)]).nodes[0];
  if (ownTime(parent) !== 50) return `own time is ${ownTime(parent)}, not 50`;
  return null;
}

/** Layers: edges run to the right but for those that close a cycle, and nothing lies on anything else. */
export async function layouts() {
  const { layered } = await import("./layout.js");
  let seed = 1;
  const random = (below) => {
    seed = (seed * 1103515245 + 12345) % 2147483648;
    return seed % below;
  };
  for (let round = 0; round < 40; round += 1) {
    const size = 1 + random(60);
    const nodes = Array.from({ length: size }, (_, at) => ({ key: `k${at}`, width: 100, height: 20 + random(30) }));
    const acyclic = round % 2 === 0;
    const edges = [];
    for (let at = 0; at < size + random(40); at += 1) {
      const [from, to] = [random(size), random(size)];
      if (acyclic && from >= to) continue;
      edges.push({ from: `k${from}`, to: `k${to}` });
    }
    const { boxes, routes, width, height } = layered(nodes, edges);
    const placed = [...boxes.values()];
    if (placed.length !== size || routes.length !== edges.length) return "something was lost";
    for (const box of placed) {
      if (!(box.x >= -0.01 && box.y >= -0.01 && box.x + box.width <= width + 0.01 && box.y + box.height <= height + 0.01)) return `out of the picture: ${JSON.stringify(box)}`;
      if (placed.some((other) => other !== box && other.x === box.x && other.y < box.y + box.height - 0.01 && box.y < other.y + other.height - 0.01)) return "two nodes overlap";
    }
    if (acyclic && edges.some(({ from, to }) => boxes.get(from).x >= boxes.get(to).x)) return "an edge runs to the left";
  }
  return null;
}

/** Numbers as people read them, tags as they are typed, and the order of vector clocks. */
export async function texts() {
  const { duration, tag, tickLabels, ticks, nanos, traceId } = await import("./format.js");
  const { parseTags } = await import("./search.js");
  const { precedes } = await import("./causal.js");
  const same = (a, b) => JSON.stringify(a) === JSON.stringify(b);
  const durations = [0, 999, 1500, 12_345_678, 999_999_999, 61e9, 3600e9, 90061e9].map(duration);
  if (!same(durations, ["0", "999 ns", "1.5 µs", "12.3 ms", "1 s", "1 min 1 s", "1 h", "1 d 1 h"])) return durations.join(", ");
  if (!same(ticks(0, 100, 5), [0, 20, 40, 60, 80, 100]) || ticks(5, 5, 3).length !== 1) return "ticks";
  for (const [places, expected] of [[[0, 5e8, 1e9], "0,500 ms,1 s"], [[7.205e9, 7.21e9], "7.205 s,7.210 s"], [[60e9, 60.5e9], "1 min 0.0 s,1 min 0.5 s"],
    [[3600e9, 3620e9], "1 h 0 s,1 h 20 s"], [[1000, 1500], "1 µs,1.5 µs"], [[10, 10.5], "10.0 ns,10.5 ns"]]) {
    if (tickLabels(places).join() !== expected) return tickLabels(places).join();
  }
  const id = "4bf92f3577b34da6a3ce929d0e0e4736";
  const pasted = [` 0X${id.toUpperCase()} `, `"${id}"`, `00-${id}-00f067aa0ba902b7-01`, "4bf92f35-77b3-4da6-a3ce-929d0e0e4736"].find((text) => traceId(text) !== id);
  if (pasted || traceId("4bf92f35…") !== "4bf92f35" || traceId("0x") || traceId(`${id}0`)) return `the id ${pasted}`;
  if (nanos("not a number") !== 0n || nanos("1795306601149000001") !== 1795306601149000001n) return "nanoseconds";
  if (!same(parseTags("a=1 b.c=\"x y\" d= junk"), ["a=1", "b.c=x y", "d="])) return JSON.stringify(parseTags("a=1 b.c=\"x y\" d= junk"));
  if (!same(parseTags(tag("a b", 'say "x" \\')), ['a b=say "x" \\'])) return "a tag with quotes";
  if (!precedes({ a: 1 }, { a: 1, b: 1 }) || precedes({ a: 1, b: 1 }, { a: 1 }) || precedes({ a: 1 }, { b: 1 }) || precedes({ a: 1 }, { a: 1 })) return "clocks";
  return null;
}

/** Two traces in which one of several calls of one name is gone, and two very deep ones. */
export async function alignments() {
  const { buildTrace } = await import("./model.js");
  const { align } = await import("./diff.js");
  const span = (spanId, parentId, name, from, to) => ({ spanId, parentId, service: "s", name, startNs: String(1000 + from), endNs: String(1000 + to) });
  const calling = (callees) => buildTrace({ spans: [span("r", null, "root", 0, 1000), ...callees.flatMap(([name, took], at) =>
    [span(`c${at}`, "r", "GET", at * 100, at * 100 + took), span(`s${at}`, `c${at}`, name, at * 100, at * 100 + took)])] });
  const rows = align(calling([["auth", 10], ["cart", 10], ["pay", 10]]), calling([["cart", 10], ["pay", 90]]));
  const told = rows.map((row) => `${(row.a ?? row.b).name} ${row.change}`.trim()).join();
  if (told !== "root,GET removed,auth removed,GET,cart,GET slower,pay slower") return told;
  const deep = buildTrace({ spans: Array.from({ length: 20_000 }, (_, at) => span(`n${at}`, at === 0 ? null : `n${at - 1}`, "n", 0, 10)) });
  const same = align(deep, deep);
  if (same.length !== 20_000 || same.some((row) => row.differs)) return "a deep trace differs from itself";
  const cycle = buildTrace({ spans: [span("a", "b", "a", 0, 1), span("b", "a", "b", 0, 1)] });
  return align(cycle, cycle).length === 2 ? null : "a cycle";
}

/** Which failed calls share a row. */
export async function folds() {
  const { buildTrace, foundRows, visibleRows } = await import("./model.js");
  const call = (spanId, more) => ({ spanId, parentId: "r", service: "s", name: "GET", status: "error", failure: "HTTP status 503", ...more });
  const build = (calls, causes = []) => buildTrace({ spans: [{ spanId: "r" }, ...calls], rootCauses: causes.map((spanId) => ({ spanId })) });
  const ids = (nodes) => [...nodes].map((node) => node.id).join("");
  const rows = (...given) => ids(visibleRows(build(...given).nodes, new Set()));
  const attempt = (spanId, attemptGroup) => call(spanId, { attemptGroup });
  if (rows([attempt("a", 0), attempt("b", 2), attempt("c", 0)]) !== "rab") return "the rows do not follow the server's groups";
  if (rows([call("a"), call("b"), call("c")], ["c", "b"]) !== "rbc") return "a root cause is folded";
  const uncertain = buildTrace({ spans: [{ spanId: "r" }, call("a"), call("b")], rootCauses: [{ spanId: "a", alternatives: ["b"] }] });
  if (ids(visibleRows(uncertain.nodes, new Set())) !== "rab") return "an alternative cause is folded";
  if (rows([call("a"), call("b"), { spanId: "c", parentId: "b", service: "s" }]) !== "rabc") return "different work is folded";
  const { nodes, byId } = build([call("a"), call("b"), { spanId: "c", parentId: "b" }, { spanId: "d", parentId: "r" }]);
  const marked = (hit, unfolded) => ids(foundRows(nodes, new Set([byId.get(hit)]), new Set(unfolded)));
  if (marked("b") + marked("c") + marked("d") + marked("c", ["a"]) !== "aadc") return "a search hit marks the wrong row";
  return null;
}

// Walks the web page of a running collector in headless Chromium, asserts on what it says, and takes
// pictures for people to look at.
//
//     npm install
//     node page.mjs http://127.0.0.1:16686 pictures [http://127.0.0.1:4318]
//
// Exit code 1 if anything is not as it should be, console errors included. Traces that lack a parent are
// sealed at the collector's deadline: `quiet = "1s"` and `deadline = "15s"` make this quick and leave time to
// look at an open trace. CHROMIUM names another browser.

import assert from "node:assert/strict";
import { mkdirSync } from "node:fs";
import { join } from "node:path";

import { chromium } from "playwright-core";

import { alignments, folds, layouts, texts, trees } from "./modules.mjs";
import { awkward, growing, imported, makeTraces, post, send, unfinished } from "./traces.mjs";

const SEALED_WITHIN_MS = 120_000;
const [base, pictures, otlp] = arguments_();
const { run, traces } = makeTraces();
const old = imported(run);
const late = growing(run, otlp, old.id.slice(0, 8));
const walks = [];
const walk = (name, steps, options = {}) => walks.push({ name, steps, options });
const at = (trace, rest = "") => `#/trace/${trace.id}${rest}`;

function arguments_() {
  const [page, folder, endpoint] = process.argv.slice(2);
  if (!page || !folder) {
    console.error("usage: node page.mjs PAGE_URL PICTURES_FOLDER [OTLP_HTTP_URL]");
    process.exit(2);
  }
  const url = new URL(page);
  return [url.href.replace(/\/$/, ""), folder, (endpoint ?? `http://${url.hostname}:4318`).replace(/\/$/, "")];
}

// ---- what is walked

walk("search", async (page) => {
  await search(page, {});
  const found = await page.locator(".result").count();
  assert.equal(found, Object.keys(traces).length, "every trace of this run is found by its tag");
  await seen(page, ".results", "POST /checkout", "nightly import", "5,000 spans", "incomplete (1 missing)", "root cause");
  assert.equal(await page.locator(".scatter .point").count(), found);
}, { picture: "search" });

walk("search: long names", async (page) => {
  await search(page, { errors: "true" });
  await seen(page, ".results", "<img src=x onerror=");
  await fits(page);
}, { picture: "search-errors" });

walk("search: filters", async (page) => {
  await search(page, { verdict: "incomplete" });
  assert.deepEqual(await titles(page), ["web-frontendGET /orders"]);
  await search(page, { errors: "true", service: "payments" });
  assert.deepEqual(await titles(page), ["web-frontendPOST /checkout"]);
  await search(page, { minDuration: "10s" });
  assert.deepEqual(await titles(page), ["batchnightly import"]);
  await search(page, { severity: "critical" });
  assert.ok((await titles(page)).includes("web-frontendPOST /checkout"));
  await search(page, { service: "no such service" });
  await seen(page, ".results", "No traces found");
});

walk("search: the form is the address", async (page) => {
  await page.goto(`${base}/#/search`);
  await page.getByLabel("Service").fill("orders");
  await page.getByLabel("Tags").fill(`test.run=${run}`);
  await page.getByRole("button", { name: "Search", exact: true }).click();
  await page.waitForFunction(() => location.hash.includes("service=orders"));
  await page.locator(".result").first().waitFor();
  assert.deepEqual(await titles(page), ["web-frontendGET /orders"]);
  await page.goBack();
  await page.waitForFunction(() => !location.hash.includes("service=orders"));
  assert.equal(await page.getByLabel("Service").inputValue(), "");
});

walk("search: a wrong duration is explained", async (page) => {
  await page.goto(`${base}/#/search?minDuration=soon`);
  await seen(page, ".failure", "minDuration");
}, { refused: true });

walk("search: older traces are shown if the last hour has none", async (page) => {
  await search(page, { tags: `test.run=${old.run}` });
  await seen(page, ".results", "These are older", "GET /old");
  await search(page, { tags: `test.run=${old.run}`, lookback: "5m" });
  await page.getByRole("button", { name: "Search all that is stored" }).click();
  await seen(page, ".results", "GET /old");
});

walk("search: TraceQL", async (page) => {
  const ask = async (query) => {
    await page.getByLabel("TraceQL").fill(query);
    await page.keyboard.press("Enter");
  };
  await page.goto(`${base}/#/search`);
  await ask(`{ span.test.run = "${run}" && name = "call bank" && status = error }`);
  await seen(page, ".results h1", "1 trace");
  assert.deepEqual(await titles(page), ["web-frontendPOST /checkout"]);
  await ask("{ name = }");
  await seen(page, ".failure", "q:");
  await ask(`{ span.test.run = "${run}" && kind = server } | rate() by (resource.service.name)`);
  await seen(page, ".chart", "payments", "cart");
}, { picture: "traceql", refused: true });

walk("partial lists of services and operations say so", async (page) => {
  const partial = (data, msg) => (route) => route.fulfill({ json: { data, errors: [{ code: 206, msg }] } });
  await page.route("**/api/services", partial(["cart"], "Services are missing."));
  await page.route("**/api/operations?*", partial([{ name: "get" }], "Operations are missing."));
  await page.goto(`${base}/#/search?service=cart`);
  await seen(page, ".filters", "Partial answer: Services are missing.", "Partial answer: Operations are missing.");
  await page.goto(`${base}/#/search`);
  await page.getByText("Operations are missing.").waitFor({ state: "detached" });
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

walk("warnings and partial answers are shown", async (page) => {
  await page.route("**/api/quorate/**", async (route) => {
    const json = await (await route.fetch()).json();
    await route.fulfill({ json: { ...json, complete: false, warnings: ["Node 2 did not answer."] } });
  });
  for (const hash of ["#/search", "#/services", "#/search?service=none", at(traces.healthy), "#/live", `#/compare/${traces.healthy.id}...${traces.failing.id}`]) {
    await page.goto("about:blank");
    await page.goto(`${base}/${hash}`);
    await seen(page, ".warnings", "Partial answer: Node 2 did not answer.");
  }
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

walk("links into Jaeger's page", async (page) => {
  await page.goto(`${base}/trace/${traces.failing.id}?uiFind=${traces.failing.bank.spanId}`);
  await seen(page, ".detail h2", "call bank");
  const micros = Number(old.start / 1000n);
  const parameters = { service: "old-gateway", operation: "all", tags: JSON.stringify({ "test.run": old.run }), start: micros - 1e6, end: micros + 1e6, lookback: "2d", limit: 7 };
  await page.goto(`${base}/search?${new URLSearchParams(parameters)}`);
  await seen(page, ".results", "1 trace", "GET /old");
  assert.equal(await page.locator(".older").count(), 0, "the link's own time found it");
  await page.goto(`${base}/trace/${traces.healthy.id}...${traces.failing.id}`);
  await seen(page, ".diff", "fails in B");
});

walk("two traces are compared", async (page) => {
  await search(page, {});
  for (const trace of [traces.healthy, traces.failing]) await page.getByLabel(`Compare ${trace.id.slice(0, 8)}`).check();
  await page.getByRole("link", { name: "Compare these two" }).click();
  await seen(page, ".compare", "4 with another status");
  assert.equal(await page.locator(".diff tbody tr").count(), traces.healthy.size);
  await page.getByLabel("Only differences").check();
  assert.equal(await page.locator(".diff tbody tr").count(), 4);
  await page.locator(".diff tr", { hasText: "call bank" }).click();
  await seen(page, ".detail details[open]", "span.http.response.status_code", "200", "504");
}, { picture: "compare" });

walk("a file is opened without being stored", async (page) => {
  const side = (kind, serviceName) => ({ traceId: `f${run}`, id: "1", kind, name: "get", timestamp: 1000, duration: 90, localEndpoint: { serviceName } });
  const line = JSON.stringify([side("SERVER", "callee"), side("CLIENT", "caller")]);
  const choose = (name, text) => page.getByLabel("Trace files").setInputFiles({ name, mimeType: "application/json", buffer: Buffer.from(text) });
  await page.goto(`${base}/#/files`);
  await choose("notes.txt", "no trace");
  await seen(page, ".failure", "notes.txt cannot be read", "Zipkin");
  await choose("zipkin.json", `${line}\n${line.slice(0, 50)}`);
  await seen(page, ".trace", "File zipkin.json", "Warning: line 2", "Complete");
  // The two sides of the call have one id.
  assert.deepEqual(await page.locator(".row").evaluateAll((rows) => rows.map((row) => row.ariaLevel)), ["1", "2"]);
  await page.locator(".row", { hasText: "callee" }).click();
  assert.equal(await page.locator(".row.selected").count(), 1);
  assert.equal((await fetch(`${base}/api/quorate/traces/f${run}`)).status, 404);
}, { picture: "file", refused: true });

walk("JSON in an attribute is a tree", async (page) => {
  await open(page, at(traces.healthy, `?span=${traces.healthy.root.spanId}`));
  const lines = await page.locator(".json li:not(:has(li))").allTextContents();
  assert.deepEqual(lines, ["role: user", "content: Where is order 9007199254740993?", "role: assistant", "order: 9007199254740993"]);
  assert.ok((await page.locator(".json").first().boundingBox()).width > 400);
}, { picture: "json" });

walk("the services of a trace have distinct colours", async (page) => {
  await page.goto(`${base}/#/services`); // Colours that another view has used are free again.
  await page.locator(".node").first().waitFor();
  await open(page, at(traces.healthy));
  const hues = (await page.locator(".legend .chip").evaluateAll((chips) => chips.map((chip) => Number(chip.style.getPropertyValue("--hue"))))).sort((a, b) => a - b);
  assert.equal(hues.length, 6);
  assert.ok(hues.slice(1).every((hue, at) => hue - hues[at] >= 35), hues.join());
  await page.getByRole("tab", { name: "Statistics" }).click();
  await seen(page, ".statistics tbody tr", "call bank", "86 ms");
}, { picture: "statistics" });

walk("a healthy trace", async (page) => {
  await open(page, at(traces.healthy));
  await seen(page, ".verdict.good", "Complete:", `${traces.healthy.size} spans`, "1 root");
  assert.equal(await page.locator(".row").count(), traces.healthy.size);
  assert.ok(await page.locator(".segment").count() > 3, "the critical path is drawn");
  await page.locator(".row", { hasText: "SELECT cart_items" }).click();
  await seen(page, ".detail", "SELECT cart_items", "db.system", "postgresql", "more characters", "host.name", "page-tests");
  await page.waitForFunction(() => location.hash.includes("span="));
  await page.keyboard.press("Escape");
  await page.locator(".detail").waitFor({ state: "detached" });
}, { picture: "trace" });

walk("keys alone", async (page) => {
  await open(page, at(traces.healthy));
  await page.locator(".scroller").focus();
  await page.keyboard.press("Home");
  await seen(page, ".detail h2", "POST /checkout");
  await page.keyboard.press("ArrowLeft");
  assert.equal(await page.locator(".row").count(), 1, "the root's subtree is hidden");
  await page.keyboard.press("ArrowRight");
  await page.keyboard.press("ArrowDown");
  await seen(page, ".detail h2", "call auth");
  await page.keyboard.press("/");
  await page.keyboard.type("db.system=postgresql");
  await seen(page, ".hits", "1 span");
  await page.keyboard.press("Enter");
  await seen(page, ".detail h2", "SELECT cart_items");
});

walk("a failing trace and its root cause", async (page) => {
  await open(page, at(traces.failing));
  await seen(page, ".lead", "root cause", "payments", "call bank");
  assert.ok((await page.locator(".row").first().boundingBox()).y < 300, "findings leave the screen to the waterfall");
  await page.getByRole("tab", { name: "Findings" }).click();
  const first = page.locator(".root-cause").first();
  await seen(page, ".root-cause >> nth=0", "payments", "call bank");
  assert.ok((await first.locator(".reasons li").count()) > 0, "it says why");
  await seen(page, ".findings-grid", "Faults", "critical");
  await first.getByRole("button").click();
  await seen(page, ".detail", "call bank", "504 Gateway Timeout", "root cause #1", "exception", "deadline exceeded");
  await page.keyboard.press("e");
  await seen(page, ".detail", "error");
}, { picture: "root-cause" });

walk("equal attempts share a row, which says why they failed", async (page) => {
  const rows = () => page.locator(".row").count();
  await open(page, at(traces.retried));
  await seen(page, ".lead", "failed 9 times: unreachable", "127.0.0.1:7001");
  await seen(page, ".row >> nth=1", "×9", "unreachable (127.0.0.1:7001)", "9 attempts in 810 ms");
  await seen(page, ".row >> nth=3", "not leader");
  assert.equal(await rows(), 6);
  await page.getByRole("button", { name: "×9" }).first().click();
  assert.equal(await rows(), 14);
  await page.locator(".row .operation").nth(1).click();
  await page.keyboard.press("ArrowLeft");
  assert.equal(await rows(), 6);
  await open(page, at(traces.retried, `?span=${traces.retried.last.spanId}`));
  await seen(page, ".row.selected", "not leader");
  assert.equal(await rows(), 22, "a link to a folded attempt unfolds its group");
}, { picture: "attempts" });

walk("equal faults are one finding", async (page) => {
  await open(page, at(traces.retried));
  await page.getByRole("tab", { name: "Findings" }).click();
  await seen(page, ".findings-grid", "(and 8 more)");
});

walk("a fan-out is no retry, and a collapsed row counts its failures", async (page) => {
  await open(page, at(traces.fannedOut));
  await seen(page, ".row >> nth=1", "×3", "3 parallel spans");
  await page.locator(".row .caret").first().click();
  await seen(page, ".hidden-count", "+4, 3 failed");
});

walk("a missing parent", async (page) => {
  await open(page, at(traces.missing));
  await seen(page, ".verdict.warn", "Incomplete:", "1 span that others name as their parent never arrived", traces.missing.missing.slice(0, 8));
  assert.equal(await page.locator(".row.is-ghost").count(), 1);
  await page.locator(".verdict button").click();
  await seen(page, ".detail", "Missing span", traces.missing.missing, "orders: list orders", "pricing: quote");
}, { picture: "missing-parent" });

walk("an open trace is followed until it is sealed", async (page) => {
  const trace = unfinished(run);
  await post(trace.first, otlp);
  await open(page, at(trace));
  await seen(page, ".verdict.calm", "Open", "1 span so far", "1 parent not here yet");
  await page.locator(".row", { hasText: "work" }).click();
  await post(trace.last, otlp);
  await page.locator(".verdict.good").waitFor({ timeout: SEALED_WITHIN_MS });
  await seen(page, ".verdict", "Complete: 2 spans");
  assert.equal(await page.locator(".row.is-ghost").count(), 0);
  await seen(page, ".detail h2", "work"); // What was chosen stays chosen.
}, { picture: "followed" });

walk("clocks that disagree", async (page) => {
  await open(page, at(traces.skewed));
  await seen(page, ".skew", "Clocks adjusted:", "payments", "ahead");
  const left = () => page.locator(".row", { hasText: "POST /charge" }).locator(".bar").evaluate((bar) => parseFloat(bar.style.left));
  const parent = () => page.locator(".row", { hasText: "call payments" }).locator(".bar").evaluate((bar) => parseFloat(bar.style.left));
  assert.ok(Math.abs((await left()) - (await parent())) < 5, "adjusted, the call begins with its caller");
  await page.getByRole("button", { name: "Raw times" }).click();
  await seen(page, ".skew", "as recorded", "ahead");
  assert.ok((await left()) - (await parent()) > 80, "raw, it begins five seconds later");
  await page.locator(".row", { hasText: "POST /charge" }).click();
  await seen(page, ".detail .times", "recorded", "adjusted");
  await page.getByRole("button", { name: "Adjusted times" }).click();
}, { picture: "skew" });

walk("five thousand spans", async (page) => {
  await open(page, at(traces.large));
  const grid = page.locator(".scroller");
  assert.equal(await grid.getAttribute("aria-rowcount"), String(traces.large.size));
  assert.ok(await page.locator(".row").count() < 150, "only rows on the screen exist");
  await grid.evaluate((element) => { element.scrollTop = element.scrollHeight; });
  await page.locator(`.row[aria-rowindex="${traces.large.size}"]`).waitFor();
  assert.ok(await page.locator(".row").count() < 150);
  await page.getByRole("button", { name: "Collapse all" }).click();
  assert.equal(await grid.getAttribute("aria-rowcount"), "1");
  await page.getByRole("button", { name: "Expand all" }).click();
  const ruler = await page.locator(".ruler").boundingBox();
  await page.mouse.move(ruler.x + ruler.width * 0.25, ruler.y + 10);
  await page.mouse.down();
  await page.mouse.move(ruler.x + ruler.width * 0.5, ruler.y + 10, { steps: 4 });
  await page.mouse.up();
  await page.waitForFunction(() => parseFloat(document.querySelector(".veil").style.width) > 20);
  await page.locator(".row .took:not(.inside)").first().waitFor(); // What begins in the interval is shown.
}, { picture: "large" });

walk("causal graph", async (page) => {
  await open(page, at(traces.failing, "?tab=graph"));
  await page.locator(".node").first().waitFor();
  assert.equal(await page.locator(".node").count(), traces.failing.size + 1, "its spans and the linked trace's");
  assert.equal(await page.locator(".edge.follows-from").count(), 1);
  assert.ok(await page.locator(".edge.link").count() >= 1);
  await seen(page, ".node .vc >> nth=0", "web:1");
  await page.locator(".node", { hasText: "POST /charge" }).click();
  await seen(page, ".relation", "happened before it", "concurrent with it");
  await seen(page, ".detail", "POST /charge", "Vector clock");
  await page.getByRole("button", { name: "Services", exact: true }).click();
  await page.locator(".node", { hasText: "payments" }).first().waitFor();
  assert.ok(await page.locator(".node").count() < traces.failing.size);
}, { picture: "causal-graph" });

walk("causal graph of a large trace", async (page) => {
  await open(page, at(traces.large, "?tab=graph"));
  assert.ok(await page.getByRole("button", { name: "Spans", exact: true }).isDisabled(), "five thousand nodes are not offered");
  assert.ok(await page.locator(".node").count() <= 400);
}, { picture: "causal-graph-large" });

walk("text from traces stays text", async (page) => {
  await open(page, at(traces.hostile));
  await page.locator(".row").first().click();
  await seen(page, ".detail", "<img src=x onerror=");
  await page.getByRole("tab", { name: "Causal graph" }).click();
  await page.locator(".node").first().waitFor();
  await search(page, {});
  await page.goto(`${base}/#/services`);
  await page.locator(".metrics tbody tr").first().waitFor();
  assert.equal(await page.evaluate(() => window.broken), undefined);
  assert.equal(await page.locator("main img").count(), 0);
});

walk("services", async (page) => {
  await page.goto(`${base}/#/services`);
  await seen(page, ".graph", "payments", "web-frontend");
  await seen(page, ".metrics", "POST /charge", "SELECT cart_items");
  await page.locator(".services .node", { hasText: "payments" }).first().click();
  await page.waitForFunction(() => location.hash.includes("service=payments"));
  const rows = await page.locator(".metrics tbody tr").allTextContents();
  assert.ok(rows.length > 0 && rows.every((row) => row.startsWith("payments")), "only its operations are shown");
}, { picture: "services" });

for (const width of [1440, 1000]) {
  walk(`services: many nodes are whole and readable in ${width} pixels`, async (page) => {
    await page.goto(`${base}/#/services`);
    await seen(page, ".graph", "old-backend-service-28");
    const frame = await page.locator(".graph").boundingBox();
    for (const box of await page.locator(".node").evaluateAll((nodes) => nodes.map((node) => node.getBoundingClientRect().toJSON()))) {
      assert.ok(box.height >= 20 && box.top >= frame.y && box.bottom <= frame.y + frame.height, JSON.stringify(box));
      assert.ok(width < 1440 || box.right <= frame.x + frame.width, JSON.stringify(box));
    }
    assert.ok(await page.locator(".table-box").evaluate((box) => box.scrollWidth <= box.clientWidth), "the last column is in view");
  }, { picture: `services-${width}`, viewport: { width, height: 900 } });
}

walk("live", async (page) => {
  await page.goto(`${base}/#/live`);
  await seen(page, ".tiles", "Spans per second", "Open traces", "Sealed traces", "Durable log", "Store");
  await page.locator(".latest tr").first().waitFor();
  await page.locator(".spark polyline").first().waitFor({ state: "attached" }); // A flat line counts as hidden.
  await page.locator(".all-figures summary").click();
  await seen(page, ".all-figures", "accepted spans", "disk bytes");
}, { picture: "live" });

walk("cluster", async (page) => {
  await page.goto(`${base}/#/live`);
  await seen(page, ".tiles", "Spans per second");
  assert.ok(await page.locator("nav [data-view=cluster]").isHidden(), "a single collector has no link to the cluster");

  // The collector of this walk runs alone, so the answers of a node whose peer is down are made up.
  const node = (id, more) => ({ id, peer: `host${id}:7401`, health: "up", leaving: false, problem: null, ownedSlots: 0, heldSlots: 0, acceptedSpans: 0, openBytes: 0, conflicts: 0, ...more });
  const slots = Array.from({ length: 256 }, (_, slot) => slot);
  await page.route("**/api/quorate/live", (route) => route.fulfill({ json: { node: 1 } }));
  await page.route("**/api/quorate/cluster", (route) => route.fulfill({ json: {
    cluster: "shop", node: 1, leader: 1, copies: 2, notReady: null, settled: false, slotsUnderReplicated: 100, slotsUnavailable: 0,
    slotCopies: slots.map((slot) => (slot < 100 ? 1 : 2)),
    nodes: [node(1, { ownedSlots: 256 }), node(2, { health: "lost", problem: "connection refused" }), node(3)],
    ledgers: [{ id: 7, owner: 1, holders: [1, 3], slots, phase: "serving" }],
    moves: [{ to: 3, slots: 100, from: 1, bytes: 0, percent: 40 }],
  } }));
  await page.reload();
  await page.locator("nav [data-view=cluster]").click();
  await seen(page, ".cluster", "degraded", "2 of 3", "156 of 256", "connection refused", "40 %");
  assert.equal(await page.locator(".slots .short").count(), 100);
}, { picture: "cluster" });

walk("downloads", async (page) => {
  await open(page, at(traces.healthy));
  const fetched = async (name) => page.evaluate(async (url) => (await fetch(url)).json(), await page.getByRole("link", { name }).getAttribute("href"));
  const spans = (await fetched("↓ OTLP")).resourceSpans.flatMap((resource) => resource.scopeSpans).flatMap((scope) => scope.spans);
  assert.equal(spans.length, traces.healthy.size);
  assert.equal((await fetched("↓ Jaeger")).data[0].traceID, traces.healthy.id);
});

walk("a trace that is not there", async (page) => {
  await page.goto(`${base}/`);
  await page.locator("#goto-id").fill("abc");
  await page.keyboard.press("Enter");
  await seen(page, "#view", "No such trace", "abc");
}, { refused: true });

for (const compute of [trees, layouts, texts, alignments, folds]) {
  walk(`modules: ${compute.name}`, async (page) => {
    await page.goto(`${base}/`);
    // A function given as a text is evaluated where the page's own address is the base of imports.
    assert.equal(await page.evaluate(`(${compute})()`), null);
  });
}

walk("a small screen", async (page) => {
  for (const [hash, drawn] of [["#/search", ".result"], ["#/services", ".metrics"], [`#/compare/${traces.healthy.id}...${traces.failing.id}`, ".diff"], ["#/files", ".drop"], [at(traces.failing), ".row"]]) {
    await page.goto(`${base}/${hash}`);
    await page.locator(drawn).first().waitFor();
    await fits(page);
  }
}, { picture: "small", viewport: { width: 400, height: 800 } });

for (const [name, hash] of [["search", `#/search?tags=test.run%3D${run}`], ["trace", at(traces.failing)], ["graph", at(traces.failing, "?tab=graph")], ["services", "#/services"], ["live", "#/live"]]) {
  walk(`dark: ${name}`, async (page) => {
    await page.goto(`${base}/${hash}`);
    await page.locator("#view > *:not(.loading)").first().waitFor();
    const background = await page.evaluate(() => getComputedStyle(document.body).backgroundColor.match(/\d+/g).map(Number));
    assert.ok(background.every((part) => part < 60), `the ground is dark: ${background}`);
    await page.waitForLoadState("networkidle").catch(() => {}); // The live view never rests.
  }, { picture: `dark-${name}`, scheme: "dark" });
}

walk("a span that arrives after the seal is shown", async (page) => {
  await open(page, at(late));
  await seen(page, ".verdict", "never arrived");
  await late.arrive("finish", 8900, { spanId: late.missing });
  await seen(page, ".figures", "63spans");
  await askUntil(page, ".verdict", "Complete: 63 spans");
  await late.arrive("audit", 9400);
  await askUntil(page, ".figures", "64spans");
}, { picture: "late-span" });

walk("an update keeps the focus, the position and the open sections", async (page) => {
  const trace = growing(run, otlp);
  await send(trace, otlp);
  await open(page, at(trace, `?span=${trace.steps[0].spanId}`));
  await page.locator(".detail summary", { hasText: "Resource" }).click();
  await page.locator(".scroller").evaluate((element) => { element.scrollTop = 600; });
  const place = async () => (await page.locator(".row", { hasText: "item 40" }).boundingBox()).y;
  const before = await place();
  await page.getByLabel("Find spans").pressSequentially("ear");
  await trace.arrive("early", -50, { error: "refused" });
  await askUntil(page, ".figures", "63spans");
  await page.keyboard.type("ly");
  assert.equal(await page.getByLabel("Find spans").inputValue(), "early");
  await seen(page, ".hits", "1 span");
  assert.ok(Math.abs((await place()) - before) < 2, "the rows that were in view have moved");
  await seen(page, ".detail details[open]:has-text('Resource')", "host.name");

  await page.getByRole("tab", { name: "Statistics" }).click();
  await page.getByRole("button", { name: "Longest" }).click();
  await trace.arrive("later", 9500);
  await askUntil(page, ".statistics", "later");
  await seen(page, "[aria-sort=descending] :focus", "Longest");

  await page.getByRole("tab", { name: "Causal graph" }).click();
  await page.getByRole("button", { name: "Closer" }).click();
  const view = () => page.locator(".graph-svg > g").getAttribute("transform");
  const zoomed = await view();
  await trace.arrive("last", 9600);
  await askUntil(page, ".graph", "last");
  assert.equal(await view(), zoomed);
});

walk("an unchanged trace is not sent again, and a hidden page asks nothing", async (page) => {
  await page.clock.install();
  await open(page, at(traces.healthy));
  const answered = page.waitForResponse(/quorate\/traces/);
  await page.locator("#goto-id").fill(traces.healthy.id);
  await page.keyboard.press("Enter");
  assert.equal((await answered).status(), 304);
  await page.evaluate(() => {
    Object.defineProperty(document, "hidden", { value: true });
    document.dispatchEvent(new Event("visibilitychange"));
    window.fetch = () => { window.asked = true; };
  });
  await page.clock.fastForward("10:00");
  assert.equal(await page.evaluate(() => window.asked), undefined);
});

walk("a collector that stops answering is reported until it is back", async (page) => {
  await open(page, at(traces.healthy));
  await page.route("**/api/**", (route) => route.abort());
  await askUntil(page, ".trace", "The collector does not answer");
  assert.equal(await page.locator(".row").count(), traces.healthy.size);
  await page.unrouteAll();
  await page.getByRole("button", { name: "Try now" }).click();
  await page.getByRole("alert").waitFor({ state: "detached" });
}, { refused: true });

walk("an id is accepted in the forms in which it is copied", async (page) => {
  const { id, root } = traces.healthy;
  for (const text of [`0x${id}`, `traceparent: 00-${id}-${root.spanId}-01`, id.slice(0, 8)]) {
    await page.goto(`${base}/#/files`);
    await page.locator("#goto-id").fill(text);
    await page.keyboard.press("Enter");
    await seen(page, ".trace-id", id);
  }
  assert.equal(new URL(page.url()).hash, at(traces.healthy));
  await page.goto(`${base}/#/trace/${late.id.slice(0, 8)}`);
  await seen(page, "#view", "Choose a trace");
  assert.equal(await page.locator(".result").count(), 2);
}, { refused: true });

walk("the labels of a zoomed time axis differ", async (page) => {
  await open(page, at(late));
  await page.locator(".scroller").evaluate((element) => {
    const { left, width } = document.querySelector(".ruler").getBoundingClientRect();
    for (let turn = 0; turn < 28; turn += 1) element.dispatchEvent(new WheelEvent("wheel", { ctrlKey: true, deltaY: -1, clientX: left + width * 0.72 }));
  });
  const labels = await page.locator(".ruler span").allTextContents();
  assert.ok(labels.length > 2 && new Set(labels).size === labels.length, labels.join());
}, { picture: "zoomed" });

const odd = awkward(run);

walk("backticks in a finding stay", async (page) => {
  await send(odd, otlp);
  await open(page, at(odd, "?tab=findings"));
  await seen(page, ".card:has(.finding)", "SELECT `id` FROM `orders`");
}, { picture: "backticks" });

walk("different items are not attempts", async (page) => {
  await open(page, at(odd));
  assert.equal(await page.locator(".row", { hasText: "process item" }).count(), 4);
});

walk("spans with error = true count as errors", async (page) => {
  await open(page, at(odd));
  await seen(page, ".figures", "6errors");
  assert.equal((await (await fetch(`${base}/api/quorate/traces/${odd.id}`)).json()).summary.errors, 6);
});

walk("the legend shows every service", async (page) => {
  await open(page, at(odd));
  const frame = await page.locator(".legend").boundingBox();
  const boxes = await page.locator(".legend .chip").evaluateAll((chips) => chips.map((chip) => chip.getBoundingClientRect().toJSON()));
  assert.equal(boxes.filter((box) => box.right <= frame.x + frame.width && box.bottom <= frame.y + frame.height).length, 11);
}, { picture: "legend", viewport: { width: 1280, height: 800 } });

walk("the link to an operation whose name ends in a space finds it", async (page) => {
  await open(page, at(odd));
  await askUntil(page, ".verdict", "Complete");
  await page.goto(`${base}/#/services`);
  await page.locator(".metrics tr", { hasText: `${run}-long` }).getByRole("link").click();
  await seen(page, ".results", "1 trace");
  await page.getByLabel("Order").selectOption("longest");
  await page.waitForFunction(() => location.hash.includes("operation=sync+&"));
}, { picture: "padded-name" });

// ---- how

// Waits for a text. The page asks at once when it becomes visible, which saves the wait for its timer.
async function askUntil(page, selector, text) {
  const asking = await page.evaluate(() => setInterval(() => document.dispatchEvent(new Event("visibilitychange")), 150));
  await seen(page, selector, text);
  await page.evaluate((timer) => clearInterval(timer), asking);
}

async function open(page, hash) {
  await page.goto(`${base}/${hash}`);
  await page.locator(".trace").waitFor();
}

async function search(page, conditions) {
  const answered = page.waitForResponse((response) => response.url().includes("/api/quorate/search"));
  await page.goto(`${base}/#/search?${new URLSearchParams({ tags: `test.run=${run}`, ...conditions })}`);
  await (await answered).finished();
  await page.locator(".results:not([aria-busy]) > *").first().waitFor();
}

async function fits(page) {
  const overflow = await page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth);
  assert.ok(overflow <= 0, `the page is ${overflow} pixels wider than the screen`);
}

const titles = (page) => page.locator(".result-name").allTextContents();

async function seen(page, selector, ...texts) {
  const element = page.locator(selector).first();
  await element.waitFor();
  for (const text of texts) {
    try {
      await element.filter({ hasText: text }).waitFor({ timeout: 10_000 });
    } catch {
      assert.fail(`"${text}" is not in ${selector}: ${(await element.textContent()).slice(0, 600)}`);
    }
  }
}

async function sealed() {
  const until = Date.now() + SEALED_WITHIN_MS;
  for (const trace of [old, late, ...Object.values(traces)]) {
    for (;;) {
      const response = await fetch(`${base}/api/quorate/traces/${trace.id}`);
      const json = response.ok ? await response.json() : {};
      if (json.phase === "sealed" && json.spans.length === trace.size) break;
      if (Date.now() > until) throw new Error(`trace ${trace.id} is not sealed: HTTP ${response.status}, ${json.phase}, ${json.spans?.length} of ${trace.size} spans`);
      await new Promise((resolve) => setTimeout(resolve, 250));
    }
  }
}

async function attempt(browser, { name, steps, options }) {
  const context = await browser.newContext({ viewport: options.viewport ?? { width: 1440, height: 900 }, colorScheme: options.scheme ?? "light" });
  const page = await context.newPage();
  page.setDefaultTimeout(15_000);
  const complaints = [];
  page.on("pageerror", (error) => complaints.push(String(error.stack ?? error)));
  page.on("console", (message) => {
    const refused = options.refused && message.text().startsWith("Failed to load resource"); // What the walk is about.
    if (message.type() === "error" && !refused) complaints.push(message.text());
  });
  try {
    await steps(page);
  } catch (error) {
    complaints.unshift(error.message);
  }
  if (options.picture || complaints.length > 0) {
    await page.waitForTimeout(300); // For the picture's sake: hover and fading settle.
    await page.screenshot({ path: join(pictures, `${options.picture ?? name.replaceAll(/\W+/g, "-")}.png`) });
  }
  await context.close();
  console.log(`${complaints.length === 0 ? "ok  " : "FAIL"} ${name}`);
  for (const complaint of complaints) console.log(`     ${complaint.replaceAll("\n", "\n     ")}`);
  return complaints.length === 0;
}

mkdirSync(pictures, { recursive: true });
for (const trace of [old, late, ...Object.values(traces)]) await send(trace, otlp);
await sealed();
const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
  args: ["--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});
let passed = 0;
for (const one of walks) passed += Number(await attempt(browser, one));
await browser.close();
console.log(`${passed} passed, ${walks.length - passed} failed`);
process.exit(passed === walks.length ? 0 : 1);

// Walks the pages of three running explorers in headless Chromium: Raft, the known-bad designs, and Raft with --stateright.
// Asserts on what they say, and takes pictures.
//
//     npm install
//     node explorer.mjs http://127.0.0.1:3000 http://127.0.0.1:3001 http://127.0.0.1:3002 explorer.png
//
// Exit code 1 if anything is not as it should be, console errors included. CHROMIUM names another browser.

import assert from "node:assert/strict";

import { chromium } from "playwright-core";

const [address, designs, stateright, picture] = process.argv.slice(2);
if (!address || !designs || !stateright || !picture) {
  console.error("usage: node explorer.mjs RAFT_URL KNOWN_BAD_DESIGNS_URL STATERIGHT_URL PICTURE");
  process.exit(2);
}
const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
  args: ["--headless", "--no-sandbox", "--disable-gpu", "--no-first-run", "--disable-background-networking"],
});
const page = await browser.newPage({ viewport: { width: 1440, height: 790 } });
const complaints = [];
page.on("pageerror", (error) => complaints.push(error.message));
const isIcon = (message) => message.location().url.endsWith("/favicon.ico"); // stateright's page has none
page.on("console", (message) => message.type() === "error" && !isIcon(message) && complaints.push(message.text()));
const title = (steps) => page.waitForFunction((steps) => document.title.endsWith(`step ${steps}`), steps);
const choose = (text) => page.locator("#choices").getByRole("button", { name: text }).first().click();
const node = (name) => page.locator("#nodes tbody tr").filter({ has: page.locator("th", { hasText: name }) });
const quiet = async (steps) => {
  await page.getByRole("button", { name: "Run until quiet" }).click();
  await title(steps);
};
const screenshot = (name) => page.screenshot({ path: picture.replace(/(\.\w+)?$/, `-${name}$1`) });

/** Whether the element is what the browser shows at both of its ends. */
const isInSight = (locator) => locator.evaluate((own) => {
  const { left, right, top, bottom } = own.getBoundingClientRect();
  return [left + 2, right - 2].every((x) => own.contains(document.elementFromPoint(x, (top + bottom) / 2)));
});
const openFile = (text) => page.locator("#open").setInputFiles({ name: "file.txt", mimeType: "text/plain", buffer: Buffer.from(text) });
const isDisabled = (id) => page.locator(id).isDisabled();

// The page is served below a prefix and with a query, as by an editor's proxy.
await page.route(`${address}/**`, (route) => {
  const url = route.request().url();
  return url.includes("/proxy/3000/") ? route.continue({ url: url.replace("/proxy/3000/", "/") }) : route.abort();
});
await page.goto(`${address}/proxy/3000/?x=1`);
await title(0);
await page.unroute(`${address}/**`);

// An election and a write are in sight together.
await page.goto(address);
await title(0);
await choose("n1 timer fires: Election");
await quiet(14);
await choose("client 0 asks n1: append 1");
await quiet(23);
await page.locator("#clients", { hasText: "append 1 → 1" }).waitFor();
for (const part of ["#nodes", "#diagram g[data-step='1']", "#diagram g[data-step='23']"]) {
  const [box, lanes] = [await page.locator(part).boundingBox(), await page.locator("#lanes svg").boundingBox()];
  const top = part === "#nodes" ? 0 : lanes.y + lanes.height;
  assert.ok(box.y >= top && box.y + box.height <= 790, `${part} is in sight`);
}
assert.deepEqual(await page.evaluate(() => [scrollY, document.getElementById("diagram").scrollTop]), [0, 0]);
await screenshot("commit");

// The playground offers no search, and lists the main invariants first.
assert.equal(await page.locator("#checks button:visible").count(), 0);
assert.match(await page.locator("#properties li").first().textContent(), /^always: election safety/);

// On half a screen, all next steps and all nodes are in sight, and the list has the words of the diagram.
await page.setViewportSize({ width: 720, height: 790 });
await page.locator("#diagram .number").first().waitFor();
const lastChoice = await page.locator("#choices > .choice").last().boundingBox();
assert.ok(lastChoice.y + lastChoice.height <= 790, "the next steps are in sight");
assert.ok(await page.locator("#diagram").evaluate((box) => box.scrollWidth <= box.clientWidth), "all nodes are in sight");
await page.locator("#steps").getByText("[t1:append 1]").first().waitFor();
await screenshot("half");
await page.setViewportSize({ width: 1440, height: 790 });

// An earlier step is selected, and the run stays whole.
await page.locator("#diagram g[data-step='16'] text").first().click();
await title(16);
await page.locator("#details", { hasText: "persists: " }).getByText("n1 timer fires: Replicate").waitFor();
assert.equal(await page.locator("#diagram g[data-step]").count(), 23);
await page.getByLabel("All fields").check();
await page.locator("#nodes tr", { hasText: "unsynced records" }).locator("mark", { hasText: "append 1" }).waitFor();
await page.getByLabel("All fields").uncheck();
await page.locator("#diagram g[data-step='23'] text").first().click();
await title(23);

// The leader crashes, and the next one commits a write. The first timeout only makes n2 give up its leader.
await node("n1").getByRole("button", { name: "crash" }).click();
await title(24);
await choose("n2 timer fires: Election");
await title(25);
await choose("n2 timer fires: Election");
await quiet(34);
await choose("client 0 asks n2: append 2");
await quiet(40);
await page.locator("#clients", { hasText: "append 2 → 12" }).waitFor();
const cells = async (name) => (await node(name).locator("td").allTextContents()).slice(0, 9);
assert.deepEqual(await cells("n2"), ["leader", "t2", "n2", "n2", "i4", "t1:noop", "t1:append 1", "t2:noop", "t2:append 2"]);
assert.deepEqual((await cells("n1")).slice(5), ["t1:noop", "t1:append 1", "", ""]);
await screenshot("second-leader");

await page.locator("#title").selectOption("a command and two leaders");
await title(0);
assert.ok(await isDisabled("#one-back"));
await page.locator("#about", { hasText: "client 0 appends" }).waitFor();
await node("n3").waitFor();
await page.locator("#properties").getByText("always: a leader only appends to its log").waitFor();

const groups = await page.locator("#title optgroup").evaluateAll((all) => all.map((group) => group.label));
assert.deepEqual([groups.length, groups.at(-1)], [6, "Liveness"]);

// With skipped syncs, one click takes a step and its sync, and the way back passes over both.
await page.getByLabel("Skip syncs").check();
await choose("n1 timer fires: Election");
await title(2);
await node("n1").locator("mark", { hasText: "candidate" }).waitFor();
await page.locator("#one-back").click();
await title(0);
await page.locator("#one-on").click();
await title(2);
await page.getByLabel("Skip syncs").uncheck();

// One more click completes the election.
await page.getByRole("button", { name: "Run until quiet" }).click();
await page.locator("#notice", { hasText: /^Quiet after \d+ steps/ }).waitFor();
await node("n1").getByText("leader").waitFor();
assert.equal(await page.locator("#choices button:enabled", { hasText: /→|synced/ }).count(), 0);
await screenshot("quiet");
await page.locator("#restart").click();
await title(0);

// An election by hand, in which a message is lost and a node crashes.
await choose("n1 timer fires: Election");
await title(1);
assert.ok(await page.locator("#nodes mark").count() > 0, "what has changed is marked");
await choose("n1 disk has synced");
await title(2);
await page.locator(".choice", { hasText: "n1 → n3" }).getByRole("button", { name: "lose" }).click();
await title(3);
await choose("n1 → n2: RequestVote");
await title(4);
await choose("n2 disk has synced");
await title(5);
await choose("n2 → n1: Voted");
await title(6);
await node("n1").getByText("leader").waitFor();
await node("n1").getByRole("button", { name: "crash" }).click();
await title(7);
await node("n1").getByText("down").waitFor();
await node("n1").locator("mark", { hasText: "follower" }).waitFor();
await page.locator("#limited", { hasText: "passed the bound “crashes: 0”" }).waitFor();

// While the program does not answer, the address names the state that is shown; then the same button works.
const known = page.url();
await page.route("**/state", (route) => route.abort());
await choose("n1 recovers");
await page.getByText("does not answer").waitFor();
assert.equal(page.url(), known);
await page.unroute("**/state");
await choose("n1 recovers");
await title(8);
assert.equal(await page.locator("#wrong").textContent(), "");
await page.goBack();
await title(7);

// The way back and forth, and a link.
const link = page.url();
await page.goBack();
await title(6);
await page.goto(link);
await title(7);
await page.locator("#one-back").click();
await title(6);
await page.locator("#one-on").click();
await title(7);

// Quick keys all count, and the focus stays where choices are.
await Promise.all([..."12345"].map(() => page.keyboard.press("ArrowLeft")));
await title(2);
await page.locator("#choices button").first().focus();
await page.keyboard.press("Enter");
await title(3);
assert.ok(await page.evaluate(() => Boolean(document.activeElement.closest("#choices"))), "a step keeps the focus");
await page.keyboard.press("Home");
await title(0);
await page.goto(`${address}/#another/0`);
await page.getByText("no configuration “another” here").waitFor();
assert.ok(page.url().endsWith("#another/0"), "a link that fails is kept");
await title(0);

// A counterexample's file.
const steps = "configuration: two nodes\nviolates: nothing\nn2 timer fires: Election\nn2 crashes\n";
await openFile(steps);
await title(2);
await page.locator("#wrong", { hasText: "do not reach a violation of “nothing”" }).waitFor();
await openFile("something else");
await page.locator("#wrong", { hasText: "not a counterexample" }).waitFor();
assert.match(await page.title(), /two nodes, step 2$/, "a wrong file leaves the run as it is");
await page.locator("#one-back").click();
await title(1);
await page.locator("#title").selectOption("a command and two leaders");
await title(0);
assert.ok(await isDisabled("#one-on"), "another configuration has no steps yet");

// An example is one click away.
const example = page.locator("#properties li", { hasText: "two nodes lead in different terms at once" });
await example.getByRole("button", { name: "example" }).click();
await example.getByText("true here").waitFor({ timeout: 120_000 });
const whole = await page.title();

// The search goes on, until it is stopped.
const search = page.locator("#search");
if (await search.textContent() === "Stop the search") await search.click();
await search.getByText("Search all states").waitFor();
for (const [width, height] of [[1440, 900], [900, 900], [420, 900]]) {
  await page.setViewportSize({ width, height });
  await page.evaluate(() => scrollTo(0, 0));
  assert.ok(await page.locator("#bounds", { hasText: "nodes: 3" }).isHidden(), "the list of all bounds is folded");
  const lanes = page.locator("#diagram svg .lane");
  const [first, last] = [await lanes.first().boundingBox(), await lanes.last().boundingBox()];
  assert.ok(first.x > 0 && last.x < width, `all nodes are in sight in the diagram at ${width} pixels`);
  if (width <= 850) {
    assert.ok(last.x - first.x > width / 2, "the diagram has the width of the page");
    await page.locator("#diagram").scrollIntoViewIfNeeded();
    await screenshot(width);
    continue;
  }
  const diagram = await page.locator("#diagram").boundingBox();
  assert.ok(diagram.height >= height / 3 && diagram.y + diagram.height <= height, `the diagram is in sight at ${width} pixels`);
  await screenshot(width);
}
await page.setViewportSize({ width: 1440, height: 900 });
await page.locator("#diagram g[data-step='2']").first().locator("text").first().click();
await title(2);
while (await page.title() !== whole) await page.keyboard.press("ArrowRight");

// Another configuration, with all of its states searched.
await page.locator("#title").selectOption("two nodes");
await title(0);
await page.locator("#search").click();
await page.getByText("states, all within the bounds").waitFor({ timeout: 120_000 });
assert.ok(await page.getByText(/holds in all [\d,]+ states within the bounds/).count() > 5, "a search that ends has verdicts");
await screenshot("verdicts");

// The verdicts are discarded when the program has restarted, because it may have another model.
await page.route("**/state", async (route) => {
  const response = await route.fetch();
  await route.fulfill({ json: { ...await response.json(), started: "later" } });
});
await choose("n1 timer fires: Election");
await title(1);
assert.equal(await page.getByText(/holds in all/).count(), 0);
await page.unroute("**/state");

// A configuration for liveness has verdicts on whole runs, and its counterexamples can be walked. The search needs no timer,
// which a browser would delay in a hidden tab.
await page.evaluate(() => { window.setTimeout = () => 0; });
await page.locator("#title").selectOption("votes are lost without limit");
await page.locator("#properties").getByText("liveness: a leader is elected").waitFor();
await page.locator("#search").click();
await page.locator("#properties").getByText("can repeat for ever").first().waitFor({ timeout: 120_000 });
await page.locator("#properties").getByRole("button", { name: "counterexample" }).first().click();
await page.waitForFunction(() => !document.title.endsWith("step 0"));
assert.equal(await page.locator("#wrong").textContent(), "");
await page.locator("#closing", { hasText: "repeat for ever. Back to" }).waitFor();
assert.equal(await page.locator("#diagram rect.cycle").count(), 1);
await screenshot("liveness");

// A reloaded link keeps its verdict, and the reasons of fairness leave room for the next steps and the properties.
await page.reload();
await page.locator("#properties").getByText("violated by this run").first().waitFor();
await page.setViewportSize({ width: 1100, height: 700 });
await page.getByText("Why this run is fair").click();
for (const part of ["#choices button", "#properties li"]) assert.ok(await isInSight(page.locator(part).first()), `${part} is in sight`);
await screenshot("fair");
await page.setViewportSize({ width: 1280, height: 800 });

// The mistake of a known-bad design is one click away.
await page.goto(designs);
await title(0);
await page.locator("#about", { hasText: "The mistake: " }).waitFor();
await page.getByRole("button", { name: "Show the mistake" }).click();
await page.locator("#properties").getByText("violated here").waitFor({ timeout: 120_000 });
await screenshot("mistake");

// The table shows the cell that the last step has changed.
const showMistake = async (design) => {
  await page.locator("#title").selectOption(design);
  await title(0);
  await page.getByRole("button", { name: "Show the mistake" }).click();
  await page.locator("#properties").getByText("violated here").waitFor({ timeout: 120_000 });
};
await showMistake("Paxos that accepts without promising");
assert.ok(await isInSight(page.locator("#nodes mark").last()), "the changed cell is in sight");
await screenshot("changed");

// The search for a mistake ends with it, although this design has no last state. The invariant stays red in other states.
await showMistake("a region that stamps a received trace as its own write");
await page.locator("#searched", { hasText: "until it was stopped" }).waitFor();
await page.locator("#restart").click();
await page.locator("#properties .bad", { hasText: "violated in another state" }).waitFor();

// stateright's page opens in the initial state, with its steps in sight, and has no verdicts before its search.
await page.goto(stateright);
await page.locator("h1", { hasText: "raft: two candidates, a command and a crash" }).waitFor();
const election = page.getByRole("link", { name: "n1 timer fires: Election" });
assert.ok((await election.boundingBox()).y < 300, "the steps are at the top");
// The names of some properties of steps begin with that of an invariant, which is listed before them.
const verdict = (property) => page.locator("nav li", { hasText: property }).locator("b").first();
assert.match(await verdict("election safety").textContent(), /Not checked yet/);
assert.equal(await page.getByText(/Current state\?|Per-state\?/).count(), 0);
await page.getByRole("button", { name: "Run to completion" }).click();
await verdict("election safety").getByText("Safety holds").waitFor({ timeout: 300_000 });
await page.getByRole("link", { name: "every client has all its answers" }).click();
await page.locator(".path-list").getByText("append 1").first().waitFor();
await screenshot("stateright");
await browser.close();
const refused = /ERR_FAILED/; // what was aborted above
assert.deepEqual(complaints.filter((text) => !refused.test(text)), []);
console.log("the explorer's page works");

// The page's frame: which view is shown is in the address (`#/view/argument?parameters`), so that every
// view can be linked to and the browser's back button works.

import { clusterView, revealClusterLink } from "./cluster.js";
import { compareView } from "./compare.js";
import { empty, resetColours, toast } from "./dom.js";
import { filesView, openFiles } from "./files.js";
import { traceId } from "./format.js";
import { incidentView } from "./incident.js";
import { liveView } from "./live.js";
import { searchView } from "./search.js";
import { servicesView } from "./services.js";
import { traceView } from "./trace.js";

const VIEWS = { search: searchView, trace: traceView, compare: compareView, files: filesView, services: servicesView, incident: incidentView, live: liveView, cluster: clusterView };
const TITLES = { search: "Search", trace: "Trace", compare: "Compare", files: "Files", services: "Services", incident: "Incident", live: "Live", cluster: "Cluster" };

/** The address's parts: view, argument and parameters. */
function place() {
  const [path, query = ""] = location.hash.replace(/^#\/?/, "").split(/\?(.*)/s);
  const [view = "", argument = ""] = path.split("/");
  let decoded = argument;
  try {
    decoded = decodeURIComponent(argument);
  } catch {
    // A broken escape is looked up as it stands, and not found.
  }
  return { view: view || "search", argument: decoded, params: new URLSearchParams(query) };
}

let shown = { key: "", close() {}, update() {} };

function show() {
  const { view, argument, params } = place();
  const key = `${view}/${argument}`;
  if (key === shown.key) {
    shown.update(params);
    return;
  }
  shown.close();
  const root = document.getElementById("view");
  root.replaceChildren();
  resetColours();
  root.className = `view-${view in VIEWS ? view : "none"}`;
  document.title = `${TITLES[view] ?? "?"} · Quorate`;
  for (const link of document.querySelectorAll("nav a")) {
    if (link.dataset.view === view) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  if (!Object.hasOwn(VIEWS, view)) {
    root.append(empty("There is no such view", "Choose a view in the bar above."));
    shown = { key, close() {}, update() {} };
    return;
  }
  shown = { key, ...VIEWS[view](root, params, argument) };
}

function openById(event) {
  event.preventDefault();
  const input = document.getElementById("goto-id");
  const id = traceId(input.value);
  if (!id) {
    toast("Enter a trace id of up to 32 hexadecimal digits, or a traceparent");
    return;
  }
  input.value = "";
  if (location.hash === `#/trace/${id}`) show();
  else location.hash = `#/trace/${id}`;
}

function shortcuts(event) {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest("input, select, textarea")) return;
  if (event.key !== "/") return;
  const field = document.querySelector("[data-find]") ?? document.getElementById("goto-id");
  field.focus();
  event.preventDefault();
}

document.getElementById("goto").addEventListener("submit", openById);
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault(); // The address is the router's.
  document.getElementById("view").focus();
});
addEventListener("keydown", shortcuts);
addEventListener("hashchange", show);
addEventListener("dragover", (event) => event.dataTransfer.types.includes("Files") && event.preventDefault());
addEventListener("drop", (event) => {
  if (event.dataTransfer.files.length === 0) return;
  event.preventDefault();
  openFiles(event.dataTransfer.files);
});
show();
revealClusterLink();

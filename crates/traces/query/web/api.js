// What the page asks the collector. Paths are relative, so that it works below a reverse proxy's prefix.

import { short } from "./format.js";

const OWN = "api/quorate";

/** A request that failed, in words for a person. */
export class ApiError extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
    this.title = status === 404 ? "Not found" : status === 0 ? "The collector does not answer" : `The collector answered ${status}`;
  }
}

/** The JSON at `path`; `params` are an object or pairs. */
export const get = (path, params, signal) => request(path, params, { signal });

async function request(path, params, options) {
  const query = params ? `?${new URLSearchParams(params)}` : "";
  let response, text;
  try {
    response = await fetch(path + query, { ...options, headers: { accept: "application/json", ...options.headers } });
    text = await response.text();
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new ApiError(0, "Is it running?");
  }
  if (response.status === 304) return null;
  let body;
  try {
    body = JSON.parse(text);
  } catch {
    // Tempo's API and the access rules explain errors in plain text.
  }
  if (!response.ok) {
    const said = body?.error?.message ?? body?.error ?? body?.message ?? body?.errors?.[0]?.msg ?? (/^[^<]/.test(text) ? text.slice(0, 500) : undefined);
    throw new ApiError(response.status, typeof said === "string" ? said : `It gave no reason (HTTP ${response.status}).`);
  }
  if (body === undefined) throw new ApiError(response.status, "Its answer is not JSON.");
  const warning = response.headers.get("quorate-warning");
  if (warning && !body.message) body.warnings ??= [warning];
  if (response.headers.has("etag")) body.version = response.headers.get("etag");
  return body;
}

/** Summaries of the traces that match; `params` are pairs, since `tag` may repeat. */
export const search = (params, signal) => get(`${OWN}/search`, params, signal);

/** The series of a TraceQL metrics query. */
export const series = (params, signal) => get("tempo/api/metrics/query_range", { ...params, allowPartial: true }, signal);

const FILE_BYTES_MAX = 32 << 20;
let opened = [];

const upload = (file, params, signal) => request(`${OWN}/files`, params, { method: "POST", body: file, signal });

/** The open files, the latest first: `{file, found}`, where `found` is like the answer to a search. */
export const files = () => opened;

/** Has a file analysed, and keeps it open. */
export async function openFile(file, signal) {
  if (file.size > FILE_BYTES_MAX) throw new ApiError(413, `It has more than ${FILE_BYTES_MAX >> 20} MiB. Use "quorate trace import" for large files.`);
  const entry = { file, found: await upload(file, undefined, signal) };
  opened = [entry, ...opened];
  return entry;
}

export function closeFile(entry) {
  opened = opened.filter((other) => other !== entry);
}

const CANDIDATES_MAX = 20;

/** Whether digits may be the beginning of an id, as lists show it. A whole id has 16 or 32. */
export const isPrefix = (digits) => /^[0-9a-f]{8,15}$/.test(digits);

/**
 * Everything about the trace whose id is `digits` or begins with them; null if its `version` is still the given one.
 * If it is not certain which trace is meant, the error has `candidates`, the answer to a search.
 */
export async function trace(digits, signal, version) {
  try {
    return await traceById(digits.padStart(32, "0"), signal, version);
  } catch (error) {
    if (error.status !== 404 || !isPrefix(digits)) throw error;
    const inFiles = opened.flatMap(({ found }) => found.traces).find((one) => short(one.traceId) === digits);
    if (inFiles) return traceById(inFiles.traceId, signal);
    const found = await search({ q: `{ trace:id =~ "(0{8})*${digits}.*" }`, limit: CANDIDATES_MAX }, signal);
    if (found.complete && found.traces.length === 0) throw error;
    if (found.complete && found.traces.length === 1) return traceById(found.traces[0].traceId, signal);
    throw Object.assign(new Error(`More than one id may begin with ${digits}.`), { candidates: found });
  }
}

// An open file that has the trace takes precedence over the store.
async function traceById(id, signal, version) {
  const entry = opened.find(({ found }) => found.traces.some((one) => one.traceId === id));
  if (!entry) return request(`${OWN}/traces/${encodeURIComponent(id)}`, undefined, { signal, headers: version && { "if-none-match": version } });
  const json = await upload(entry.file, { trace: id }, signal);
  const summary = entry.found.traces.find((one) => one.traceId === id);
  return { ...json, summary, fileName: entry.file.name, warnings: [...(json.warnings ?? []), ...entry.found.warnings] };
}

/** What the collector is doing now. */
export const live = (signal) => get(`${OWN}/live`, undefined, signal);

/** Calls, errors and latencies by service, operation and kind. */
export const operationMetrics = (signal) => get(`${OWN}/operations`, undefined, signal);

/** Who calls whom. */
export const serviceGraph = (signal) => get(`${OWN}/service-graph`, undefined, signal);

/** A list of Jaeger's API as `{names, warnings, complete}`, with each name once. */
function listed(names, { errors }) {
  const warnings = (errors ?? []).map((error) => error.msg);
  return { names: [...new Set(names)], warnings, complete: warnings.length === 0 };
}

/** The names of the services seen. */
export async function services(signal) {
  const answer = await get("api/services", undefined, signal);
  return listed(answer.data ?? [], answer);
}

/** The names of a service's operations. */
export async function operations(service, signal) {
  const answer = await get("api/operations", { service }, signal);
  return listed((answer.data ?? []).map((operation) => operation.name).sort(), answer);
}

/** Addresses of a trace in other forms. */
export const links = (id) => ({
  otlp: `${OWN}/traces/${encodeURIComponent(id)}/otlp`,
  jaeger: `api/traces/${encodeURIComponent(id)}`,
});

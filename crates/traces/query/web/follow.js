// Following a trace. Spans can arrive at any time, also after the seal, so the page asks for as long as it is visible.
// The collector neither analyses nor sends a trace that has not changed.

import * as api from "./api.js";

const PAUSE_MIN_MS = 2000;
const PAUSE_MAX_MS = 15_000;
const TIMEOUT_MS = 30_000;
// The collector still reads an unchanged trace. For a large one, the pause is at least this many times as long as that took.
const PAUSE_PER_WORK = 20;

/** Calls `changed(json)` with each new state of the trace, and `reported(error)` after each request, with null for a success. */
export class Follower {
  constructor(id, changed, reported) {
    Object.assign(this, { id, changed, reported, changedAt: Date.now() });
    this.aborter = new AbortController();
    document.addEventListener("visibilitychange", () => (document.hidden ? clearTimeout(this.timer) : this.ask()), { signal: this.aborter.signal });
  }

  close() {
    this.aborter.abort();
    clearTimeout(this.timer);
  }

  /** Asks now, unless a request is under way. */
  async ask() {
    if (this.isAsking || this.isFile) return;
    clearTimeout(this.timer);
    this.isAsking = true;
    const began = Date.now();
    const { signal } = this.aborter;
    // The first answer may need a search or an upload, and nothing that is out of date is shown meanwhile.
    const limited = this.isShown ? AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]) : signal;
    const [json, error] = await api.trace(this.id, limited, this.version).then((answer) => [answer, null], (failed) => [null, failed]);
    this.isAsking = false;
    if (signal.aborted) return;
    if (json) {
      Object.assign(this, { id: json.summary.traceId, version: json.version, isShown: true, isFile: Boolean(json.fileName), changedAt: Date.now() });
      this.isOpen = json.phase !== "sealed";
    }
    // A search for the beginning of an id is too expensive to repeat.
    if (!document.hidden && !api.isPrefix(this.id)) this.timer = setTimeout(() => this.ask(), this.pause(json || error ? 0 : Date.now() - began));
    if (json) this.changed(json);
    this.reported(error);
  }

  // The longer a sealed trace has not changed, the less likely it is to.
  pause(workMs) {
    const idleMs = this.isOpen ? 0 : Date.now() - this.changedAt;
    return Math.max(PAUSE_MIN_MS, Math.min(idleMs / 10, PAUSE_MAX_MS), Math.min(workMs * PAUSE_PER_WORK, 4 * PAUSE_MAX_MS));
  }
}

// Live updates for the console. The pages are complete without this script, except for searches and
// live tails. All HTML that it inserts comes from the broker's templates, which escape users' text.
"use strict";

const REFRESH_MS = 5000;
const TAIL_ROWS_MAX = 200;

/**
 * The broker's report on a search or a tail.
 * @typedef {{html: string, scanned: number, total: number, matches: number, skipped: number,
 *   done: boolean, error: string | null, cursor: string}} ScanLine
 */

/** @type {(number: number) => string} */
const count = (number) => number.toLocaleString("en");

/**
 * Replaces the parts of the page that are marked `data-live` with their current version.
 * @returns {Promise<void>}
 */
async function refresh() {
  const url = new URL(location.href);
  // A topic's figures are also on this page, which reads no records.
  if (document.querySelector("#topic") && !document.querySelector("#partitions, #consumers")) {
    url.pathname = `${url.pathname.split("/", 3).join("/")}/config`;
    url.search = "";
  }
  const response = await fetch(url, { signal: AbortSignal.timeout(3 * REFRESH_MS) });
  if (response.redirected) throw new Error("your login has ended");
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  if (!response.ok) throw new Error(page.querySelector("[role=alert]")?.textContent ?? response.statusText);
  for (const part of document.querySelectorAll("[data-live]")) {
    const fresh = page.getElementById(part.id);
    if (fresh && fresh.innerHTML !== part.innerHTML && !isInUse(part)) {
      const scrolled = [...part.querySelectorAll(".table")].map((table) => table.scrollLeft);
      part.replaceChildren(...fresh.childNodes);
      part.querySelectorAll(".table").forEach((table, index) => (table.scrollLeft = scrolled[index] ?? 0));
    }
  }
}

/**
 * Whether an update would take away the user's keyboard focus or selection.
 * @param {Element} part
 * @returns {boolean}
 */
function isInUse(part) {
  const selection = getSelection();
  const isSelected = selection !== null && !selection.isCollapsed && selection.containsNode(part, true);
  return isSelected || part.querySelector(":focus-visible") !== null;
}

/** @param {HTMLElement} stale The banner that says why the page is out of date. */
async function keepFresh(stale) {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
    if (document.hidden) continue;
    try {
      await refresh();
      stale.hidden = true;
    } catch (error) {
      stale.textContent = `This page is out of date: ${reason(error)}.`;
      stale.hidden = false;
    }
  }
}

/** @type {(error: unknown) => string} */
const reason = (error) => (error instanceof Error && error.name === "Error" ? error.message : "the broker does not respond");

/**
 * Yields the lines of a scan until it ends or `signal` aborts it.
 * @param {string} url
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<ScanLine>}
 */
async function* scanLines(url, signal) {
  const response = await fetch(url, { signal });
  if (response.redirected) throw new Error("your login has ended");
  if (!response.ok || !response.body) {
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    throw new Error(page.querySelector("[role=alert]")?.textContent ?? response.statusText);
  }
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop() ?? "";
    yield* lines.map((line) => JSON.parse(line));
  }
  throw new Error("the broker has stopped");
}

/** A search or a live tail, with its status line and its button. */
class Scan {
  /**
   * @param {HTMLElement} bar
   * @param {HTMLElement} rows
   */
  constructor(bar, rows) {
    this.rows = rows;
    this.url = bar.dataset.url ?? "";
    this.isTail = bar.dataset.mode === "tail";
    this.progress = bar.querySelector("progress");
    this.status = /** @type {HTMLElement} */ (bar.querySelector("[role=status]"));
    this.button = /** @type {HTMLElement} */ (bar.querySelector("button"));
    /** Where a search that has found too many records continues. */
    this.cursor = "";
    /** @type {AbortController | null} */
    this.running = null;
    this.button.addEventListener("click", () => (this.running ? this.running.abort() : this.run()));
    addEventListener("pagehide", () => this.running?.abort());
  }

  /** @returns {Promise<void>} */
  async run() {
    const { signal } = (this.running = new AbortController());
    this.button.textContent = this.isTail ? "Stop" : "Cancel";
    this.status.ariaLive = "off";
    this.rows.replaceChildren();
    const url = `${this.url}&cursor=${this.cursor}`;
    this.cursor = "";
    let [summary, ending] = ["", ""];
    try {
      for await (const line of scanLines(url, signal)) {
        summary = this.show(line);
        this.status.textContent = `${this.isTail ? "Live" : "Searching"}. ${summary}${line.error ? ` Retrying: ${line.error}` : ""}`;
        if (!line.done) continue;
        if (line.error) throw new Error(line.error);
        this.cursor = line.cursor;
        ending = line.cursor ? "Paused." : "Done.";
        break;
      }
    } catch (error) {
      const byUser = this.isTail ? "Stopped." : "Cancelled.";
      ending = signal.aborted ? byUser : `Stopped: ${reason(error)}.`;
    }
    this.running = null;
    this.status.ariaLive = "polite";
    this.status.textContent = `${ending} ${summary}`;
    this.button.textContent = this.cursor ? "Next matches" : "Restart";
  }

  /**
   * Adds a line's rows to the table.
   * @param {ScanLine} line
   * @returns {string} The progress so far.
   */
  show(line) {
    this.rows.insertAdjacentHTML(this.isTail ? "afterbegin" : "beforeend", line.html.trim());
    if (this.progress) this.progress.value = line.total ? line.scanned / line.total : 1;
    if (!this.isTail) return `${count(line.matches)} found in ${count(line.scanned)} of ${count(line.total)} records.`;
    while (this.rows.children.length > TAIL_ROWS_MAX) this.rows.lastElementChild?.remove();
    const skipped = line.skipped ? ` ${count(line.skipped)} were left out, because they arrived too fast to show.` : "";
    return line.matches ? `New records appear at the top.${skipped}` : "No new records yet.";
  }
}

/** @param {HTMLElement} button The button beside a command. */
async function copyCommand(button) {
  const command = /** @type {Element} */ (button.previousElementSibling);
  try {
    await navigator.clipboard.writeText(command.textContent ?? "");
    button.textContent = "Copied";
  } catch {
    // Browsers allow copying only over TLS and on localhost.
    getSelection()?.selectAllChildren(command);
  }
}

function main() {
  const [stale, bar, rows] = ["stale", "scan", "rows"].map((id) => document.getElementById(id));
  if (stale && document.querySelector("[data-live]")) keepFresh(stale);
  if (bar && rows) new Scan(bar, rows).run();
  document.addEventListener("click", ({ target }) => {
    if (target instanceof HTMLElement && target.matches("[data-copy]")) copyCommand(target);
  });
}

main();

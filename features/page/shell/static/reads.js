// What a view reads on request: definitions, files, measured use. See features/page/reads.py.

import { ask } from "./stream.js";

const AGAIN_MS = 3000;
const SOON_MS = 500; // the server has asked the history for the rest of an answer
const MAX_AT_ONCE = 3; // a browser opens only six connections to a server
const PAUSE_PER_READ = 4; // a read that took long is repeated less often
const MAX_AGAIN_MS = 30000;
const MAX_PAGES = 25;
const MAX_MEASURED_HOSTS = 8;
const MAX_DOWNLOAD_TRIES = 10;
const MAX_DOWNLOAD_BYTES = 512 * 2 ** 20;

let known = new Map();
let open = 0;
/** Drop all answers; the page has gone to another view. */
export const forget = () => (known = new Map());

function entryOf(ui, params, isFinal, againMs = 0) {
  const key = JSON.stringify(params);
  if (!known.has(key)) known.set(key, { due: 0 });
  const entry = known.get(key);
  if (performance.now() < entry.due || open >= MAX_AT_ONCE) return entry;
  [entry.due, open] = [Infinity, open + 1];
  const askedAt = performance.now();
  ask("read", params)
    .catch((error) => ({ error: error.message }))
    .then((value) => {
      const pauseMs = value.error ? 0 : Math.max(againMs, Math.min(MAX_AGAIN_MS, PAUSE_PER_READ * (performance.now() - askedAt)));
      let due = !value.error && isFinal(value) ? Infinity : performance.now() + Math.max(AGAIN_MS, pauseMs);
      if (value.is_preliminary) due = performance.now() + Math.max(SOON_MS, pauseMs);
      Object.assign(entry, { before: entry.value, value, due, good: value.error ? entry.good : value });
      open -= 1;
      ui.redraw();
    });
  return entry;
}

/** The latest answer, which may be `{ error }`; undefined before the first. Painting repeats the read until `isFinal`. */
export const read = (ui, params, isFinal = () => false) => entryOf(ui, params, isFinal).value;
export const rowsOf = (answer) => (Array.isArray(answer) ? answer : (answer?.rows ?? []));

/** The last good `value`, and the `error` of the latest read. Reads again after `againMs` at the earliest. */
export function readSlowly(ui, params, againMs) {
  const entry = entryOf(ui, params, () => false, againMs);
  return { value: entry.good, error: entry.value?.error };
}

/** The `rows` of as many pages as the address asks for. Several pages are read only once, so that they fit together. */
export function readPages(ui, params) {
  const count = Math.min(MAX_PAGES, Number(ui.params.pages) || 1);
  const rows = [];
  let after = "";
  let gap = "";
  for (let page = 0; page < count; page++) {
    const { good, value } = entryOf(ui, { ...params, after }, () => count > 1);
    if (!good) return { rows, error: value?.error, isPending: !value };
    rows.push(...good.rows);
    after = good.next;
    gap ||= good.gap;
    if (!after) return { rows, error: value.error, gap };
  }
  return { rows, gap, hasMore: true, showMore: count < MAX_PAGES && (() => ui.set({ pages: count + 1 }, true)) };
}

/** The containers on the first of these hosts: id -> { job, cpus, bytes, gpuPercent, gpuBytes }. `cpus` is null until two readings differ. */
export function measured(ui, agentIds) {
  const found = new Map();
  for (const host of [...new Set(agentIds)].sort().slice(0, MAX_MEASURED_HOSTS)) {
    const { value, before } = entryOf(ui, { what: "usage", host }, () => false);
    const earlier = new Map(rowsOf(before).map((row) => [row.container_id, row]));
    for (const row of rowsOf(value)) {
      const then = earlier.get(row.container_id);
      const us = then ? row.timestamp_us - then.timestamp_us : 0;
      const cpus = us > 0 ? Math.max(0, (1000 * (row.cpu_time_ms - then.cpu_time_ms)) / us) : null;
      found.set(row.container_id, { job: row.framework_id, cpus, bytes: row.rss_bytes, gpuPercent: row.gpu_percent, gpuBytes: row.gpu_memory_bytes });
    }
  }
  return found;
}

/** Yield a file of a sandbox, up to the size that it has at first: `data`, after a `gap` of dropped bytes. */
export async function* readPieces(params) {
  let [offset, size, failures, missing] = [0, Infinity, 0, 0];
  while (offset < size) {
    const piece = await ask("read", { ...params, what: "file", offset }).catch((error) => ({ error: error.message, mayPass: true }));
    if (piece.mayPass && ++failures < MAX_DOWNLOAD_TRIES) {
      await new Promise((resolve) => setTimeout(resolve, 1000));
      continue;
    }
    if (piece.error) throw new Error(piece.error);
    const data = Uint8Array.from(atob(piece.data ?? ""), (character) => character.charCodeAt(0));
    if (size === Infinity) size = piece.size_bytes;
    const gap = piece.offset_bytes - offset;
    missing += gap;
    // A gap may follow a log's first piece, so only the second tells how much there is.
    if (offset && size - missing > MAX_DOWNLOAD_BYTES) throw new Error("It is too large for a browser; use mesos-actor files cp.");
    if (!data.length && offset < size) throw new Error("A part of it has been dropped; mesos-actor files cp gets the rest.");
    yield { data, gap };
    [offset, failures] = [piece.offset_bytes + data.length, 0];
  }
}

/** Save a file of a sandbox. Rejects with the reason. */
export async function download(params, name) {
  const pieces = [];
  for await (const { data, gap } of readPieces(params)) {
    if (gap) pieces.push(`[mesos-actor: ${gap} bytes of output are missing here]\n`);
    pieces.push(data);
  }
  const href = URL.createObjectURL(new Blob(pieces, { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60000);
}

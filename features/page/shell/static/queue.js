// Who goes next: hosts against time, the waiting jobs, and the shares of roles and users.

import { html, nothing } from "./vendor/lit-html/lit-html.js";
import { KINDS, jobColour, model, nowUs } from "./model.js";
import { RESOURCES, amount, chips, clock, fact, jobNumber, number, page, plural, roleName, span, table, to } from "./parts.js";
import { read, rowsOf } from "./reads.js";
import { cutNote, kinds } from "./sections.js";

const MINUTE_US = 60e6;
const HOUR_US = 60 * MINUTE_US;
const RANGES_US = { hour: HOUR_US, day: 24 * HOUR_US, week: 168 * HOUR_US };
const TICK_MINUTES = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720, 1440, 2880, 10080];
const MIN_LABEL_PX = 13;
const ROUNDING = 1e-6;
const byName = new Intl.Collator("en", { numeric: true }).compare;
const endOf = (bar) => bar.end_us ?? Infinity;

const startText = (row) => (row.start_us ? `${row.planned ? "" : "about "}${clock(row.start_us, false)}, in ${span(row.start_us - nowUs())}` : "");
const reasonText = (row) => row.text + (row.backfill_limit_ms ? `; with a time limit under ${span(row.backfill_limit_ms * 1000)} the job would fit now` : "");

/** Why a job is not in the queue yet, as `show` says it. */
export const pauseText = ({ kind, progress: p }) =>
  p.paused + (kind === "batch" && p.next_run_us > nowUs() ? `: at ${clock(p.next_run_us, false)}, in ${span(p.next_run_us - nowUs())}` : "");

/** What `why` says about a job that waits. */
export function whyWaiting(ui, job) {
  const { text, reasons } = (job.waiting && !job.ended && !job.progress?.paused && read(ui, { what: "why", id: job.id })) || {};
  if (!text) return nothing;
  return html`<section aria-label="Why it waits"><h2 class="part">Why ${plural(job.waiting, "task waits", "tasks wait")}</h2>
    <p class="answer">${text}.</p><ul class="reasons">${reasons.map((reason) => html`<li>${reason}</li>`)}</ul></section>`;
}

/** The facts of a job that waits. */
export function placeFacts(ui, job) {
  const [row] = job.waiting && !job.ended ? rowsOf(read(ui, { what: "place", id: job.id })) : [];
  if (!row) return nothing;
  return html`<dl>
    ${fact("In the queue", html`<a class="inline" href="#/queue">place ${number(row.place)} of ${number(row.length)}</a>`)}
    ${fact("Reason", reasonText(row))}${fact(row.planned ? "Planned start" : "Expected start", startText(row))}
  </dl>`;
}

/** Give each bar the lowest space that is free at its start, in several pieces if that space is not in one. */
function stack(bars) {
  const pieces = [];
  for (const bar of bars.toSorted((a, b) => a.start_us - b.start_us || endOf(b) - endOf(a))) {
    const taken = pieces.filter((piece) => endOf(piece.bar) > bar.start_us).sort((a, b) => a.bottom - b.bottom);
    let bottom = 0;
    let left = bar.share;
    for (const above of [...taken, { bottom: Infinity, height: 0 }]) {
      const height = Math.min(left, above.bottom - bottom);
      if (height > ROUNDING) {
        pieces.push({ bar, bottom, height });
        left -= height;
      }
      bottom = above.bottom + above.height;
    }
  }
  return pieces;
}

/** The time that shows every start and end of a job, within a month. */
function fittingRange(hosts, now) {
  const times = hosts.flatMap((host) => host.bars.map((bar) => bar.end_us ?? bar.start_us));
  return Math.min(30 * 24 * HOUR_US, Math.max(10 * MINUTE_US, 1.05 * (Math.max(...times) - now)));
}

/** Round local times. */
function ticks(now, range) {
  const most = Math.max(2, innerWidth / 150);
  const step = MINUTE_US * (TICK_MINUTES.find((minutes) => range / (minutes * MINUTE_US) <= most) ?? TICK_MINUTES.at(-1));
  const offset = new Date().getTimezoneOffset() * MINUTE_US;
  const times = [];
  for (let time = Math.ceil((now - offset) / step) * step + offset; time < now + range; time += step) times.push(time);
  return times;
}

function lane(host, x, heightPx) {
  const pieces = stack(host.bars);
  // Dominant shares of different resources can add up to more than the host.
  const whole = Math.max(1, ...pieces.map((piece) => piece.bottom + piece.height));
  const during = (start, end) => `left:${x(start)}%;width:${x(end ?? Infinity) - x(start)}%`;
  const until = (end) => (end ? `until ${clock(end, false)}` : "with no end");

  const draw = ({ bar, bottom, height }) => {
    const id = bar.framework_id;
    const name = id ? `${bar.name} (${jobNumber(id)})` : "another team";
    const title = `${name}: ${bar.kind} ${bar.kind === "running" ? "" : `from ${clock(bar.start_us, false)} `}${until(bar.end_us)}`;
    const style = `${during(bar.start_us, bar.end_us)};bottom:${(100 * bottom) / whole}%;height:${(100 * height) / whole}%;--job:${jobColour({ id, number: +jobNumber(id) })}`;
    const hasLabel = (heightPx * height) / whole >= MIN_LABEL_PX;
    return html`<a class="stay ${bar.kind}" style=${style} title=${title} tabindex="-1" href=${id ? to("jobs", id) : nothing}>${hasLabel ? name : ""}</a>`;
  };
  const { maintenance_start_us: start, maintenance_end_us: end } = host;
  const closed = () => html`<span class="stay closed" style=${during(start, end)} title="maintenance from ${clock(start, false)} ${until(end)}">maintenance</span>`;
  return html`<div><a href=${to("hosts", host.agent_id)}>${host.hostname}</a>
      <small>${host.active ? "" : "takes no tasks"} ${host.omitted ? `${number(host.omitted)} not drawn` : ""}</small></div>
    <div class="lane" style="height:${heightPx}px">${start !== null && x(start) < 100 ? closed() : nothing}${pieces.filter((piece) => x(piece.bar.start_us) < 100).map(draw)}</div>`;
}

function timeline(ui) {
  const hosts = rowsOf(read(ui, { what: "timeline" })).toSorted((a, b) => byName(a.hostname, b.hostname));
  if (!hosts.length) return nothing;

  const now = nowUs();
  const range = Object.hasOwn(RANGES_US, ui.params.range) ? RANGES_US[ui.params.range] : fittingRange(hosts, now);
  const x = (time) => Math.min(100, Math.max(0, (100 * (time - now)) / range));
  const heightPx = Math.max(20, Math.min(64, Math.floor(400 / hosts.length)));
  const part = hosts.length < model.hosts.length ? `${hosts.length} of ${plural(model.hosts.length, "host")}, ` : "";
  return html`<section>
    <header><h2>Hosts from now on</h2><p>${part}if every task runs until its time limit</p>
      ${chips(ui, "Period", "range", [["", "all"], ...Object.keys(RANGES_US).map((name) => [name, name])])}</header>
    <div class="timeline">
      <span></span><div class="axis">${ticks(now, range).map((time) => html`<time style="left:${x(time)}%">${clock(time, false)}</time>`)}</div>
      ${hosts.map((host) => lane(host, x, heightPx))}
      <span></span><p class="key">${["running", "planned", "estimated"].map((kind) => html`<span class="stay ${kind}">${kind}</span>`)}</p>
    </div></section>`;
}

function waitingJobs(rows) {
  const heads = [["Job"], ["Place", "num"], ["Owner"], ["Role"], ["Start", "wraps"], ["Reason", "wraps"]];
  const cells = (row) => [
    html`<a data-row href=${to("jobs", row.framework_id)}>${row.name}</a><small>${jobNumber(row.framework_id)}</small>`,
    number(row.place), row.principal, roleName(row.role), startText(row), reasonText(row),
  ];
  const part = rows.length < rows[0].length ? `the first ${number(rows.length)} that you may see` : "";
  return html`<section><header><h2>Waiting jobs</h2><p>${part}</p></header>${table("Waiting jobs", heads, rows.map(cells))}</section>`;
}

function pausedJobs({ frameworks: jobs, total }) {
  if (!jobs.length) return nothing;
  const cells = (job) => [html`<a data-row href=${to("jobs", job.id)}>${job.name}</a><small>${job.number}</small>`, job.principal, roleName(job.role), pauseText(job)];
  return html`<section><header><h2>Not in the queue yet</h2><p>${total > jobs.length ? `the newest ${number(jobs.length)} of ${number(total)}` : ""}</p></header>
    ${table("Not in the queue yet", [["Job"], ["Owner"], ["Role"], ["Reason", "wraps"]], jobs.map(cells), true)}</section>`;
}

function shares(ui) {
  const answer = read(ui, { what: "shares" });
  const rows = rowsOf(answer);
  if (!rows.length) return nothing;

  const numbers = ["Rank", "Weight", "Share", "Past use", "Waiting", ...kinds().map((kind) => RESOURCES[kind])];
  const cells = (row) => [
    html`<span class=${row.principal ? "user" : ""} style="margin-left:${16 * (row.role.split("/").length - 1)}px">${row.principal || roleName(row.role)}</span>`,
    row.rank, row.principal ? "" : number(row.weight_milli / 1000), `${(100 * row.share).toFixed(1)} %`, `${(100 * row.past_use).toFixed(4)} %`, number(row.waiting),
    ...kinds().map((kind) => amount(row.held[KINDS[kind]] ?? 0, kind)),
  ];
  return html`<section><header><h2>Fair share</h2><p>the lowest sum of share and past use, divided by the weight, goes first</p></header>
    ${table("Fair share", [["Role or user"], ...numbers.map((title) => [title, "num"])], rows.map(cells))}${cutNote(answer, "shares")}</section>`;
}

export function queue(ui) {
  const answer = read(ui, { what: "queue" });
  const rows = rowsOf(answer);
  const note = rows.length ? plural(rows[0].length, "job waits", "jobs wait") : answer && (answer.error ?? "No job that you may see is in the queue.");
  return page("queue", "Queue", note, timeline(ui), rows.length ? waitingJobs(rows) : nothing, pausedJobs(model.view), shares(ui));
}

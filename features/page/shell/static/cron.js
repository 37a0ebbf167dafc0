// A cron job's sections: the times that it owes, and its runs.

import { html, nothing } from "./vendor/lit-html/lit-html.js";
import { clock, command, commandLine, empty, jobNumber, list, number, parseFilter, plural, scheduledTime, stateChips, stateWord, table, to } from "./parts.js";
import { readPages } from "./reads.js";
import { olderRows } from "./sections.js";

const MAX_OWED = 10;
const needsOwner = (time) => ["failed", "missed"].includes(time.state);
/** An outcome's first word, and the rest. */
const splitOutcome = (outcome) => outcome.match(/^([^:]*):? ?(.*)$/s).slice(1);

/** `shown` is the cron job's own answer, so these are the times of `status`. */
export function owedTimes(ui, cronJob, shown) {
  if (shown?.error) return html`<p class="more">The owed times, and the runs that were skipped, are not known now. ${shown.error}</p>`;
  const { owed = [], owes_more } = shown ?? {};
  if (!owed.length && !owes_more) return nothing;

  const counts = [...Map.groupBy(owed, (time) => time.state)].map(([state, times]) => `${number(times.length)} ${state}`);
  const sorted = owed.toSorted((a, b) => needsOwner(b) - needsOwner(a));
  const rows = ui.params.owed ? sorted : sorted.slice(0, MAX_OWED);
  const cells = ({ scheduled, state, run, framework_id, outcome }) => [
    scheduledTime(scheduled),
    stateWord(state, html`${state} <span class="why">${outcome.replace(`${state}: `, "")}</span>`),
    run || "",
    framework_id && html`<a class="inline" href=${to("jobs", framework_id)}>${jobNumber(framework_id)}</a>`,
  ];
  const remedy = (verb) => command(commandLine("cron", verb, `${cronJob.number}`, sorted[0].scheduled));
  return html`<section aria-label="Owed times"><header><h2>Owed times</h2><p>${counts.join(", ")}${owes_more ? "; it owes more than are listed" : ""}</p></header>
    ${table("Times", [["Scheduled"], ["State", "wraps"], ["Run", "num"], ["Job", "num"]], rows.map(cells), true)}
    ${rows.length < owed.length ? html`<p class="more"><button @click=${() => ui.set({ owed: "all" }, true)}>Show all ${plural(owed.length, "time")}</button></p>` : nothing}
    ${owed.some(needsOwner) ? html`<p class="more">To run the first again, or to give it up:</p>${remedy("backfill")}${remedy("give-up")}` : nothing}</section>`;
}

/** A run that has no batch, as a row among the batches. */
function withoutBatch({ run, scheduled, ended, outcome }) {
  const [state, cause] = splitOutcome(outcome);
  return { run, scheduled, state, cause, ended: true, since_us: Date.parse(ended) * 1000 };
}

/** The history has the batches. Only the cron job knows the runs that got none, and the times of batches from 0.8. */
export function runs(ui, cronJob, shown, jobState) {
  const { state = "" } = parseFilter(ui.params.q, "state");
  const past = readPages(ui, { what: "jobs", cron_ids: cronJob.id, ...(state ? { state } : { live: "" }) });
  const own = shown?.runs ?? [];
  const byBatch = new Map(own.map(({ framework_id, run, scheduled }) => [framework_id, { run, scheduled }]));
  const batches = past.rows.map((job) => ({ ...job, ...byBatch.get(job.id) }));
  const others = own.filter((run) => run.outcome && !run.framework_id).map(withoutBatch).filter((run) => ["", run.state].includes(state));
  const items = [...batches, ...others].sort((a, b) => a.ended - b.ended || b.run - a.run || b.since_us - a.since_us);

  const columns = [
    ["Scheduled", "minmax(190px,1fr)", "", (run) => scheduledTime(run.scheduled) || `job ${run.number}`],
    ["Run", "46px", "num", (run) => run.run && html`<small class="narrow">run </small>${run.run}`],
    ["State", "minmax(170px,2fr)", "second lines", (run) => (run.id ? jobState(run) : stateWord(run.state, html`${run.state} <span class="why">${run.cause}</span>`))],
    ["Job", "56px", "num wide", (run) => run.number],
    ["Ended", "120px", "num wide", (run) => (run.ended ? clock(run.since_us) : "")],
  ];
  const rows = { label: "Runs", items, columns, key: (run) => run.id ?? run.run, link: (run) => run.id && to("jobs", run.id), whole: (run) => [run.cause ?? run.outcome] };
  return html`<section><header><h2>Runs</h2>${stateChips(ui, ["failed", "finished"])}</header>
    ${items.length ? list(ui, rows) : empty(past.isPending || past.error ? "" : `No ${state} runs.`)}${olderRows(past, "runs")}</section>`;
}

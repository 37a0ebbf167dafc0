// The report with which a job's page begins. Its counts and causes are those of `show`: see features/jobs/report.

import { html, nothing } from "./vendor/lit-html/lit-html.js";
import { curves } from "./curves.js";
import { nowUs } from "./model.js";
import { bar, bytes, command, fact, number, plural, sign, span, stateWord, table, to } from "./parts.js";
import { readSlowly } from "./reads.js";

const SETTLED_US = 60e6; // so long after a job's end, only a rerun changes its report
const SETTLED_AGAIN_MS = 30000;
const MAX_COMMAND_CHARS = 300;

function example({ name, item, error_file, framework_id, task_id }) {
  const label = task_id ? html`<a class="inline" href=${to("tasks", framework_id, task_id)}>${name}</a>` : name;
  return html`<li>${label} <code>${item} ${error_file}</code></li>`;
}

/** A command that names thousands of instances would fill the page. */
const rerunCommand = (text) => (text.length > MAX_COMMAND_CHARS ? html`<details><summary>The command to rerun them</summary>${command(text)}</details>` : command(text));

function failure(group, place, countsTasks) {
  const count = countsTasks ? plural(group.count, "task") : number(group.count);
  const rest = group.count - group.examples.length;
  const [{ framework_id, task_id } = {}] = group.examples;
  const filter = new URLSearchParams({ q: group.indexes ? `failure:${place + 1}` : "state:failed" });
  const more = task_id ? html`<a class="inline" href="${to("jobs", framework_id)}?${filter}">and ${number(rest)} more</a>` : `and ${number(rest)} more`;
  return html`<li>${sign(group.state === "failed" ? "failed" : "cancelled")}<div>
    <h3>${count} ${group.state}${group.cause && `: ${group.cause}`}</h3>
    <p><code class="badtext">${group.last_line}</code> <small>${group.remark && `(${group.remark})`}</small></p>
    <ul class="examples">${group.examples.map(example)}${rest ? html`<li><small>${more}</small></li>` : nothing}</ul>
    ${rerunCommand(group.rerun)}</div></li>`;
}

function useTable(use, isNamed) {
  const time = (ms) => (ms < 120000 ? `${number(ms / 1000)} s` : span(ms * 1000));
  const rows = [["Time", time(use.median_ms), time(use.longest_ms), use.time_limit_ms ? time(use.time_limit_ms) : "no limit"]];
  if (use.largest_bytes) rows.unshift(["Memory", ...[use.median_bytes, use.largest_bytes, use.mem_bytes].map(bytes)]);

  const title = `${plural(use.tasks, "ended task")}${isNamed && use.group ? ` of ${use.group}` : ""}`;
  const label = `Use of ${title}, with ${rows.map((row) => row.at(-1)).join(" and ")}`;
  return table(label, [[title], ["Median", "num"], ["Largest", "num"], ["Requested", "num"]], rows);
}

function body(job, { report, heading }) {
  const { instances, failures, uses, attempts } = report;
  const total = Object.values(instances).reduce((sum, count) => sum + count, 0);
  const shares = [[instances.finished, "fill"], [instances.failed, "bad"], [instances.running, "now"]];
  const link = (number) => html`<a class="inline" href=${to("jobs", number)}>job ${number}</a> `;
  const needsRerunOfAll = report.rerun && (failures.length > 1 || !failures[0].rerun);
  return html`${total ? html`<h2 class="answer">${heading.progress}</h2>${bar(shares, total, heading.progress)}` : html`<h2 class="unseen">Report</h2>`}
    <dl>
      ${fact("Latest run", job.kind === "cron" && html`${link(report.number)} ${stateWord(report.state)}`)}
      ${fact("Attempts", attempts.length > 1 && html`${attempts.map(link)} together: ${stateWord(report.state)}`)}
      ${fact("Outcome", !failures.some((group) => group.state === "failed") && report.outcome)}
      ${fact("Command", heading.command && html`<code>${heading.command}</code>`)}${fact("Commit", heading.commit && html`<code>${heading.commit}</code>`)}
    </dl>
    ${failures.length ? html`<ol class="failures">${failures.map((group, place) => failure(group, place, !total))}</ol>` : nothing}
    <div class="sums">${uses.map((use) => useTable(use, uses.length > 1))}
      ${needsRerunOfAll ? html`<div><small>To rerun all that has not finished</small>${rerunCommand(report.rerun)}</div>` : nothing}</div>
    ${report.notes.map((note) => html`<p class="more">${note}</p>`)}`;
}

/** The sections with the job's report and with its curves, and its groups of `failures`. If a later job has rerun it: the `latest` report, and the `reruns` of its instances. */
export function reportOf(ui, job) {
  const isSettled = job.ended && nowUs() - job.since_us > SETTLED_US;
  const { value, error } = readSlowly(ui, { what: "report", id: job.id, ended: job.ended }, isSettled ? SETTLED_AGAIN_MS : 0);
  const note = value ? error && `This report may be out of date. ${error}` : (error ?? "Reading the report …");
  return {
    report: html`<section class="report" aria-label="Report">${value ? body(job, value) : nothing}${note ? html`<p class="more">${note}</p>` : nothing}</section>`,
    curves: curves(value?.drawn ?? []),
    latest: job.kind === "batch" && value?.report.number > job.number && value.report,
    reruns: value?.reruns ?? [],
    failures: value?.report.failures ?? [],
  };
}

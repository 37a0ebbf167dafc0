// The views of jobs: the list, one job, and the actors.

import { html, nothing } from "./vendor/lit-html/lit-html.js";
import { frameworkActions } from "./actions.js";
import { owedTimes, runs } from "./cron.js";
import { isSmall, model, nowUs } from "./model.js";
import { output } from "./output.js";
import { RESOURCES, amount, bar, bytes, chips, clock, command, commandLine, empty, fact, filter, list } from "./parts.js";
import { number, page, parseFilter, plural, roleName, scheduledTime, since, span, stateChips, stateWord, table, to } from "./parts.js";
import { pauseText, placeFacts, whyWaiting } from "./queue.js";
import { measured, read, readPages, rowsOf } from "./reads.js";
import { reportOf } from "./report.js";
import { isLive, kinds, map, noMatch, olderRows, problems, problemsOf, recentEvents, resourceColumns } from "./sections.js";
import { jobTasks } from "./tasks.js";

const MAX_ADDRESSES = 12;
const MAX_NAMESPACES = 10;
const MAX_ACTORS = 500;
export const ENDED_STATES = ["finished", "failed", "cancelled", "skipped"];
const FILTER_KEYS = { owner: null, state: ["waiting", "running", "idle", ...ENDED_STATES] };
const ended = (progress) => progress.done + progress.failed + progress.skipped;

/** How a job is, as [sign, what there is to say beyond its state]. A problem's words are the leader's. */
function judge(f) {
  const p = f.progress;
  if (f.rerun_as) return [f.state, `rerun as job ${f.rerun_as}`];
  if (f.ended) return [f.state, f.outcome.replace(/^(finished|failed|cancelled|removed)(: |$)/, "")];
  const problem = problems().find((one) => one.framework_id === f.id && !one.agent_id);
  if (problem) return [problem.severity, problem.text];
  if (!f.connected) return ["away", "its scheduler is not connected"];
  if (!p) return [f.state, plural(f.tasks, "task") + (f.waiting ? `, ${number(f.waiting)} waiting` : "")];
  if (p.paused) return [f.state, `${p.running ? `${number(p.running)} running, ` : ""}${pauseText(f)}`];
  if (f.kind === "cron") return [p.running ? "running" : "scheduled", p.next_run_us ? `next run: ${clock(p.next_run_us, false)}` : "suspended"];
  if (f.kind !== "service") return [f.state, `${number(p.running)} running${f.waiting ? `, ${number(f.waiting)} waiting` : ""}`];
  if (p.outdated) return ["running", `updating to version ${p.version}`];
  return p.ready >= p.wanted ? ["good", p.wanted ? "all instances ready" : "scaled to 0"] : ["waiting", `${p.wanted - p.ready} not ready yet`];
}

export function jobState(f) {
  const [sign, words] = judge(f);
  return stateWord(sign, html`${f.state} <span class="why">${words}</span>`);
}

const RANK = { critical: 0, warning: 1, away: 1, waiting: 2 };
export function byNeed(all) {
  const ranked = all.map((f) => [f.ended ? 4 : (RANK[judge(f)[0]] ?? 3), f]);
  ranked.sort(([a, f], [b, g]) => a - b || (a === 4 ? g.since_us - f.since_us : f.name.localeCompare(g.name)));
  return ranked.map(([, f]) => f);
}

function rollout({ progress: p }) {
  if (!p?.outdated) return p?.version ?? "";
  const text = `${p.wanted - p.outdated} of ${p.wanted}`;
  return html`<span class="roll">${p.version} ${bar([[p.wanted - p.outdated, "fill"]], p.wanted, `${text} instances replaced`)} ${text}</span>`;
}

/** A bar, with the number of ready or of finished instances; for a cron job, its schedule. */
export function progress(f) {
  const p = f.progress;
  if (!p?.wanted) return p?.schedule ? html`<code>${p.schedule}</code>` : "";
  const good = f.kind === "batch" ? p.done : p.ready;
  const running = p.running - (f.kind === "batch" ? 0 : p.ready);
  const text = `${number(good)} of ${number(p.wanted)} ${f.kind === "batch" ? "finished" : "ready"}`;
  const parts = [[good, "fill"], [p.failed + p.skipped, "bad"], [running, "now"]];
  return html`<span class="roll">${bar(parts, p.wanted, `${text}, ${p.failed} failed`)}${text}</span>`;
}

/** The time left at the batch's speed since its first report to this leader. */
function left({ progress: p, ended: isOver, first_report: [first_us, ended_then] }) {
  const gained = p?.wanted && !isOver && p.running && first_us ? ended(p) - ended_then : 0;
  return gained > 0 ? span(((p.wanted - ended(p)) * (nowUs() - first_us)) / gained) : "";
}

export const noJobs = html`No recent jobs. Run one with: ${command("mesos-actor run -- echo hello")}`;

export const jobName = (job) => html`${job.name} <small>${job.number}</small>`;
/** The same for a list, where a name that is too long must not take the number with it. */
const jobCell = (job) => html`<span class="named"><span class="lines">${job.name} ${job.scheduled && html`<small>${scheduledTime(job.scheduled)}</small>`}</span> <small>${job.number}</small></span>`;
const whole = (job) => [job.name, judge(job)[1]];

/** The history's filter for the jobs with this number, or this whole name. */
export const byNameOrNumber = (text) => (/^\d{1,18}$/.test(text) ? { numbers: text } : { name: text });

/** The leader's jobs and the history's that match the filter. */
function findJobs(ui) {
  const { state = "", owner = "", words } = parseFilter(ui.params.q, "state", "owner");
  const lists = [];
  if (["", ...ENDED_STATES].includes(state)) {
    if (words) lists.push(readPages(ui, { what: "jobs", state, owner, ...byNameOrNumber(words) }));
    lists.push(readPages(ui, { what: "jobs", state, owner, words }));
  }

  const known = [...lists.flatMap((past) => past.rows), ...model.view.frameworks];
  const all = [...new Map(known.map((job) => [job.id, job])).values()];
  return { all, past: lists.find((past) => past.error || past.isPending || past.hasMore) ?? {} };
}

export function jobs(ui) {
  const { all, past } = findJobs(ui);
  const items = byNeed(all.filter((job) => [job.kind, undefined].includes(ui.params.kind)));
  const { frameworks: recent, total } = model.view;
  const columns = [
    ["Job", "minmax(160px,1.3fr)", "", jobCell],
    ["Kind", "56px", "", (f) => html`<small>${f.kind}</small>`],
    ["State", "minmax(170px,1.5fr)", "second lines", jobState],
    ["Progress", "190px", "wide lines", (f) => (f.ended ? html`<time>ended ${since(f.since_us)} ago</time>` : [progress(f), left(f) && html`<small>${left(f)} left</small>`])],
    ["Role", "100px", "wide extra", (f) => roleName(f.role)],
    ["Owner", "70px", "wide extra", (f) => f.principal],
    ...resourceColumns((f) => f.used),
  ];
  const none = all.length || ui.params.q ? noMatch(ui, "Nothing matches.", FILTER_KEYS) : empty(noJobs);
  const present = [...new Set([...all.map((f) => f.kind), ui.params.kind].filter(Boolean))].sort();
  return page(
    "",
    "Jobs",
    total > recent.length ? `the newest ${number(recent.length)} of ${number(total)}; a filter finds the others` : `${number(items.filter((f) => !f.ended).length)} active`,
    html`<div class="tools">${filter(ui, "name or number, owner:ann")}${stateChips(ui, ["running", "failed", "finished"])}${chips(ui, "Kind", "kind", [["", "all"], ...present.map((kind) => [kind, kind])])}</div>`,
    items.length ? list(ui, { label: "Jobs", items, whole, key: (f) => f.id, link: (f) => to("jobs", f.id), columns }) : past.isPending ? nothing : none,
    olderRows(past, "jobs"),
    items.some((f) => f.cron_id && f.ended) ? html`<p class="more">A cron job's page has its earlier runs, which this list leaves out.</p>` : nothing,
  );
}

function addresses(ui, f) {
  const all = rowsOf(read(ui, { what: "addresses", id: f.id })).flatMap(({ host, ports }) =>
    ports.map((port) => [`${host.includes(":") && !host.startsWith("[") ? `[${host}]` : host}:${port.number}`, port.name]),
  );
  const line = ([address, name]) => html`<div><a class="inline" href="http://${address}/" target="_blank" rel="noopener noreferrer"><code>${address}</code></a> <small>${name}</small></div>`;
  return all.length > 0 && html`${all.slice(0, MAX_ADDRESSES).map(line)}${all.length > MAX_ADDRESSES ? `and ${number(all.length - MAX_ADDRESSES)} more` : ""}`;
}

/** What the job was given of each resource, and what it uses if all its tasks are measured. */
function resources(ui, f, tasks) {
  const live = tasks.rows.filter(isLive);
  const use = measured(ui, live.map((task) => task.agent_id));
  const own = [...new Set(live.map((task) => task.container_id))].map((id) => use.get(id));
  const isWhole = live.length > 0 && live.length >= f.tasks && own.every(Boolean);
  const sum = (field) => own.reduce((total, one) => total + one[field], 0);
  const now = isWhole ? [own.some((one) => one.cpus !== null) && number(sum("cpus")), bytes(sum("bytes"))] : [];
  return kinds().map((kind) => fact(RESOURCES[kind], f.used[kind] > 0 && `${now[kind] ? `${now[kind]} used of ` : ""}${amount(f.used[kind], kind)}`));
}

/** The job's definition as `text`; for a cron job also its runs and owed times. Null for a reader who gets none. */
function readDefinition(ui, f) {
  const isKept = f.kind === "batch" ? f.progress || f.ended : ["service", "cron"].includes(f.kind) && f.connected && !f.ended;
  if (!isKept || !f.may_read) return null;
  return read(ui, { what: "definition", id: f.id, version: f.progress?.version ?? 0 }, () => f.kind === "batch");
}

function definition(found) {
  if (found === null) return nothing;
  const text = found?.text ? html`<pre tabindex="0" role="region" aria-label="The job's definition">${found.text}</pre>` : html`<p class="more">${found?.error}</p>`;
  return html`<details class="definition"><summary>Definition</summary>${text}</details>`;
}

function actorTable(ui, f) {
  if (!f.may_read) return empty("Only their owner, its team and operators may list these actors.");
  const found = f.connected ? read(ui, { what: "actors", id: f.id }) : { error: "Their supervisor is not connected." };
  if (!found?.length) return empty(found ? (found.error ?? "No actors.") : "");
  const row = (one) => [
    one.task_id ? html`<a data-row href=${to("tasks", f.id, one.task_id)}>${one.name}</a>` : one.name,
    one.class_name,
    stateWord(one.state, html`${one.state}<span class="why">${one.reason.trim().split("\n").at(-1)}</span>`),
    one.group, one.hostname, number(one.restarts), bytes(one.state_bytes),
  ];
  const heads = [["Actor"], ["Class"], ["State", "wraps"], ["Group"], ["Host"], ["Restarts", "num"], ["Persisted", "num"]];
  return html`${table(`Actors of ${f.name}`, heads, found.slice(0, MAX_ACTORS).map(row))}
    ${found.length > MAX_ACTORS ? html`<p class="more">${MAX_ACTORS} of ${number(found.length)}; mesos-actor actors list has all.</p>` : nothing}`;
}

export function actors(ui) {
  const all = model.view.frameworks.filter((f) => !f.ended);
  const namespace = (f, at) => html`<section><header><h2><a href=${to("jobs", f.id)}>${f.name.replace(/^actors-/, "")}</a></h2><p>owner: ${f.principal}</p></header>
    ${at < MAX_NAMESPACES ? actorTable(ui, f) : nothing}</section>`;
  return page("actors", "Actors", plural(all.length, "namespace"), all.length ? all.map(namespace) : empty("No actors. A Python program starts one with mesos_actor.Cluster().spawn(…)."));
}

function scaleFacts({ min_copies, max_copies, per_copy_milli, value_milli, read_us, decision }) {
  return [
    fact("Scales", `from ${min_copies} to ${max_copies} instances, one for each ${per_copy_milli / 1000}`),
    fact("Reading", value_milli == null ? "none yet" : `${value_milli / 1000}, ${since(read_us)} ago`),
    fact("Last scaled", decision && `from ${decision.from_copies} to ${decision.to_copies}, ${since(decision.at_us)} ago, at ${decision.value_milli / 1000}`),
  ];
}

export function job(ui) {
  const { framework: f, tasks, task } = model.view;
  if (!f) return page("", ui.path[1], model.view.obstacle || "The cluster does not know this job, or you may not see it.");
  const p = f.progress;
  const hasProblem = ["critical", "warning"].includes(judge(f)[0]);
  const { report, curves, latest, ...fates } = reportOf(ui, f);
  const defined = readDefinition(ui, f);
  let state = f.ended ? html`${stateWord(f.state)} ${since(f.since_us)} ago` : jobState(f);
  if (latest) state = html`${stateWord(latest.state)} with its rerun, <a href=${to("jobs", latest.number)}>job ${latest.number}</a>`;
  const dependents = f.ended ? [] : rowsOf(read(ui, { what: "dependents", id: f.id }));
  const dependent = (one, at) => html`${at ? ", " : ""}<a class="inline" href=${to("jobs", one.framework_id)}>${one.name} (${one.number})</a>`;
  const hosts = isSmall() || f.ended || f.kind === "cron" ? nothing : html`<section class="where"><header><h2>Where it runs</h2><p>other work is grey</p></header>${map(`Map of the hosts for ${f.name}`)}</section>`;
  return page(
    "job",
    f.name,
    html`${f.kind === "cron" ? "cron job" : f.kind} ${f.number}${f.scheduled && `, for ${scheduledTime(f.scheduled)}`} ${hasProblem ? stateWord(judge(f)[0], "needs attention") : state}`,
    html`<div class="account">
      ${f.kind === "cron" ? owedTimes(ui, f, defined) : nothing}
      ${report}${problemsOf((one) => one.framework_id === f.id)}
      ${whyWaiting(ui, f)}
      ${curves}${f.kind === "actors" && !f.ended ? html`<section>${actorTable(ui, f)}</section>` : nothing}
      ${f.kind === "cron" ? runs(ui, f, defined, jobState) : jobTasks(ui, f, tasks.rows, fates)}
      ${task ? output(ui, task, html`<h2>Output of <a class="inline" href=${to("tasks", f.id, task.task_id)}>${task.task_id}</a></h2>`) : nothing}
      ${hosts}
    </div>
    <section class="facts" aria-label="Facts">
      ${frameworkActions(ui, f)}${placeFacts(ui, f)}
      <dl>
        ${f.kind === "batch" ? fact("Ends in about", left(f)) : fact(f.kind === "cron" ? "Schedule" : "Progress", progress(f))}
        ${f.kind === "service" && p ? [fact("Addresses", addresses(ui, f)), fact("Version", rollout(f))] : nothing}
        ${p?.scaling ? scaleFacts(p.scaling) : nothing}
        ${fact("Scheduled", scheduledTime(f.scheduled))}
        ${fact("Run", f.cron_id && html`${f.run} of <a class="inline" href=${to("jobs", f.cron_id)}>its cron job</a>`)}
        ${fact("Awaited by", dependents.length > 0 && dependents.map(dependent))}
        ${fact("Ended", f.ended && clock(f.since_us))}
        ${resources(ui, f, tasks)}${fact("Role", roleName(f.role))}${fact("Owner", f.principal)}
      </dl>
      ${hasProblem ? nothing : command(commandLine(f.state === "waiting" && f.kind !== "cron" ? "why" : "show", `${f.number}`))}
      ${definition(defined)}${recentEvents(model.view, f.name)}
    </section>`,
  );
}

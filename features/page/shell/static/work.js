// The views of work: services, batches, frameworks, tasks.

import { html, nothing } from "./vendor/lit-html/lit-html.js";
import { repeat } from "./vendor/lit-html/directives/repeat.js";
import { frameworkActions, taskActions } from "./actions.js";
import { model, nowUs } from "./model.js";
import { PAGE_OF, RESOURCES, amount, bar, bytes, chips, clock, command, commandLine, empty, filter, filtered, list } from "./parts.js";
import { number, page, plural, roleName, since, span, stateChips, stateWord, to } from "./parts.js";
import { funnel, kinds, map, problems, problemsOf, recentEvents, resourceColumns, taskList } from "./sections.js";

const waiting = (progress) => progress.pending.reduce((sum, one) => sum + one.count, 0);
const ended = (progress) => progress.done + progress.failed + progress.skipped;

/** How a framework is, as [state, words]. A problem's words are the leader's. */
export function judge(f) {
  const p = f.progress;
  if (f.state === "ended") return [f.outcome.startsWith("failed") ? "failed" : "finished", f.outcome || "removed"];
  const problem = problems().find((one) => one.framework_id === f.id && !one.agent_id);
  if (problem) return [problem.severity, problem.text];
  if (f.state === "away") return ["away", "its scheduler is not connected"];
  if (!p) return ["running", "connected"];
  if (f.kind === "cron") return ["running", p.next_run_us ? `next run at ${clock(p.next_run_us, false)}` : "suspended"];
  if (f.kind === "batch") return [p.running ? "running" : "waiting", `${number(p.running)} running, ${number(waiting(p))} waiting`];
  if (p.outdated) return ["running", `updating to version ${p.version}`];
  return p.ready >= p.wanted ? ["good", p.wanted ? "all copies ready" : "scaled to 0"] : ["waiting", `${p.wanted - p.ready} not ready yet`];
}

const RANK = { critical: 0, warning: 1, away: 1, waiting: 2, failed: 4, finished: 4 };
function byNeed(all) {
  const ranked = all.map((f) => [RANK[judge(f)[0]] ?? 3, f]);
  ranked.sort(([a, f], [b, g]) => a - b || (a === 4 ? g.since_us - f.since_us : f.name.localeCompare(g.name)));
  return ranked.map(([, f]) => f);
}

function rollout({ progress: p }) {
  if (!p?.outdated) return p?.version ?? "";
  const text = `${p.wanted - p.outdated} of ${p.wanted}`;
  return html`<span class="roll">${p.version} ${bar([[p.wanted - p.outdated, "fill"]], p.wanted, `${text} copies replaced`)} ${text}</span>`;
}

/** A finished batch ends before its last report. */
const counts = (f) => (f.outcome === "finished" && f.progress?.wanted ? { ...f.progress, done: f.progress.wanted - f.progress.failed - f.progress.skipped } : f.progress);

function progress(f) {
  const p = counts(f);
  if (!p?.wanted) return p?.schedule ? html`<code>${p.schedule}</code>` : "";
  const running = f.state === "ended" ? 0 : p.running;
  return bar([[p.done, "fill"], [p.failed + p.skipped, "bad"], [running, "now"]], p.wanted, `${p.done} of ${p.wanted} done, ${p.failed} failed, ${running} running`);
}
const done = (f) => (counts(f)?.wanted ? `${number(counts(f).done)} of ${number(f.progress.wanted)}` : "");

/** The time left at the batch's speed since its first report to this leader. */
function left({ progress: p, state, first_report: [first_us, ended_then] }) {
  const gained = p?.wanted && state === "active" && p.running ? ended(p) - ended_then : 0;
  return gained > 0 ? span(((p.wanted - ended(p)) * (nowUs() - first_us)) / gained) : "";
}

const STATE = ["State", "minmax(170px,2fr)", "second", (f) => stateWord(...judge(f))];
const ROLE = ["Role", "120px", "wide", (f) => roleName(f.role)];
const OWNER = ["Owner", "80px", "wide extra", (f) => f.principal];

function frameworkList(ui, title, note, none, columns) {
  const q = (ui.params.q ?? "").toLowerCase();
  const all = model.view.frameworks.filter((f) => (ui.params.ended === "no" ? f.state !== "ended" : true));
  const items = byNeed(all.filter((f) => `${f.name} ${f.role} ${f.principal}`.toLowerCase().includes(q)));
  const link = (f) => to(PAGE_OF[f.kind], f.id);
  return page(
    "",
    title,
    note(model.view.frameworks.filter((f) => f.state !== "ended")),
    html`<div class="tools">${filter(ui, "name, role or owner")}${chips(ui, "Ended ones", "ended", [["", "with ended ones"], ["no", "without"]])}</div>`,
    items.length ? list(ui, { label: title, items, key: (f) => f.id, link, columns }) : empty(q ? "Nothing matches." : none),
  );
}

const sum = (all, of) => all.reduce((total, one) => total + of(one), 0);

export const services = (ui) =>
  frameworkList(ui, "Services", (all) => `${plural(all.length, "service")} with ${plural(sum(all, (f) => f.tasks), "task")}`,
    html`No services. Start one with: ${command("mesos-actor service apply web.toml")}`, [
      ["Service", "minmax(110px,.8fr)", "", (f) => f.name],
      ["Ready", "84px", "num", ({ progress: p, state }) => (p && state !== "ended" ? `${number(p.ready)} of ${number(p.wanted)}` : "")],
      STATE,
      ["Version", "170px", "wide", rollout],
      [...ROLE.slice(0, 2), "wide extra", ROLE[3]],
      ...resourceColumns((f) => f.used),
    ]);

export const batches = (ui) =>
  frameworkList(ui, "Batches", (all) => `${number(all.length)} active, with ${plural(sum(all, (f) => f.tasks), "task")}`,
    html`No batches or cron jobs. Submit one with: ${command("mesos-actor submit jobs.toml")}`, [
      ["Batch", "minmax(110px,.8fr)", "", (f) => f.name],
      ["Done", "116px", "num", done],
      ["Progress", "minmax(90px,1fr)", "wide", progress],
      ["Failed", "48px", "num wide", (f) => (f.progress?.failed ? html`<span class="badtext">${number(f.progress.failed)}</span>` : "")],
      STATE,
      ["Ends in about", "110px", "num wide extra", (f) => (f.state === "ended" ? `${since(f.since_us)} ago` : left(f))],
      [...ROLE.slice(0, 2), "wide extra", ROLE[3]],
      OWNER,
    ]);

export const frameworks = (ui) =>
  frameworkList(ui, "Frameworks", (all) => `${plural(all.length, "scheduler")}, including those of services and batches`,
    html`No frameworks. Run a task with: ${command("mesos-actor run -- echo hello")}`, [
      ["Framework", "minmax(110px,.8fr)", "", (f) => f.name],
      ["Tasks", "96px", "num", (f) => plural(f.tasks, "task")],
      STATE,
      ["Kind", "76px", "wide extra", (f) => f.kind],
      ROLE,
      OWNER,
      ...resourceColumns((f) => f.used, ""),
    ]);

export const fact = (name, value) => (value === "" || value === undefined || value === false ? nothing : html`<dt>${name}</dt><dd>${value}</dd>`);

export function framework(ui) {
  const { framework: f, funnels, tasks, stories } = model.view;
  if (!f) return page("", ui.path[1], "The leader does not know this framework, or you may not see it.");
  const p = f.progress;
  const [state, words] = judge(f);
  const hasProblem = state === "critical" || state === "warning";
  const failed = tasks.rows.find((task) => task.state === "failed");
  const where = funnels.length
    ? html`<h2>Where it could run</h2><p>coloured: the ${plural(funnels[0].among.length, "host")} that would fit it when empty</p>`
    : html`<h2>Where it runs</h2><p>other work is grey</p>`;
  return page(
    "one",
    f.name,
    html`${f.kind === "cron" ? "cron job" : f.kind} ${stateWord(state, hasProblem ? "needs attention" : words)}`,
    html`<section class="facts" tabindex="0" aria-label="Facts">
      ${frameworkActions(ui, f)}${problemsOf((one) => one.framework_id === f.id)}
      ${funnels.map(funnel)}
      <dl>
        ${f.kind === "service" && p ? [fact("Ready", `${p.ready} of ${p.wanted}`), fact("Version", rollout(f))] : nothing}
        ${f.kind === "batch" && p ? [fact("Done", html`${done(f)} ${progress(f)}`), fact("Failed", number(p.failed)), fact("Ends in about", left(f))] : nothing}
        ${f.kind === "cron" && p ? [fact("Schedule", progress(f)), fact("Kept runs", `${p.done} finished, ${p.failed} did not`)] : nothing}
        ${fact("Last failure", failed && html`<a class="inline" href=${to("tasks", f.id, failed.task_id)}>${failed.task_id}</a>: ${failed.message}`)}
        ${fact("Role", roleName(f.role))}${fact("Owner", f.principal)}
        ${kinds().map((kind) => fact(RESOURCES[kind], f.used[kind] > 0 && amount(f.used[kind], kind)))}
        ${fact("Id", html`<code>${f.id}</code>`)}
      </dl>
      ${hasProblem ? nothing : command(commandLine("why", f.id))}${recentEvents(stories)}
    </section>
    <section class="where"><header>${where}</header>${map(`Map of the hosts for ${f.name}`)}</section>
    <section class="rest"><header><h2>Tasks</h2><p><a href=${filtered("tasks", `of:${f.id}`)}>filter them</a></p></header>${taskList(ui, tasks, "framework")}</section>`,
  );
}

export const tasks = (ui) =>
  page(
    "",
    "Tasks",
    `${number(model.view.tasks.total)} ${ui.params.q ? "match" : "in all, including the last that ended"}`,
    html`<div class="tools">${filter(ui, "words, or role:ml  host:a417  of:web  has:gpus")}${stateChips(ui, ["failed", "unhealthy", "running", "finished", "killed", "lost"])}</div>`,
    taskList(ui, model.view.tasks),
  );

function output(ui) {
  const { pieces, notice, ended } = model.output;
  const piece = ({ file, text, skipped }) =>
    html`${skipped ? html`<small>${bytes(skipped)} of ${file} are not shown\n</small>` : nothing}<span class=${file}>${file === "stderr" && text ? html`<b>stderr</b>` : nothing}${text}</span>`;
  const position = ended.size === 2 ? (pieces.length ? "complete" : "the task wrote nothing") : ui.following ? "following the end" : html`<button @click=${ui.toEnd}>go to the end</button>`;
  return html`<section class="rest tall log"><header><h2>Output</h2><p>${notice || position}</p></header>
    <pre tabindex="0" role="log" aria-live="off" aria-label="Output of the task" @scroll=${ui.logScroll}>${repeat(pieces, (one) => one.id, piece)}</pre></section>`;
}

export function task(ui) {
  const t = model.view.task;
  const logs = (...options) => command(commandLine("logs", ...options, ui.path[2] ?? "", "--framework", ui.path[1]));
  if (!t) return page("", ui.path[2] ?? "Task", "The leader does not know this task, or you may not see it.", html`<div class="hint">${logs()}</div>`);
  const isLive = ["starting", "running", "unhealthy", "stopping"].includes(t.state);
  return page(
    "one",
    t.task_id,
    html`${stateWord(t.state)} ${isLive ? `for ${since(t.since_us)}` : `${since(t.since_us)} ago`} on <a href=${to("hosts", t.agent_id)}>${t.host}</a>`,
    html`<section class="facts" tabindex="0" aria-label="Facts">
      ${isLive ? taskActions(ui, t) : nothing}
      ${t.message ? html`<h2>Why</h2><p class="answer">${t.message}</p><p>${t.blame}</p>` : nothing}
      <h2 class=${t.message ? "part" : ""}>States</h2>
      <ul class="events">${t.history.map(([us, state, reason, message]) => html`<li><time>${clock(us)}</time><span>${state.toLowerCase()}${message || reason ? `: ${message || reason}` : ""}</span></li>`)}</ul>
      <dl>${fact("Part of", html`<a href=${to("frameworks", t.framework_id)}>${t.framework}</a>`)}${fact("Name", t.name)}${fact("Role", roleName(t.role))}
        ${fact("Resources", t.all_resources.replaceAll(";", "; "))}${Object.entries(t.labels).map(([name, value]) => fact(name, value))}</dl>
      ${isLive ? logs("-f") : logs()}
    </section>${output(ui)}`,
  );
}

// The views of tasks: the list, and one task with its output and files.

import { html, nothing } from "./vendor/lit-html/lit-html.js";
import { taskActions } from "./actions.js";
import { curves } from "./curves.js";
import { byName, model, nowUs } from "./model.js";
import { output } from "./output.js";
import { amount, bar, bytes, chips, clock, command, commandLine, empty, fact, filter, number, page, parseFilter, roleName, since, stateChips, stateWord, table, to, taskWords } from "./parts.js";
import { download, measured, read, readPages, rowsOf } from "./reads.js";
import { isLive, olderRows, taskList } from "./sections.js";
import { ask } from "./stream.js";

const FILE_TYPES = { 4: "folder", 8: "file", 10: "link" }; // by the upper bits of a mode
const HISTORY_LAG_US = 60e6; // for so long after its end, the last answer of the history may lack a task

export const tasks = (ui) =>
  page(
    "",
    "Tasks",
    `${number(model.view.tasks.total)} ${ui.params.q ? "match among the" : "are"} live or recent${ui.params.q ? " ones" : ""}; a job's page finds all of its tasks`,
    html`<div class="tools">${filter(ui, "words, or role:ml  host:a417  job:web  has:gpus")}${stateChips(ui, ["failed", "unhealthy", "running", "finished", "killed", "gone"])}</div>`,
    taskList(ui, model.view.tasks),
  );

/** The history's tasks that match the filter, brought up to date by the leader's `recent` ones, which have no items. */
function mergeTasks(job, past, recent, { state, host, words }) {
  // Of several tasks with one id, the newest counts, as on a task's own page.
  const tasks = new Map(past.rows.toReversed().map((task) => [task.task_id, task]));
  for (const task of recent.toSorted((a, b) => a.number - b.number)) {
    const known = tasks.get(task.task_id);
    const mayBeMissing = !past.hasMore || isLive(task) || nowUs() - task.since_us < HISTORY_LAG_US;
    const matches = words.toLowerCase().split(/\s+/).every((word) => task.task_id.toLowerCase().includes(word)) && (!host || task.host === host);
    if (known || (mayBeMissing && matches)) tasks.set(task.task_id, { ...known, ...task });
  }

  const kindOf = (task) => ({ error: "failed", unhealthy: "running", gone_by_operator: "gone" })[task.state] ?? task.state;
  const hasState = (task) => (state ? [task.state, kindOf(task)].includes(state) : task.state !== "dropped");
  const rank = (task) => ({ running: 0, failed: 1 })[kindOf(task)] ?? 2;
  const newestCrashFirst = (a, b) => (job.kind === "service" && rank(a) > 0 ? b.since_us - a.since_us : 0);
  return [...tasks.values()].filter(hasState).sort((a, b) => rank(a) - rank(b) || newestCrashFirst(a, b) || byName(a.task_id, b.task_id));
}

/** The group and the index of a task's instance, and its sidecar's name. */
const partsOf = (task) => task.task_id.match(/^(.+?)\.(\d+)(?:\.\d+)?(:[\w-]+)?$/)?.slice(1) ?? [];

/** Add to a task what has become of its instance in a later attempt or job. */
function withRerun(job, task, reruns) {
  const [name, index, sidecar] = partsOf(task);
  const found = reruns.find(({ group, indexes }) => group === name && indexes.some(([first, last]) => first <= index && index <= last));
  if (!found) return task;
  if (found.number === job.number) return { ...task, is_made_good: !sidecar && !isLive(task) && task.state !== "finished" };
  return { ...task, rerun: `rerun in job ${found.number}${found.state === "open" ? "" : `, ${found.state} there`}` };
}

/** A test of whether a task is of a report's group of failures, whose `indexes` are like "0,3-5" or "train.0,test.3-5". */
function memberOf({ indexes }) {
  const spans = [...indexes.matchAll(/(?:([^,]+)\.)?(\d+)(?:-(\d+))?(?:,|$)/g)];
  return (task) => {
    const [name, index] = partsOf(task);
    return spans.some(([, group = name, first, last = first]) => group === name && +first <= index && index <= +last);
  };
}

/** The failed tasks of the report's group number `failure`, or those whose error has the words. */
function findByError(ui, job, failures, { failure, host = "", words }) {
  const phrase = words.replaceAll('"', "").toLowerCase();
  const hasPhrase = (text) => text.toLowerCase().includes(phrase);
  const groups = failures.filter((group, at) => (failure ? at + 1 === +failure : hasPhrase(`${group.cause}\n${group.last_line}`))).map(memberOf);
  const past = readPages(ui, { what: "tasks", id: job.id, state: "failed", hostname: host, words: failure ? words : "" });
  const rows = past.rows.filter((task) => groups.some((has) => has(task)) || (!failure && hasPhrase(task.message)));
  return { ...past, rows };
}

/** The section in which any task of a job can be found. */
export function jobTasks(ui, job, recent, { reruns, failures }) {
  const wanted = parseFilter(ui.params.q, "state", "host", "failure");
  const lists = [];
  if (!wanted.failure) lists.push(readPages(ui, { what: "tasks", id: job.id, state: wanted.state ?? "", hostname: wanted.host ?? "", words: wanted.words }));
  // A number alone means an index or an item, and not an exit status.
  if (wanted.failure || /\p{L}/u.test(wanted.words)) lists.push(findByError(ui, job, failures, wanted));

  const past = { ...lists.find((some) => some.error || some.isPending || some.hasMore || some.gap), rows: lists.flatMap((some) => some.rows) };
  const rows = mergeTasks(job, past, wanted.failure ? [] : recent, wanted).map((task) => withRerun(job, task, reruns));
  return html`<section aria-label="Tasks of the job"><header><h2>Tasks</h2><p>${past.isPending ? "" : `${past.hasMore ? "the newest " : ""}${number(rows.length)}`}</p></header>
    <div class="tools">${filter(ui, 'id, item or error, "whole words", host:a417')}${stateChips(ui, ["failed", "running", "finished", "killed"])}</div>
    ${past.isPending && !rows.length ? nothing : taskList(ui, { rows }, "job")}${olderRows(past, "tasks")}</section>`;
}

const hasFiles = (t) => t.may_read && t.container_id;
const tabs = (ui) => chips(ui, "Sandbox", "tab", [["", "Output"], ["files", "Files"]], ui.go);

/** The last download: the task's number, and what to say. */
let saving = [];

/** A file's name for people. A byte that is not UTF-8 arrives as NUL and two hex digits. */
const readable = (name) => name.replaceAll("\0", "%");

function files(ui, t) {
  const { path = "", after = "" } = ui.params;
  const which = { id: t.framework_id, task: t.task_id };
  const found = read(ui, { what: "files", ...which, path, after });
  const parts = path.split("/").filter(Boolean);
  const enter = (to) => ui.go({ path: to.join("/"), after: "" });
  const go = (to, text) => html`<button @click=${() => enter(to)}>${readable(text)}</button>`;
  const tell = (text) => ((saving = [t.number, text]), ui.redraw());
  const save = (name) => download({ ...which, path: [...parts, name].join("/") }, readable(name));
  // A listing does not say what a link leads to.
  const follow = async (name) => {
    const target = await ask("read", { what: "files", ...which, path: [...parts, name].join("/") });
    if (target.error) throw new Error(target.error);
    return target.is_directory === false ? save(name) : enter([...parts, name]);
  };
  const opener = (name, title, open) => {
    const onclick = () => {
      tell(`reading ${readable(name)} …`);
      open(name).then(() => tell(""), (error) => tell(`${readable(name)}: ${error.message}`));
    };
    return html`<button title=${title} @click=${onclick}>${readable(name)}</button>`;
  };
  const row = ({ name, mode, size_bytes, modified_s }) => {
    const [type, changed] = [FILE_TYPES[mode >> 12], clock(modified_s * 1e6)];
    if (type === "folder") return [go([...parts, name], `${name}/`), "", changed];
    if (type === "file") return [opener(name, "Download", save), bytes(size_bytes), changed];
    if (type === "link") return [opener(name, "Follow the link", follow), "link", changed];
    return [readable(name), "", changed];
  };
  const entries = found?.entries ?? [];
  return html`<section class="rest files"><header>${tabs(ui)}
      <p>${go([], "sandbox")}${parts.map((name, at) => html` / ${go(parts.slice(0, at + 1), name)}`)}</p><p role="status">${saving[0] === t.number ? saving[1] : ""}</p></header>
    ${entries.length ? table("Files", [["Name"], ["Size", "num"], ["Changed", "num"]], entries.map(row)) : empty(found ? (found.error ?? "The folder is empty.") : "")}
    ${found?.next ? html`<p class="more"><button @click=${() => ui.go({ after: found.next })}>Next page</button></p>` : nothing}</section>`;
}

/** The measured use of a running task against what it was given; the totals of an ended one, if they were measured. */
function use(ui, t, launch) {
  const time = (ms) => ms != null && `${number(ms / 1000)} s`;
  if (!isLive(t)) return [fact("CPU time", time(launch?.cpu_time_ms)), fact("GPU time", time(launch?.gpu_time_ms)), fact("Peak memory", launch?.memory_peak_bytes != null && bytes(launch.memory_peak_bytes))];
  const now = measured(ui, [t.agent_id]).get(t.container_id);
  const meter = (used, kind) => {
    const text = `${amount(used, kind)} of ${amount(t.resources[kind], kind)}`;
    return html`<span class="roll">${bar([[used, "fill"]], Math.max(used, t.resources[kind]), text)}${text}</span>`;
  };
  if (!now) return nothing;
  return [
    fact("CPUs used", now.cpus === null ? "measuring …" : meter(now.cpus, 0)),
    fact("Memory used", meter(now.bytes / 2 ** 20, 1)),
    fact("GPUs used", t.resources[2] > 0 && (now.gpuPercent == null ? "not measured" : meter(now.gpuPercent / 100, 2))),
    fact("GPU memory", now.gpuBytes != null && bytes(now.gpuBytes)),
  ];
}

function ownCurves(ui, task) {
  const curve = hasFiles(task) && read(ui, { what: "curve", id: task.framework_id, task: task.task_id, state: task.state }, () => !isLive(task));
  const [cpus, mem, gpus] = task.resources;
  return curves(curve?.points?.length ? [{ ...task, curve, requested: { cpus, mem, gpus } }] : []);
}

export function task(ui) {
  const t = model.view.task;
  const logs = (...options) => command(commandLine("logs", ...options, ...taskWords(ui.path[2] ?? "", ui.path[1])));
  if (!t) return page("", ui.path[2] ?? "Task", model.view.obstacle || "The cluster does not know this task, or you may not see it.", html`<div class="hint">${logs()}</div>`);
  const isFinal = ([row]) => row && (isLive(t) || row.ended_us);
  const launches = t.may_read && read(ui, { what: "launch", id: t.framework_id, task: t.task_id, state: t.state }, isFinal);
  const launch = rowsOf(launches).find((row) => row.task_id === t.task_id);
  return page(
    "one",
    t.task_id,
    html`${stateWord(t.state)} ${isLive(t) ? `for ${since(t.since_us)}` : `${since(t.since_us)} ago`} on <a href=${to("hosts", t.agent_id)}>${launch?.hostname ?? t.host}</a>`,
    html`<section class="facts" tabindex="0" aria-label="Facts">
      ${isLive(t) ? taskActions(ui, t) : nothing}
      ${t.message ? html`<h2>Why</h2><p class="answer">${t.message}</p>` : nothing}
      <dl>${fact("Job", html`<a class="inline" href=${to("jobs", t.framework_id)}>${t.framework}</a>`)}
        ${fact("Later attempt", t.later && html`<a class="inline" href=${to("tasks", t.framework_id, t.later.task_id)}>${t.later.task_id}</a> ${stateWord(t.later.state)}`)}
        ${fact("Command", launches?.error ? html`<small>${launches.error}</small>` : launch?.command && html`<code>${launch.command}${launch.command.length >= 200 ? " …" : ""}</code>`)}
        ${fact("Item", launch?.item && html`<code>${launch.item}</code>`)}
        ${use(ui, t, launch)}${fact("Resources", t.all_resources.replaceAll(";", "; "))}${fact("Name", t.name)}${fact("Role", roleName(t.role))}
        ${Object.entries(t.labels).map(([name, value]) => fact(name, value))}</dl>
      <h2 class="part">States</h2>
      <ul class="events">${t.history.map(([us, state, reason, message]) => html`<li><time>${clock(us)}</time><span>${state.toLowerCase()}${message || reason ? `: ${message || reason}` : ""}</span></li>`)}</ul>
      ${isLive(t) ? logs("-f") : logs()}
    </section>
    <div class="detail">${ownCurves(ui, t)}${ui.params.tab === "files" && hasFiles(t) ? files(ui, t) : output(ui, t, hasFiles(t) ? tabs(ui) : html`<h2>Output</h2>`)}</div>`,
  );
}

// Sections that several views show: problems, stories of events, the map, lists of tasks.

import { html, nothing } from "./vendor/lit-html/lit-html.js";
import { KINDS, isSmall, model } from "./model.js";
import { RESOURCES, amount, bytes, chips, clock, command, empty, filtered, itemName, list, number, plural, roleName, sign, since, stateWord, taskName, to } from "./parts.js";
import { measured } from "./reads.js";

/** The first word of a kind of problem -> the page on which it belongs, if that is not Jobs. */
const PAGE_OF = Object.fromEntries(
  Object.entries({
    masters: ["master", "leader", "restore", "release", "upgrade", "mail"],
    hosts: ["agent", "no", "pool", "checkpoints", "volume", "removal", "drain"],
    roles: ["users", "heavy"],
  }).flatMap(([page, words]) => words.map((word) => [word, page])),
);

/** The page on which a problem belongs, and the address of its subject. */
export function placeOf(problem) {
  const [subject] = problem.kind.split("-");
  if (problem.agent_id) return ["hosts", problem.count > 1 ? "#/hosts" : to("hosts", problem.agent_id)];
  if (problem.framework_id && subject !== "framework") return ["jobs", to("jobs", problem.framework_id)];
  const page = PAGE_OF[subject] ?? "jobs";
  return [page, to(page)];
}

export const problems = () => model.summary.problems ?? [];

export const problem = (one) => html`<li>
  ${sign(one.severity)}
  <div><h2><a data-row href=${placeOf(one)[1]}><span class="unseen">${one.severity}: </span>${one.title}</a><time>${since(one.since_us)}</time></h2>
  <p>${one.text}${one.task_id ? html` <a class="inline" href=${to("tasks", one.framework_id, one.task_id)}>Show its output.</a>` : nothing}</p>
  <p class="remedy">${one.remedy}</p>${command(one.command)}</div></li>`;

export const problemList = (some) => (some.length ? html`<ol class="problems">${some.map(problem)}</ol>` : nothing);
export const problemsOf = (test) => problemList(problems().filter(test));
export const problemsOn = (page) => problemsOf((one) => placeOf(one)[0] === page);

/** The address of the subject of a story's step. A step of several events leads to their list. */
function subjectOf({ kind, agent_id, framework_id, task_id, count, position }) {
  if (count > 1) return to("events", position);
  const [subject] = kind.split("-");
  if (subject === "agent") return to("hosts", agent_id);
  if (subject === "task" && kind !== "task-refused") return to("tasks", framework_id, task_id);
  if (framework_id) return to("jobs", framework_id);
  return { leader: "#/masters", maintenance: "#/hosts" }[subject] ?? "#/roles";
}

export const story = (steps) =>
  steps.map((step) => {
    const [text, link] = [step.text, subjectOf(step)];
    const isCaused = step.is_effect && !steps[0].is_effect;
    const until = step.last_us - step.time_us > 60e6 ? ` (until ${clock(step.last_us, false)})` : "";
    return html`<li class=${isCaused ? "caused" : ""}><time>${clock(step.time_us)}</time>
      <a data-row href=${link} title=${text}>${isCaused ? html`<span class="unseen">then: </span>` : nothing}${text}${until}</a></li>`;
  });

/** The steps of all stories as one list, the latest first. */
export const latest = (stories) =>
  stories
    .flat()
    .sort((a, b) => b.last_us - a.last_us)
    .map((step) => html`<li><time>${clock(step.last_us, false)}</time><a data-row href=${subjectOf(step)} title=${step.text}>${step.text}</a></li>`);

/** The stories of a job or a host. Events has the older ones, under `name`. */
export function recentEvents({ stories, story_count }, name) {
  if (!stories.length) return nothing;
  const older = html`<p class="more">The latest ${stories.length} of ${number(story_count)}. <a class="inline" href=${filtered("events", name)}>Show all</a></p>`;
  return html`<h2 class="part">What happened</h2><ul class="events">${latest(stories)}</ul>${story_count > stories.length ? older : nothing}`;
}

/** The text for a filter that finds nothing. `keys` has each key of the filter, with its values if they are few. */
export function noMatch(ui, text, keys) {
  for (const [, key, value] of (ui.params.q ?? "").matchAll(/(?:^|\s)([a-z]+):(\S*)/gi)) {
    if (!Object.hasOwn(keys, key)) return empty(`${text} The filter has no key "${key}"; its keys are ${Object.keys(keys).join(", ")}.`);
    if (keys[key] && !keys[key].includes(value)) return empty(`${text} After "${key}:", give one of ${keys[key].join(", ")}.`);
  }
  return empty(text);
}

export const map = (label) => html`<div class="map" tabindex="0" role="application" aria-label="${label}. Arrow keys go from host to host, Enter opens one.">
  <canvas aria-hidden="true"></canvas><div class="pins"></div><div class="tip" hidden></div></div>`;

/** The indexes of the resources that the cluster has. */
export const kinds = () => [0, 1, 2].filter((kind) => kind < 2 || model.hasGpus);
export const resourceChips = (ui) => chips(ui, "Resource", "resource", kinds().map((kind) => [kind ? KINDS[kind] : "", RESOURCES[kind]]));
export const resourceColumns = (of, rank = "extra") =>
  kinds().map((kind) => [RESOURCES[kind], kind === 1 ? "76px" : "52px", `num wide ${kind === 1 ? "extra" : rank}`, (item) => (of(item)[kind] ? amount(of(item)[kind], kind) : "")]);

export function useChart(ui) {
  const { usage, summary } = model;
  const at = usage?.times[ui.point] ? ui.point : null;
  const past = (role) => usage.roles[role]?.[at] ?? 0;
  const then = () => (ui.role === null ? Object.keys(usage.roles).reduce((sum, role) => sum + past(role), 0) : past(ui.role));
  const present = ui.role === null ? summary.used[ui.kind] : (summary.roles[ui.role]?.[ui.kind] ?? 0);
  const text = `${amount(at === null ? present : then(), ui.kind)} of ${amount(at === null ? summary.capacity[ui.kind] : usage.capacity[at], ui.kind)}`;
  const estimated = at !== null && usage.times[at] * 1e6 < usage.measured_since_us - 1e6;
  return html`<section class="use" aria-label="Use over time">
    <header><h2>${RESOURCES[ui.kind]} allocated</h2>
      <p>${at === null ? "now" : clock(usage.times[at] * 1e6, false)}: ${estimated ? "at least " : ""}${text}${ui.role ? ` by ${ui.role}` : ""}</p>
      ${chips(ui, "Period", "range", [["", "hour"], ["day", "day"]])}</header>
    <div class="chart" role="img" aria-label="${RESOURCES[ui.kind]} allocated by role over time; ${text}"></div></section>`;
}

const TASK_STATES = ["staging", "starting", "running", "unhealthy", "killing", "finished", "failed", "error", "killed", "dropped", "unreachable", "gone", "gone_by_operator"];
export const isLive = (task) => ["staging", "starting", "running", "unhealthy", "killing"].includes(task.state);

/** The line below the rows of a `read`, if the command `name` lists more. */
export const cutNote = (answer, name) => (answer?.has_more ? html`<p class="more">These are the first ${number(answer.rows.length)}; mesos-actor ${name} has all.</p>` : nothing);

/** The line below a list that `readPages` has filled. */
export function olderRows({ error, gap, isPending, hasMore, showMore }, noun) {
  if (gap) return html`<p class="more">This list may be outdated: ${gap}.</p>${olderRows({ error, hasMore, showMore }, noun)}`;
  if (error) return html`<p class="more">Older ${noun} may be missing. ${error}</p>`;
  if (isPending) return html`<p class="more">Asking the history …</p>`;
  if (!hasMore) return nothing;
  return html`<p class="more">${showMore ? html`<button @click=${showMore}>Show older ${noun}</button>` : `A filter finds older ${noun}.`}</p>`;
}

const taskRemark = (task) => [task.rerun ?? (task.is_made_good && "a later attempt has finished"), task.message].filter(Boolean).join("; ");

/** `about` is what the page is about ("host" or "job"), which no column repeats. */
export function taskList(ui, { rows, total }, about) {
  const keys = { state: TASK_STATES, host: null, ...(about ? { failure: null } : { role: null, owner: null, job: null, has: null }) };
  if (!rows.length) return noMatch(ui, ui.params.q ? "No task matches." : "No tasks.", keys);
  const use = about || isSmall() ? measured(ui, rows.filter(isLive).map((task) => task.agent_id)) : new Map();
  const used = (kind, text) => (task) => {
    const now = isLive(task) && use.has(task.container_id) && text(use.get(task.container_id));
    return isLive(task) ? html`${now || "–"} <small>of ${amount(task.resources[kind], kind)}</small>` : "";
  };
  const items = rows.map((task) => task.item).filter(Boolean);
  const item = items.length > 0 && itemName(items);
  const columns = [
    ["Task", about ? "minmax(100px,1fr)" : "minmax(130px,1.6fr)", "", (task) => taskName(task.task_id)],
    about !== "job" && ["Job", "minmax(80px,1fr)", "wide lines", (task) => html`<a href=${to("jobs", task.framework_id)}>${task.framework}</a>`],
    item && ["Item", "minmax(110px,1.8fr)", "item", (task) => item(task.item)],
    ["Since", "76px", "num", (task) => since(task.since_us)],
    ["State", "minmax(160px,2.8fr)", "second lines", (task) => stateWord(task.state, html`${task.state} <span class="why">${taskRemark(task)}</span>`)],
    about !== "host" && ["Host", "minmax(70px,.7fr)", "wide", (task) => html`<a href=${to("hosts", task.agent_id)}>${task.host}</a>`],
    !about && ["Role", "100px", "wide extra", (task) => roleName(task.role)],
    ...(use.size ? [["CPUs used", "76px", "num wide", used(0, (now) => now.cpus !== null && number(now.cpus))], ["Memory used", "130px", "num wide extra", used(1, (now) => bytes(now.bytes))]] : []),
    !use.size && rows.some((task) => task.peak_bytes) && ["Peak memory", "90px", "num wide extra", (task) => (task.peak_bytes ? bytes(task.peak_bytes) : "")],
    ...(about === "job" ? [] : resourceColumns((task) => task.resources).slice(use.size ? 2 : 0)),
  ].filter(Boolean);
  const key = (task) => (about === "job" ? task.task_id : task.number); // the history has no numbers
  const whole = (task) => [task.task_id, task.item, taskRemark(task)];
  const more = () => ui.set({ limit: Math.min(5000, rows.length * 5) }, true);
  return html`${list(ui, { label: "Tasks", columns, items: rows, key, whole, link: (task) => to("tasks", task.framework_id, task.task_id) })}
    ${total > rows.length ? html`<p class="more">${number(rows.length)} of ${number(total)}. ${rows.length < 5000 ? html`<button @click=${more}>Show more</button>` : "A filter finds the others."}</p>` : nothing}`;
}

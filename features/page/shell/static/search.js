// The search field: jobs and tasks are found by the server, hosts here.

import { html, nothing } from "./vendor/lit-html/lit-html.js";
import { findHosts } from "./model.js";
import { filtered, hostLink, number, parseFilter, plural, to } from "./parts.js";
import { ask } from "./stream.js";
import { ENDED_STATES, byNameOrNumber } from "./work.js";

const TYPING_MS = 150;
const MAX_ENDED = 3;
let found = null; // rows of [kind, name, note, address]
let chosen = 0;
let failure = "";
let searching = null; // aborts the search for the field's text
let opensFirst = false; // Enter was pressed before that search had a result

function rows(text, { frameworks, job_count, tasks }) {
  return [
    ...frameworks.map((f) => [f.kind, f.name, `job ${f.number}, ${f.state}`, to("jobs", f.id)]),
    ...(job_count > frameworks.length ? [["all", `${number(job_count)} jobs match`, "", filtered("jobs", text)]] : []),
    ...findHosts(text).slice(0, 4).map((host) => ["host", host.name, `${host.state}, ${plural(host.tasks, "task")}`, hostLink(host)]),
    ...tasks.rows.map((task) => ["task", task.task_id, `${task.state} on ${task.host}`, to("tasks", task.framework_id, task.task_id)]),
    ...(tasks.total > tasks.rows.length ? [["all", `${number(tasks.total)} tasks match`, "", filtered("tasks", text)]] : []),
  ];
}

/** The history's tasks with this id. The name of an instance means its latest attempt, as in `logs`. */
async function readInstances(read, name) {
  const { rows: first = [] } = await read({ what: "tasks", task: name, limit: MAX_ENDED });
  const latest = async (task) => (await read({ what: "tasks", id: task.framework_id, instance: name, limit: 1 })).rows?.[0] ?? task;
  return Promise.all(first.map(latest));
}

export function finder(ui) {
  const show = (some, problem = "") => {
    [found, chosen, failure] = [some, 0, problem];
    if (opensFirst && some?.length) leave(some[0][3]);
    ui.redraw();
  };
  const cancel = () => {
    searching?.abort();
    [searching, opensFirst] = [null, false];
  };
  const search = async (text, signal) => {
    try {
      const { view } = await ask("view", { view: "search", q: text.slice(0, 200) }, signal);
      show(view.failure ? [] : rows(text, view), view.failure);
      if (view.failure) return;

      const { state = "", owner = "", words } = parseFilter(text.slice(0, 200), "state", "owner");
      const read = (params) => ask("read", params, signal);
      const [past, pastTasks] = await Promise.all([
        ["", ...ENDED_STATES].includes(state) ? read({ what: "jobs", limit: MAX_ENDED, state, owner, ...(words && byNameOrNumber(words)) }) : {},
        words === text && !view.tasks.rows.some((task) => `${task.task_id}.`.startsWith(`${text}.`)) ? readInstances(read, words) : [],
      ]);
      const older = (past.rows ?? []).filter((job) => view.frameworks.every((known) => known.id !== job.id));
      const tasks = { ...view.tasks, rows: [...pastTasks, ...view.tasks.rows] };
      if (older.length || pastTasks.length || past.error) show(rows(text, { ...view, frameworks: [...view.frameworks, ...older], tasks }), past.error);
    } catch (error) {
      if (!signal.aborted) show([], `The search failed: ${error.message}`);
    }
  };
  const oninput = ({ target }) => {
    cancel();
    show(null);
    if (!target.value.trim()) return;
    searching = new AbortController();
    setTimeout(search, TYPING_MS, target.value.trim(), searching.signal);
  };
  const leave = (address) => {
    const field = document.querySelector("#search");
    field.value = "";
    field.blur();
    if (address) location.hash = address;
  };
  const onkeydown = (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && found?.length) {
      chosen = (chosen + step + found.length) % found.length;
      event.preventDefault();
      ui.redraw();
    }
    if (event.key === "Enter" && found?.[chosen]) leave(found[chosen][3]);
    else if (event.key === "Enter") opensFirst = true;
    if (event.key === "Escape") leave();
  };
  const option = ([kind, name, note, address], i) =>
    html`<li id="found-${i}" role="option" aria-selected=${i === chosen} @pointerdown=${() => leave(address)}><small>${kind}</small><b>${name}</b><span>${note}</span></li>`;
  return html`<div class="finder" role="search">
    <input id="search" type="search" placeholder="Search" aria-label="Search everything" role="combobox" aria-expanded=${!!found} aria-controls="found"
      aria-activedescendant=${found?.length ? `found-${chosen}` : nothing} autocomplete="off" spellcheck="false"
      @keydown=${onkeydown} @input=${oninput} @blur=${() => (cancel(), show(null))} />
    <kbd aria-hidden="true">/</kbd>
    ${found ? html`<ul id="found" role="listbox" aria-label="Found">${found.length ? found.map(option) : html`<li role="option" aria-selected="false" class="none">${failure || "Nothing has this in its name."}</li>`}</ul>` : nothing}
  </div>`;
}

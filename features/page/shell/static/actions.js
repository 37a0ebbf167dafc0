// Actions: the buttons for those who have the right, and the dialog that confirms each.

import { html, nothing } from "./vendor/lit-html/lit-html.js";
import { model } from "./model.js";
import { command, commandLine, jobNumber, number, plural, sign, taskWords } from "./parts.js";
import { read } from "./reads.js";
import { problems } from "./sections.js";
import { act, randomDigits } from "./stream.js";

const DONE_MS = 8000;

/** Fields of a dialog: [name, label, type, first value, largest number]. The limits are those of features/page/actions.py. */
const REASON = ["reason", "Reason, shown to others", "text", ""];
const DEADLINE = ["deadline_s", "Deadline in seconds", "number", 0, 365 * 24 * 3600];
const MAX_INSTANCES = 2 ** 31;

// An action has a `label`, a `question`, its `effect` (a text, or a function of `ui` that gives the present one), the
// request's `body`, and the `words` of the same command.

function ofService({ id, name, progress: p }) {
  const one = (verb, label, question, effect, more) => ({ label, question, effect, body: { do: verb, id }, words: () => ["service", verb, jobNumber(id)], ...more });
  return [
    !p.scaling && one("scale", "Scale", `Scale ${name}?`, `It wants ${plural(p.wanted, "instance", "instances")} now. Surplus instances are stopped; the others keep running.`, {
      fields: [["instances", "Instances", "number", p.wanted, MAX_INSTANCES]],
      words: ({ instances }) => ["service", "scale", jobNumber(id), `${instances}`],
    }),
    one("restart", "Restart", `Restart ${name}?`, "Every instance is replaced by a new one of the same version, as in an update."),
    p.faults.some((fault) => !["unplaced", "crashing"].includes(fault.kind)) && one("retry", "Retry now", `Retry ${name} now?`, "Instances that wait after failures, or were given up, start at once. A stopped update continues."),
    p.can_roll_back && one("rollback", "Roll back", `Roll back ${name}?`, `Version ${p.version} is replaced, instance by instance, by the last earlier version that ran well.`, {
      body: { do: "rollback", id, version: p.version },
    }),
    one("remove", "Remove", `Remove ${name}?`, "All its instances are stopped, and the cluster forgets its specification. Volumes stay.", { typed: name }),
  ];
}

function ofCronJob({ id, name, progress: p }) {
  const one = (verb, label, question, effect) => ({ label, question, effect, body: { do: verb, id }, words: () => ["cron", verb, jobNumber(id)] });
  return [
    one("trigger", "Run now", `Run ${name} now?`, "This adds one run, and does not change the schedule."),
    p.next_run_us
      ? one("suspend", "Suspend", `Suspend ${name}?`, "No run starts until it is resumed. Active runs continue.")
      : one("resume", "Resume", `Resume ${name}?`, "It follows its schedule again. Times that have passed are not run."),
  ];
}

function dependentsText(ui, id) {
  const found = read(ui, { what: "dependents", id });
  if (!found) return "Looking for jobs that wait for it …";
  if (found.error) return "Whether other jobs wait for it is not known.";
  const names = found.map((one) => `${one.name} (${one.number})`).join(", ");
  return names && `It is awaited by ${names}: a job that needs its success will not run.`;
}

function ofFramework(f) {
  if (f.ended) return [];
  if (f.progress && f.connected && ["service", "cron"].includes(f.kind)) return (f.kind === "cron" ? ofCronJob : ofService)(f);
  const label = "Cancel";
  const ends = f.tasks ? `This kills ${plural(f.tasks, "task")}, and no more start.` : "None of its tasks runs, and none will start.";
  const effect = (ui) => `${ends} ${dependentsText(ui, f.id)} It cannot be undone.`;
  return [{ label, question: `${label} ${f.name}?`, effect, body: { do: "teardown", id: f.id }, words: () => ["cancel", `${f.number}`], typed: f.kind === "batch" ? "" : f.name }];
}

function ofTask({ task_id: task, framework_id: id, framework, kind }) {
  const one = (verb, label, effect, ...options) => ({ label, question: `${label}: ${task}?`, effect, body: { do: verb, id, task }, words: () => ["kill", ...taskWords(task, id), ...options] });
  const next = { service: "starts a new instance", batch: "runs it again" }[kind] ?? "is told, and may start another";
  return [
    one("kill", "Kill", `The task gets TERM, and KILL after its grace period. Then ${framework} ${next}.`),
    kind === "batch" && one("cancel", "Kill for good", `The task is killed, and ${framework} does not run it again. What needs its success is cancelled too.`, "--for-good"),
  ];
}

function ofHost({ id, name, cordon, state }) {
  const isSetAside = problems().some((one) => one.agent_id === id && ["agent-quarantined", "agent-withheld"].includes(one.kind));
  const one = (verb, label, effect, fields) => ({
    label, question: `${label} ${name}?`, effect, fields, body: { do: verb, id, cordon },
    words: ({ reason, deadline_s }) => [verb, name, ...(deadline_s ? ["--deadline", `${deadline_s}s`] : []), ...(reason ? ["--reason", reason] : [])],
  });
  return state === "gone" ? [] : [
    (cordon || isSetAside) && one("uncordon", cordon ? "Uncordon" : "Release", `The host gets new tasks again. This ${cordon ? "also ends a drain" : "ends its quarantine early"}.`),
    !cordon && one("cordon", "Cordon", "No new task starts on the host. Running tasks stay.", [REASON]),
    !cordon?.drain && one("drain", "Drain", "No new task starts on the host. Services start replacements first. Other tasks are killed at the deadline, and batches run them again.",
      [DEADLINE, REASON]),
  ];
}

// -- the dialog

/** The action being confirmed. It is a copy, so an update of the page cannot change what was asked. */
let asked = null;
let done = "";
let forgetting;
const dialog = () => document.querySelector("#confirm");

function ask(ui, action) {
  const values = Object.fromEntries((action.fields ?? []).map(([name, , , value]) => [name, value]));
  asked = { ...action, values, key: randomDigits(), entered: "", mistake: "", isSent: false, refusal: "" };
  ui.redraw();
}

async function send(ui, event) {
  event.preventDefault();
  if (!asked || asked.isSent) return; // the button is disabled only when the page is next painted
  const own = Object.assign(asked, { isSent: true, refusal: "" });
  ui.redraw();
  const { text, isDone, isFinal } = await act({ ...own.body, ...own.values }, own.key);
  if (isFinal) own.key = randomDigits(); // the old key would only get the same refusal again
  Object.assign(own, { isSent: isDone, refusal: isDone ? "" : text });
  if (isDone || asked !== own) {
    done = html`${sign(isDone ? "good" : "critical")} <span>${text}</span> <small><code>${commandLine(...own.words(own.values))}</code></small>`;
    clearTimeout(forgetting);
    if (isDone) forgetting = setTimeout(() => ((done = ""), ui.redraw()), DONE_MS);
    if (asked === own) dialog().close();
  }
  ui.redraw();
}

function enter(ui, [name, , type, , most], input) {
  const isNumber = type === "number";
  asked.values[name] = isNumber ? input.valueAsNumber : input.value;
  if (isNumber) asked.mistake = input.validity.valid ? "" : `Give a whole number from 0 to ${number(most)}.`;
  ui.redraw();
}

/** The second click of a double click confirms nothing: the first has opened the dialog, or has sent the action. */
const ignoreSecondClick = (event) => event.detail > 1 && event.preventDefault();

function form(ui) {
  const { label, question, effect, fields = [], typed, values, entered, mistake, isSent, refusal, words } = asked;
  const field = (one) => {
    const [, text, type, first, most] = one;
    return html`<label>${text}<input type=${type} min="0" max=${most ?? nothing} maxlength="200" ?required=${type === "number"} value=${first}
      @input=${({ target }) => enter(ui, one, target)} /></label>`;
  };
  return html`<form @submit=${(event) => send(ui, event)}>
    <h2 id="question">${question}</h2><p id="effect">${typeof effect === "function" ? effect(ui) : effect}</p>${fields.map(field)}
    ${typed ? html`<label>Type its name to confirm<input type="text" autocomplete="off" @input=${({ target }) => ((asked.entered = target.value), ui.redraw())} /></label>` : nothing}
    ${mistake ? nothing : command(commandLine(...words(values)))}
    <p role="alert" class="badtext">${mistake || refusal}</p>
    <div class="actions"><small>Audited as <b>${model.rights?.name}</b></small>
      <button type="button" ?autofocus=${!fields.length && !typed} @click=${() => dialog().close()}>Close</button>
      <button class="confirm" @click=${ignoreSecondClick} ?disabled=${isSent || mistake || (typed && entered !== typed)}>${isSent ? "Waiting …" : label}</button></div></form>`;
}

/** The dialog and the result of the last action. Call `showDialog` after rendering this. */
export const confirmation = (ui) => html`<div role="status">${done ? html`<p class="done">${done} <button @click=${() => ((done = ""), ui.redraw())}>dismiss</button></p>` : nothing}</div>
  <dialog id="confirm" aria-labelledby="question" aria-describedby="effect" @close=${() => ((asked = null), ui.redraw())}>${asked ? form(ui) : nothing}</dialog>`;

export function showDialog() {
  if (asked && !asked.isShown) dialog().showModal();
  if (asked) asked.isShown = true;
}

/** Buttons for a reader who `may` act. Other readers get the commands, for somebody who may. */
function offer(ui, may, all) {
  const actions = all.filter(Boolean);
  if (!actions.length || !model.rights) return nothing;
  if (may) return html`<div class="actions" role="group" aria-label="Actions">${actions.map((one) => html`<button @click=${() => ask(ui, one)}>${one.label}</button>`)}</div>`;
  const line = (one) => command(commandLine(...one.words(Object.fromEntries((one.fields ?? []).map(([name, , , value]) => [name, value])))));
  return html`<details class="commands"><summary>Commands to change it</summary>${actions.map(line)}</details>`;
}

const mayKill = (owner) => model.rights?.kill || (model.rights?.own && model.rights.name === owner);

export const frameworkActions = (ui, f) => offer(ui, mayKill(f.principal), ofFramework(f));
export const taskActions = (ui, task) => offer(ui, mayKill(task.principal), ofTask(task));
export const hostActions = (ui, host) => offer(ui, model.rights?.hosts, ofHost(host));

// Small pieces that all views share: addresses, numbers, times, signs, commands, lists.

import { html, nothing, svg } from "./vendor/lit-html/lit-html.js";
import { repeat } from "./vendor/lit-html/directives/repeat.js";
import { VARIABLES } from "./chosen_cluster.js";
import { colourOf, nowUs } from "./model.js";

/** The address of a page. Names may hold any character. */
export const to = (...parts) => `#/${parts.map(encodeURIComponent).join("/")}`;
export const filtered = (page, q) => `#/${page}?${new URLSearchParams({ q })}`;
export const hostLink = (host) => `${to("hosts", host.name)}?agent=${host.number}`;
/** The number in a job's id, which commands take in its place. */
export const jobNumber = (id) => id.replace(/^\w+-0*(\d+)(-\w+)?$/, "$1");
/** A command line whose words a shell reads as they are, whatever a task is called. */
export const commandLine = (...words) =>
  ["mesos-actor", ...words.map((word) => (/^[\w.@%+=:,/-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`))].join(" ");

const format = new Intl.NumberFormat("en", { maximumFractionDigits: 2 }).format;
export const number = (x) => format(x >= 100 ? Math.round(x) : x);
export const plural = (n, one, many = `${one}s`) => `${number(n)} ${n === 1 ? one : many}`;
export const RESOURCES = ["CPUs", "Memory", "GPUs"];
export function bytes(count) {
  const power = Math.min(5, Math.max(0, Math.floor(Math.log2(count) / 10)));
  const size = count / 1024 ** power;
  return `${number(size < 100 ? +size.toPrecision(3) : size)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}
/** An amount of KINDS[kind]; memory comes in MiB. */
export const amount = (x, kind) => (kind === 1 && x ? bytes(x * 2 ** 20) : number(x));

export function span(us) {
  const s = Math.max(0, Math.round(us / 1e6));
  if (s < 60) return `${s} s`;
  if (s < 3600) return `${Math.floor(s / 60)} min`;
  if (s < 86400) return `${Math.floor(s / 3600)} h ${Math.floor((s % 3600) / 60)} min`;
  return `${Math.floor(s / 86400)} d ${Math.floor((s % 86400) / 3600)} h`;
}
export const since = (us) => (us ? span(nowUs() - us) : "");
const timeOfDay = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" }).format;
const day = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" }).format;
/** The browser's local time, with the day unless it is today. */
export function clock(us, seconds = true) {
  const [time, date] = [timeOfDay(us / 1000), day(us / 1000)];
  return `${date === day(nowUs() / 1000) ? "" : `${date} `}${seconds ? time : time.slice(0, 5)}`;
}
/** The time of a cron job's run, in the job's own zone: "2026-12-24 02:30 +01:00". */
export const scheduledTime = (iso = "") => iso.replace(/^(.{10})T(\d\d:\d\d)(?::00)?(:\d\d)?/, "$1 $2$3 ");

// Each state has a shape of its own, so that no meaning depends on colour.
const SHAPES = {
  critical: svg`<circle cx="8" cy="8" r="7" fill="currentColor"/><path d="M8 4v5M8 11v1.6" stroke="var(--page)" stroke-width="2"/>`,
  warning: svg`<path d="M8 2 15 14H1Z" fill="none" stroke="currentColor" stroke-width="1.7" stroke-linejoin="round"/><path d="M8 6.4v3.4M8 11.2v1.3" stroke="currentColor" stroke-width="1.6"/>`,
  good: svg`<path d="m3 8.5 3.2 3.2L13 5" fill="none" stroke="currentColor" stroke-width="1.8"/>`,
  running: svg`<circle cx="8" cy="8" r="3.5" fill="currentColor"/>`,
  waiting: svg`<circle cx="8" cy="8" r="5.5" fill="none" stroke="currentColor" stroke-width="1.6"/><path d="M8 4.8V8l2.2 1.6" fill="none" stroke="currentColor" stroke-width="1.6"/>`,
  failed: svg`<path d="m4 4 8 8M12 4l-8 8" stroke="currentColor" stroke-width="2.2"/>`,
  away: svg`<circle cx="8" cy="8" r="5" fill="none" stroke="currentColor" stroke-width="1.6" stroke-dasharray="2.6 2"/>`,
  drained: svg`<path d="M3 3h10v10H3ZM3 8l5-5M3 13 13 3M8 13l5-5" fill="none" stroke="currentColor" stroke-width="1.3"/>`,
  lead: svg`<path d="m8 1.5 2 4.3 4.6.6-3.4 3.2.9 4.7L8 12l-4.1 2.3.9-4.7L1.4 6.4 6 5.8Z" fill="currentColor"/>`,
};
/** State -> [shape, tone]. */
const SIGNS = {
  critical: ["critical", "bad"],
  unhealthy: ["critical", "bad"],
  "no answer": ["critical", "bad"],
  failed: ["failed", "bad"],
  unreachable: ["away", "bad"],
  dropped: ["away", "bad"],
  error: ["failed", "bad"],
  failing: ["failed", "warn"],
  warning: ["warning", "warn"],
  disconnected: ["away", "warn"],
  away: ["away", "warn"],
  waiting: ["waiting", "warn"],
  starting: ["waiting"],
  staging: ["waiting"],
  stopping: ["waiting"],
  killing: ["waiting"],
  good: ["good", "good"],
  finished: ["good"],
  follower: ["good"],
  killed: ["failed"],
  cancelled: ["failed"],
  pending: ["waiting", "warn"],
  scheduled: ["waiting"],
  idle: ["good"],
  skipped: ["away"],
  missed: ["away", "bad"],
  queued: ["waiting"],
  stopped: ["good"],
  gone: ["failed"],
  gone_by_operator: ["failed"],
  running: ["running"],
  active: ["running"],
  cordoned: ["drained"],
  draining: ["drained"],
  drained: ["drained"],
  leader: ["lead"],
};

export function sign(state) {
  const [shape, tone] = SIGNS[state] ?? SIGNS.warning;
  return html`<svg class="sign ${tone ?? ""}" viewBox="0 0 16 16" aria-hidden="true">${SHAPES[shape]}</svg>`;
}
export const stateWord = (state, word = state) => html`<span class="state">${sign(state)}${word}</span>`;

export const roleText = (role) => (role === "*" ? "default" : role || "other roles");
export const swatch = (role) => html`<i class="swatch" style="background:${colourOf(role)}"></i>`;
export const roleName = (role) => html`<span class="role">${swatch(role)}${roleText(role)}</span>`;

/** `parts` are [size, class, colour]. */
export const bar = (parts, total, label) =>
  html`<span class="bar" role="img" aria-label=${label}
    >${parts.map(([size, kind, colour]) =>
      size > 0 ? html`<i class=${kind} style="width:${(100 * size) / total}%;${colour ? `background:${colour}` : ""}"></i>` : nothing,
    )}</span
  >`;

async function copy({ currentTarget: button }) {
  const code = button.previousElementSibling;
  try {
    await navigator.clipboard.writeText(code.textContent);
    button.textContent = "copied";
  } catch {
    getSelection().selectAllChildren(code); // there is no clipboard over plain HTTP
    button.textContent = document.execCommand("copy") ? "copied" : "selected";
  }
  setTimeout(() => (button.textContent = "copy"), 1500);
}
/** The words for this very task: the id of a first attempt, `train.3`, would mean the instance's latest attempt. */
export const taskWords = (task, id) => [task.replace(/^((?:(?!\.\d+\.\d).)+\.\d+)(:[\w-]+)?$/, "$1.0$2"), "--job", jobNumber(id)];

export const command = (text) => shownCommand(text?.startsWith("mesos-actor ") ? VARIABLES + text : text);
const shownCommand = (text) =>
  text ? html`<span class="command"><code>${text}</code><button type="button" @click=${copy} aria-label="Copy the command ${text}">copy</button></span>` : nothing;

export const fact = (name, value) => (value === "" || value === undefined || value === null || value === false ? nothing : html`<dt>${name}</dt><dd>${value}</dd>`);

/** `heads` are [title, class]. The first cell of a row is its heading. On a phone, the cells of a row that `isStacked` are below each other. */
export const table = (label, heads, rows, isStacked = heads.length > 4) => html`<div class="scroll ${isStacked ? "stacked" : ""}" tabindex="0" role="region" aria-label=${label}><table>
  <thead><tr>${heads.map(([title, kind]) => html`<th class=${kind ?? ""}>${title}</th>`)}</tr></thead>
  <tbody>${rows.map((cells) => html`<tr>${cells.map((cell, c) => (c ? html`<td class=${heads[c][1] ?? ""} data-title=${heads[c][0]}><span>${cell}</span></td>` : html`<th>${cell}</th>`))}</tr>`)}</tbody></table></div>`;

/** A task's id that is cut in its middle if it must be, because ids differ at their ends. */
export function taskName(id) {
  const at = id.search(/(\.\d+)+(:[\w-]+)?$|.{1,6}$/);
  return html`<span class="unseen">${id}</span><span class="cut" aria-hidden="true" title=${id}><span>${id.slice(0, at)}</span>${id.slice(at)}</span>`;
}

/** Returns a template for any of these items. What all of them begin with, such as a folder, is cut first. */
export function itemName(items) {
  const [first] = items;
  let length = first.length;
  for (const item of items) while (!item.startsWith(first.slice(0, length))) length -= 1;
  const shared = first.slice(0, length).replace(/[^\s/]*$/, "");
  return (item) => item && html`<code class="cut"><span>${shared}</span><b>${item.slice(shared.length)}</b></code>`;
}

export const empty = (text) => html`<p class="empty">${text}</p>`;

export const page = (name, title, note, ...rest) =>
  html`<main class=${name}><header class="title"><h1>${title}</h1><p>${note}</p></header>${rest}</main>`;

export const filter = (ui, hint, name = "q") =>
  html`<input class="filter" type="search" placeholder=${hint} aria-label="Filter: ${hint}" .value=${ui.params[name] ?? ""}
    @input=${({ target }) => ui.set({ [name]: target.value })} @keydown=${({ key, target }) => key === "Escape" && ui.set({ [name]: (target.value = "") })}
    autocomplete="off" spellcheck="false" />`;

/** Buttons that set the parameter `name` to one of `choices`, which are [value, label]. `change` is `ui.set` or `ui.go`. */
export const chips = (ui, label, name, choices, change = ui.set) =>
  html`<div class="chips" role="group" aria-label=${label}>${choices.map(
    ([value, text]) => html`<button aria-pressed=${(ui.params[name] ?? "") === value} @click=${() => change({ [name]: value })}>${text}</button>`,
  )}</div>`;

/** Buttons that add `state:…` to the filter, or remove it. */
export function stateChips(ui, states) {
  const q = ui.params.q ?? "";
  const chosen = q.match(/state:(\w+)/)?.[1];
  const toggled = (state) => `${q.replace(/\s*state:\w*/, "")}${chosen === state ? "" : ` state:${state}`}`.trim();
  return html`<div class="chips" role="group" aria-label="State">${states.map(
    (state) => html`<button aria-pressed=${chosen === state} @click=${() => ui.set({ q: toggled(state) })}>${stateWord(state)}</button>`,
  )}</div>`;
}

/** Split a filter into the values of `name:value` for these names, and the other `words`. */
export function parseFilter(text, ...names) {
  const values = {};
  const words = (text ?? "").replace(new RegExp(`(?:^|\\s)(${names.join("|")}):(\\S*)`, "g"), (_, name, value) => {
    values[name] = value;
    return "";
  });
  return { ...values, words: words.trim() };
}

export const scroll = { top: 0, held: null };

/** While the list is scrolled or has the focus, its rows are updated but keep their order. */
function steady(items, key) {
  const isRead = scroll.top > 0 || document.activeElement?.closest(".list");
  if (!isRead || !scroll.held) return (scroll.held = items);
  const newest = new Map(items.map((item) => [key(item), item]));
  const kept = scroll.held.map((item) => newest.get(key(item)) ?? item);
  for (const item of kept) newest.delete(key(item));
  return (scroll.held = [...kept, ...newest.values()].slice(0, Math.max(items.length, kept.length)));
}

/**
 * A table of any length, of which only the visible rows are in the document. `columns` are [title, width, class, cell],
 * and `cell(item)` gives a template. The first cell is the row's link, if it has one. `whole(item)` gives the texts that may be cut, for a tooltip.
 */
export function list(ui, { label, columns, items, key, link, whole = () => [] }) {
  const high = innerWidth <= 720 ? 62 : 40;
  const rows = steady(items, key);
  const from = Math.max(0, Math.floor(scroll.top / high) - 8);
  const seen = rows.slice(from, from + Math.ceil(innerHeight / high) + 16);
  const onscroll = (event) => {
    scroll.top = event.target.scrollTop;
    ui.redraw();
  };
  const widths = (some) => some.map((column) => column[1]).join(" ");
  const fewer = columns.filter((column) => !column[2].includes("extra"));
  return html`<div class="list" role="table" aria-label=${label} aria-rowcount=${rows.length + 1}
      style="--columns:${widths(columns)};--fewer:${widths(fewer)};--high:${high}px;--rows:${rows.length}" @scroll=${onscroll}>
    <div class="row head" role="row">${columns.map(([title, , kind]) => html`<span role="columnheader" class=${kind}>${title}</span>`)}</div>
    <div role="rowgroup" style="height:${rows.length * high}px;padding-top:${from * high}px">
      ${repeat(seen, key, (item, i) => html`<div class="row" role="row" aria-rowindex=${from + i + 2}>
        ${columns.map(([, , kind, cell], c) => html`<span role="cell" class=${kind}>${c ? cell(item) : html`<a data-row href=${link(item) ?? nothing} title=${whole(item).filter(Boolean).join("\n") || nothing}>${cell(item)}</a>`}</span>`)}
      </div>`)}
    </div>
  </div>`;
}

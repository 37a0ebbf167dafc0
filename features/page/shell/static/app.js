// The address, the keys, and the loop that paints four times a second.

import { html, nothing, render } from "./vendor/lit-html/lit-html.js";
import { confirmation, showDialog } from "./actions.js";
import { UseChart } from "./chart.js";
import * as cluster from "./cluster.js";
import { HostMap } from "./map.js";
import { KINDS, colourOf, isSmall, model, take } from "./model.js";
import { clock, page, scroll, sign } from "./parts.js";
import { queue } from "./queue.js";
import { forget } from "./reads.js";
import { finder } from "./search.js";
import { placeOf, problems } from "./sections.js";
import { follow, hasToken, linkRefusal, otherMasters, signOut } from "./stream.js";
import { task, tasks } from "./tasks.js";
import * as work from "./work.js";

/** The first part of an address -> its title, its key after `g`, its template, and the server's view for it. */
const PAGES = {
  "": ["Overview", "o", cluster.overview, { view: "overview" }],
  jobs: ["Jobs", "j", work.jobs, { view: "frameworks" }],
  queue: ["Queue", "q", queue, { view: "queue" }],
  tasks: ["Tasks", "t", tasks, { view: "tasks" }],
  actors: ["Actors", "a", work.actors, { view: "frameworks", kinds: "actors" }],
  hosts: ["Hosts", "h", cluster.hosts, { view: "hosts" }],
  roles: ["Roles", "r", cluster.roles, { view: "roles" }],
  masters: ["Masters", "m", cluster.masters, { view: "masters" }],
  events: ["Events", "e", cluster.events, { view: "events" }],
};
/** Other first parts that lead to the jobs. */
const KINDS_OF_JOBS = ["services", "batches", "frameworks"];
/** The parameters of an address that each of the server's views reads. */
const SENT = { overview: ["resource", "range"], roles: ["resource", "range"], frameworks: ["q"], tasks: ["q", "limit"], events: ["q", "at_s", "all"], host: ["limit"] };
const TEXT_MS = 250;
const TYPING_MS = 150;
const HIDDEN_MS = 5000; // a browser opens only six connections to a server, so a hidden tab gives its own up
const MAX_TILES_PER_FRAME = 1500;

const $ = (selector) => document.querySelector(selector);
const say = (text) => ($("#say").textContent = text);

const ui = {
  path: [""],
  params: {},
  kind: 0,
  role: null,
  point: null,
  following: true,
  redraw: () => draw(true),
  hint(role) {
    ui.role = role ?? ui.params.role ?? null;
    draw(true);
  },
  /** Change parameters of the address; an empty value removes one. */
  set(changes, keepsScroll = false) {
    history.replaceState(null, "", ui.address(changes));
    route("q" in changes ? TYPING_MS : 0, keepsScroll);
  },
  /** Like `set`, but as a step that the browser's Back undoes. */
  go(changes) {
    location.hash = ui.address(changes);
  },
  address(changes) {
    const pages = "q" in changes ? "" : ui.params.pages;
    const params = Object.entries({ ...ui.params, pages, ...changes }).filter(([, value]) => value);
    const query = new URLSearchParams(params).toString().replaceAll("%3A", ":").replaceAll("%2F", "/");
    return `${location.hash.split("?")[0] || "#/"}${query && `?${query}`}`;
  },
  toEnd() {
    ui.following = true;
    draw(true);
  },
  toStart() {
    ui.following = false;
    $(".log pre")?.scrollTo(0, 0);
  },
  logScroll({ target }) {
    ui.following = target.scrollHeight - target.scrollTop - target.clientHeight < 30;
    draw(true);
  },
};

// -- the address and the stream

function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part; // typed by hand
  }
}

/** The template for the address, and the query of the view that it needs. */
function destination() {
  const [section, id, taskId] = ui.path;
  if (!id) return PAGES[section].slice(2);
  if (section === "tasks") return [task, { view: "task", id, task: taskId ?? "" }];
  if (section === "events") return [cluster.events, { view: "events", step: id }];
  if (section === "hosts") return [cluster.host, { view: "host", id: ui.params.agent ? `#${ui.params.agent}` : id }];
  return [work.job, { view: "framework", id }];
}

let template, subject, query, stop, opening;

function open() {
  stop?.();
  stop = follow(
    () => ({ ...JSON.parse(query), hosts: model.cursor }),
    (name, data) => {
      const isFirst = (name in model && !model[name]) || (name === "summary" && !model.summary.problems) || name === "denied";
      take(name, data);
      draw(isFirst);
    },
  );
}

function route(delayMs = 0, keepsScroll = false) {
  const [path, search] = location.hash.replace(/^#\/?/, "").split("?");
  ui.path = path.split("/").map(decoded);
  if (KINDS_OF_JOBS.includes(ui.path[0])) ui.path[0] = "jobs";
  if (!Object.hasOwn(PAGES, ui.path[0])) ui.path = [""];
  ui.params = Object.fromEntries(new URLSearchParams(search));
  ui.kind = Math.max(0, KINDS.indexOf(ui.params.resource));
  ui.role = ui.params.role ?? null;
  if (!keepsScroll) {
    Object.assign(scroll, { top: 0, held: null });
    $(".list")?.scrollTo(0, 0);
  }
  let asked;
  [template, asked] = destination();
  const isElsewhere = subject !== (subject = JSON.stringify(asked));
  if (isElsewhere) {
    Object.assign(model, { view: null, usage: null, where: null });
    ui.following = true;
    forget();
    // Views share their outer elements, which would keep the position.
    for (const box of document.querySelectorAll("html, main, main *")) box.scrollTo(0, 0);
  }
  for (const name of SENT[asked.view] ?? []) if (ui.params[name]) asked = { ...asked, [name]: ui.params[name].slice(0, 200) };
  if (query !== (query = JSON.stringify(asked))) {
    clearTimeout(opening);
    if (delayMs) opening = setTimeout(open, delayMs);
    else open();
  }
  draw(true);
}

// -- the frame of every view

const isDark = () => (localStorage.getItem("theme") ?? (matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light")) === "dark";
function applyTheme() {
  document.documentElement.style.colorScheme = localStorage.getItem("theme") ?? "";
  draw(true);
}
function turnTheme() {
  if (localStorage.getItem("theme")) localStorage.removeItem("theme");
  else localStorage.setItem("theme", isDark() ? "light" : "dark");
  applyTheme();
}

const KEYS = [
  ["/", "search everything"],
  ["j  k", "next, previous"],
  ["Enter", "open"],
  ["u", "back"],
  ["f", "filter this list"],
  ["g, then a letter", "go to the page that begins with it"],
  ["d", "dark or light"],
  ["?", "this help"],
];
const help = html`<dialog id="help" aria-label="Keys"><h2>Keys</h2><dl>${KEYS.map(([key, what]) => html`<dt><kbd>${key}</kbd></dt><dd>${what}</dd>`)}</dl>
  <p>The address holds the view and its filter, so it can be shared. Buttons appear for what you may change, and ask before they act.</p>
  <form method="dialog"><button autofocus>close</button><button type="button" @click=${turnTheme}>dark or light</button></form></dialog>`;

function tab([path, [title]]) {
  const wrong = model.summary ? problems().filter((one) => placeOf(one)[0] === path) : [];
  const isUrgent = wrong.some((one) => one.severity === "critical");
  const badge = html`<em class=${isUrgent ? "bad" : ""}>${wrong.length}${isUrgent ? "!" : ""}<span class="unseen"> problems</span></em>`;
  return html`<a href="#/${path}" aria-current=${ui.path[0] === path ? "page" : nothing}>${title}${wrong.length ? badge : nothing}</a>`;
}

/** The same view at the other masters, for a page that cannot go on there by itself. */
function elsewhere() {
  const link = (origin) => html` <a class="inline" href=${origin + location.pathname + location.hash}>${new URL(origin).host}</a>`;
  return otherMasters().length ? html` The other masters serve this page too:${otherMasters().map(link)}` : nothing;
}

/** Why the data is not current, or nothing. */
function outage() {
  const asOf = model.summary && model.heardAt ? ` The data is from ${clock(model.heardAt)}.` : "";
  if (model.refusal) return model.refusal + asOf;
  if (!model.connected) return model.output ? html`The page's server does not answer; trying again.${asOf}${elsewhere()}` : "";
  return model.hasLeader ? "" : `No leading master answers. Running tasks continue, but nothing new starts.${asOf}`;
}

async function leave() {
  const deny = (reason) => (take("denied", reason), draw(true));
  stop?.();
  deny("Signing out …");
  deny(await signOut());
}

let unusedLink = "";
linkRefusal.then((reason) => (unusedLink = hasToken() ? reason : ""));

/** A link that has failed must not pass for the one that has signed this browser in. */
function linkNotice() {
  if (!unusedLink || !model.rights) return nothing;
  return html`<p class="done">${sign("warning")} You are still signed in as <b>${model.rights.name}</b>, and not by this link. ${unusedLink}
    <button @click=${() => ((unusedLink = ""), draw(true))}>dismiss</button></p>`;
}

/** Whose key this is, and which cluster's leader answers. */
function identity() {
  const name = model.rights?.name;
  if (!name) return nothing;
  return html`<span class="who" title="You, and the leading master"><b>${name === "cluster" ? "the cluster's key" : name}</b>${model.hasLeader ? model.summary?.leader : nothing}</span>
    ${hasToken() ? html`<button class="leave" @click=${leave}>Sign out</button>` : nothing}`;
}

function shell() {
  const isReady = model.summary && (model.view || (template === cluster.overview && !isSmall()));
  const warning = outage();
  // Of all old data, the masters' states mislead most: the one that has stopped answering may have been the leader.
  const failure = template === cluster.masters && model.view && !model.connected ? "Their states are not known now." : model.view?.failure;
  return html`<header class="top">
      <a class="home" href="#/" title="cluster ${model.summary?.cluster_id ?? ""}">mesos-actor</a>
      <nav aria-label="Pages">${Object.entries(PAGES).map(tab)}</nav>
      ${finder(ui)}${identity()}
      <span class="live ${warning ? "off" : ""}">${sign(warning ? "away" : "running")}${warning ? "stale" : "live"}</span>
      <button class="keys" @click=${() => $("#help").showModal()} aria-label="Keys and help">?</button>
    </header>
    <div role="status">${warning ? html`<p class="outage">${sign("critical")} ${warning}</p>` : nothing}${linkNotice()}</div>${confirmation(ui)}
    ${isReady && !failure ? template(ui) : page("", PAGES[ui.path[0]][0], failure ?? (warning ? "" : "loading …"))}${help}`;
}

// -- painting

let map, chart, current, announced, timer, isScheduled;
let paintedAt = 0;

function draw(atOnce) {
  if (!atOnce) return void (timer ??= setTimeout(draw, Math.max(0, paintedAt + TEXT_MS - performance.now()), true));
  if (!isScheduled) requestAnimationFrame(paint);
  isScheduled = true;
}

function paint() {
  clearTimeout(timer);
  [timer, isScheduled, paintedAt] = [null, false, performance.now()];
  render(shell(), $("#page"));
  showDialog();
  const urgent = model.summary ? problems().filter((one) => one.severity === "critical") : [];
  document.title = `${urgent.length ? `(${urgent.length}) ` : ""}${ui.path[1] ? $("h1").textContent : PAGES[ui.path[0]][0]} · mesos-actor`;
  if (urgent.length > announced) say(`${urgent.length} critical problems. ${urgent.at(-1).title}`);
  if (model.summary?.problems) announced = urgent.length;
  if (current !== (current = $("nav [aria-current]"))) current.scrollIntoView({ inline: "center", block: "nearest" });
  paintMap();
  if (chart?.box !== $(".chart")) {
    chart?.close();
    chart = $(".chart") && new UseChart($(".chart"), (index) => index !== ui.point && ((ui.point = index), draw(true)));
  }
  chart?.show(ui.role, isDark());
  const log = $(".log pre");
  if (log && ui.following) log.scrollTop = log.scrollHeight;
}

function focusOfMap() {
  const focus = { kind: ui.kind, role: ui.role };
  const { framework } = model.view ?? {};
  if (!framework) return focus;
  focus.colour = colourOf(framework.role);
  const held = new Map();
  for (const [number, cpus] of model.where ?? []) held.set(number, (held.get(number) ?? 0) + cpus);
  return { ...focus, kind: 0, held };
}

function paintMap() {
  if (map?.box !== $(".map")) {
    map?.close();
    map = $(".map") && new HostMap($(".map"), say);
    model.rearranged = true;
  }
  if (map) {
    map.show(focusOfMap(), [ui.kind, ui.role, isDark(), model.view?.framework?.id, model.where]);
    if (model.rearranged) map.lay();
    else if (model.turned) map.pin();
  }
  if (!map || model.rearranged) model.dirty.clear();
  model.rearranged = model.turned = false;
  let painted = 0;
  for (const host of model.dirty) {
    if (++painted > MAX_TILES_PER_FRAME) return draw(true);
    model.dirty.delete(host);
    map.tile(host);
  }
}

// -- keys

let lastKey = "";
addEventListener("keydown", (event) => {
  if (event.target.matches("input") || event.ctrlKey || event.metaKey || event.altKey || $("dialog[open]")) {
    if (event.key === "Escape") event.target.blur?.();
    return;
  }
  const { key } = event;
  const wanted = lastKey === "g" && Object.entries(PAGES).find(([, [, letter]]) => letter === key);
  const field = { "/": "#search", f: ".filter" }[key];
  lastKey = key;
  if (wanted) location.hash = `#/${wanted[0]}`;
  else if (field && $(field)) (event.preventDefault(), $(field).focus());
  else if (key === "?") $("#help").showModal();
  else if (key === "u") history.back();
  else if (key === "d") turnTheme();
  else if (key === "j" || key === "k") {
    const rows = [...document.querySelectorAll("[data-row]")];
    const at = rows.indexOf(document.activeElement);
    rows[at < 0 ? 0 : Math.min(rows.length - 1, Math.max(0, at + (key === "j" ? 1 : -1)))]?.focus();
  }
});

let hiding;
function onVisibility() {
  clearTimeout(hiding);
  if (document.hidden) hiding = setTimeout(() => (stop?.(), (stop = null)), HIDDEN_MS);
  else if (!stop) open();
}
document.addEventListener("visibilitychange", onVisibility);
addEventListener("hashchange", () => {
  route();
  // The link of a report's group filters the tasks, which are further down.
  if (ui.params.q?.startsWith("failure:")) $("[aria-label='Tasks of the job']")?.scrollIntoView();
});
addEventListener("resize", () => ((current = null), draw(true)));
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", applyTheme);
applyTheme();
route();
onVisibility();

// The cluster as the page knows it: all hosts, the summary, and the data of the present view.

import { Lines } from "./lines.js";

export const KINDS = ["cpus", "mem", "gpus"];
export const HOST_STATES = ["unhealthy", "failing", "unreachable", "disconnected", "draining", "cordoned", "drained", "active"];
const MAX_GROUPS = 400;

export const model = {
  summary: null,
  view: null,
  usage: null,
  where: null,
  output: null,
  rights: null,
  hosts: [],
  groups: [],
  hasGpus: false,
  byNumber: new Map(),
  cursor: "",
  /** Hosts whose tiles must be painted again; whether the set of hosts, or a host's state, has changed. */
  dirty: new Set(),
  rearranged: false,
  turned: false,
  connected: false,
  hasLeader: true,
  refusal: "",
  clockOffset: 0,
  heardAt: 0,
};

/** The server's time in microseconds, so that ages are right on a browser with a wrong clock. */
export const nowUs = () => Date.now() * 1000 + model.clockOffset;

// One hue for each top-level role, and one lightness for each role below it. Red is kept for problems.
const HUES = [252, 310, 185, 80, 140, 220, 345, 110, 280, 60];
const SHADES = ["56% 0.115", "70% 0.1", "82% 0.07"];
const families = new Map();
const colours = new Map();
export const GREY = "oklch(66% 0.015 260)";

export function colourOf(role) {
  if (!colours.has(role)) {
    if (!role) return GREY;
    const top = role.split("/")[0];
    if (!families.has(top)) families.set(top, { hue: HUES[families.size], members: 0 });
    const family = families.get(top);
    colours.set(role, family.hue ? `oklch(${SHADES[family.members++ % SHADES.length]} ${family.hue})` : GREY);
  }
  return colours.get(role);
}

/** The colour of a job, on the overview of a small cluster. */
export const jobColour = ({ id, number }) => (id ? `oklch(${SHADES[Math.floor(number / HUES.length) % 2]} ${HUES[number % HUES.length]})` : GREY);
/** A cluster with so few hosts shows its jobs in place of the map. The server has the same number. */
export const isSmall = () => model.hosts.length <= 4;

/** Give out colours in an order that does not depend on which host is painted first. */
function assignColours(roles) {
  Object.keys(roles).slice(0, 30).sort().forEach(colourOf);
}

const groupOf = (attributes) => (attributes.match(/(?:^| )rack:(\S+)/) ?? attributes.match(/(?:^| )zone:(\S+)/))?.[1] ?? "";
export const byName = new Intl.Collator("en", { numeric: true }).compare;

function arrange() {
  const groups = Map.groupBy(model.byNumber.values(), (host) => host.group);
  const all = groups.size > MAX_GROUPS ? [["", [...model.byNumber.values()]]] : [...groups];
  model.groups = all.sort((a, b) => byName(a[0], b[0]));
  for (const [, hosts] of model.groups) hosts.sort((a, b) => byName(a.name, b.name) || a.number - b.number);
  model.hosts = model.groups.flatMap(([, hosts]) => hosts);
  model.rearranged = true;
}

/** An active host that the leader blames for failing tasks is shown as `failing`. */
function settle(host) {
  const state = host.reported === "active" && model.summary?.failing_hosts.includes(host.number) ? "failing" : host.reported;
  if (host.state === state) return;
  host.state = state;
  model.turned = true;
  model.dirty.add(host);
}

function takeHosts({ cursor, whole, rows }) {
  if (whole) model.byNumber.clear();
  let moved = whole;
  for (const [number, name, state, attributes, capacity, tasks, loads] of rows) {
    let host = model.byNumber.get(number);
    if (!host) model.byNumber.set(number, (host = { number }));
    if (host.attributes !== attributes || host.name !== name) {
      moved = true;
      host.group = groupOf(attributes);
    }
    Object.assign(host, { name, reported: state, attributes, capacity, tasks, loads });
    model.hasGpus ||= capacity[2] > 0;
    settle(host);
    model.dirty.add(host);
  }
  model.cursor = cursor;
  if (moved) arrange();
}

export const usedOn = (host, kind) => host.loads.reduce((sum, load) => sum + load[kind + 1], 0);

const newOutput = () => ({ lines: new Lines(), searched: null, notice: "", status: "", ended: new Set() });

function takeOutput({ notice, file, text, skipped_bytes, end }) {
  const output = model.output;
  output.notice = notice ?? "";
  if (!file) return;
  const bytes = Uint8Array.from(text, (character) => character.charCodeAt(0));
  output.lines.write(file, bytes, skipped_bytes);
  if (end) output.ended.add(file);
}

const taskKey = (task) => `${task.framework_id} ${task.task_id}`;

/** Apply one event of the stream. */
export function take(name, data) {
  if (name === "open") Object.assign(model, { connected: true, hasLeader: true, refusal: "", output: newOutput() });
  else if (name === "closed") Object.assign(model, { connected: false, hasLeader: false, refusal: data });
  else if (name === "denied") Object.assign(model, { connected: false, refusal: data, summary: null, view: null, rights: null });
  else if (name === "hosts") takeHosts(data);
  else if (name === "output") takeOutput(data);
  else if (name === "clock") {
    model.clockOffset = data.now_us - Date.now() * 1000;
    model.hasLeader = data.led_us === data.now_us;
    model.heardAt = data.led_us;
  } else if (["summary", "view", "usage", "where", "rights"].includes(name)) {
    // A job's page goes on with another task's output.
    if (name === "view" && data.task && model.view?.task && taskKey(data.task) !== taskKey(model.view.task)) model.output = newOutput();
    const wereFailing = String(model.summary?.failing_hosts ?? "");
    model[name] = data;
    if (name === "summary" && String(data.failing_hosts) !== wereFailing) model.hosts.forEach(settle);
    if (data.roles && name !== "view") assignColours(data.roles);
  }
}

/** The hosts that match all words of a filter, those in trouble first. */
export function findHosts(query) {
  const tests = query
    .toLowerCase()
    .split(/\s+/)
    .filter(Boolean)
    .map((word) => {
      const [, name, value] = word.match(/^(state|role|has):(.*)$/) ?? [];
      if (name === "state") return (host) => host.state === value;
      if (name === "role") return (host) => host.loads.some(([role]) => `${role.toLowerCase()}/`.startsWith(`${value}/`));
      if (name === "has") return (host) => host.capacity[KINDS.indexOf(value)] > 0;
      if (word.includes(":")) return (host) => ` ${host.attributes.toLowerCase()} `.includes(` ${word} `);
      return (host) => host.name.toLowerCase().includes(word) || host.attributes.toLowerCase().includes(word);
    });
  const byState = Map.groupBy(
    model.hosts.filter((host) => tests.every((test) => test(host))),
    (host) => host.state,
  );
  return HOST_STATES.flatMap((state) => byState.get(state) ?? []);
}

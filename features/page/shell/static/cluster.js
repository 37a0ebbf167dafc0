// The views of the cluster: overview, hosts, roles, masters, events.

import { html, nothing } from "./vendor/lit-html/lit-html.js";
import { hostActions } from "./actions.js";
import { HOST_STATES, KINDS, byName, colourOf, findHosts, jobColour, model, nowUs, usedOn } from "./model.js";
import { RESOURCES, amount, bar, bytes, chips, clock, command, empty, fact, filter, filtered, hostLink, list } from "./parts.js";
import { number, page, plural, roleName, roleText, sign, since, span, stateChips, stateWord, swatch, table, to } from "./parts.js";
import { measured, read, readSlowly, rowsOf } from "./reads.js";
import { cutNote, kinds, latest, map, noMatch, problem, problemList, problemsOn, recentEvents, resourceChips, story, taskList, useChart } from "./sections.js";
import { byNeed, jobName, jobState, noJobs, progress } from "./work.js";

const MAX_LEGEND = 16;
const MAX_JOBS = 12;
const MAX_OWN_ENDED = 5;
const FEW_HOSTS = 8; // they fit in one line, which leaves more space for the chart and the events

function legend(ui) {
  const roles = Object.entries(model.summary.roles).filter(([role, used]) => used[ui.kind] > 0 || role === ui.role);
  return html`<div class="legend" role="group" aria-label="Show one role alone">${roles
    .slice(0, MAX_LEGEND)
    .sort(([a], [b]) => a.localeCompare(b))
    .map(([role]) => html`<button aria-pressed=${ui.params.role === role} @click=${() => ui.set({ role: ui.params.role === role ? "" : role })}
      @pointerenter=${() => ui.hint(role)} @pointerleave=${() => ui.hint(null)}>${swatch(role)}${roleText(role)}</button>`)}
    ${roles.length > MAX_LEGEND ? html`<a href="#/roles">and ${roles.length - MAX_LEGEND} more</a>` : nothing}</div>`;
}

function needs() {
  const { problems: known, problem_count } = model.summary;
  if (!known) return html`<h1>${model.hasLeader ? "Asking the leader …" : "No leading master answers"}</h1>`;
  const [urgent, later] = ["critical", "warning"].map((severity) => known.filter((one) => one.severity === severity));
  const title = urgent.length ? `${plural(urgent.length, "problem needs", "problems need")} you now` : later.length ? plural(later.length, "warning") : "No problems";
  return html`<h1>${title}</h1>
    ${urgent.length ? html`<ol>${urgent.map(problem)}</ol>` : nothing}
    ${urgent.length && later.length ? html`<p class="soon">Warnings</p>` : nothing}
    ${later.length ? html`<ol>${later.map(problem)}</ol>` : nothing}
    ${problem_count > known.length ? html`<p>and ${number(problem_count - known.length)} more</p>` : nothing}
    ${known.length ? nothing : html`<p class="calm">${sign("good")} Nothing needs you.</p>`}`;
}

const happened = (most) => html`<section class="latest" aria-label="Latest events">
  <header><h2>What happened</h2><p><a href="#/events">all</a></p></header>
  <ul class="events">${latest(model.view?.stories ?? []).slice(0, most)}</ul></section>`;

const jobSwatch = (job) => html`<i class="swatch" style="background:${jobColour(job)}"></i>`;

/** A host of a small cluster: for each resource, a bar of its jobs, and what they really use. */
function hostCard(ui, { id, number: n, jobs }) {
  const host = model.byNumber.get(n);
  if (!host) return nothing;
  const use = [...measured(ui, host.tasks && !["unreachable", "disconnected"].includes(host.state) ? [id] : []).values()];
  const sum = (field) => use.reduce((total, one) => total + one[field], 0);
  const now = use.length && jobs.every((job) => job.id) ? [use.some((one) => one.cpus !== null) && number(sum("cpus")), bytes(sum("bytes"))] : [];
  const part = (kind) => (job) => {
    const [name, share] = [job.name || "other teams", job.used[kind] / host.capacity[kind]];
    return share > 0 ? html`<a href=${to("jobs", job.id)} tabindex="-1" title="${name}: ${amount(job.used[kind], kind)}" style="width:${100 * share}%;background:${jobColour(job)}"></a>` : nothing;
  };
  const resource = (kind) => html`<p>${RESOURCES[kind]}<small>${usedOf(host, kind)} allocated${now[kind] ? `, ${now[kind]} used` : ""}</small></p>
    <div class="shares" aria-hidden="true">${jobs.map(part(kind))}</div>`;
  return html`<div class="card"><h2><a data-row href=${hostLink(host)}>${host.name}</a><small>${host.state === "active" ? plural(host.tasks, "task") : stateWord(host.state)}</small></h2>
    ${kinds().filter((kind) => host.capacity[kind]).map(resource)}
    <div class="legend">${jobs.slice(0, MAX_LEGEND).map((job) => html`<span>${jobSwatch(job)}${job.name || "other teams"}</span>`)}</div></div>`;
}

function jobList(jobs) {
  const row = (job) => html`<li><a data-row href=${to("jobs", job.id)}>${job.tasks ? jobSwatch(job) : html`<i class="swatch"></i>`}${jobName(job)}</a>
    <small>${job.kind}</small><span>${jobState(job)}</span><span>${job.ended ? html`<time>${since(job.since_us)} ago</time>` : progress(job)}</span></li>`;
  return html`<ul class="jobs">${byNeed(jobs).slice(0, MAX_JOBS).map(row)}</ul>`;
}

/** A member's overview begins with this section. An operator's begins with the problems. */
function ownJobs(ui) {
  if (!model.rights?.is_member) return nothing;
  const owner = model.rights.name;
  const { value, error } = readSlowly(ui, { what: "jobs", owner, live: "", limit: MAX_OWN_ENDED });
  return html`<section class="own" aria-label="Your jobs"><header><h1>Your jobs</h1><p><a href=${filtered("jobs", `owner:${owner}`)}>all</a></p></header>
    ${value?.rows.length ? jobList(value.rows) : empty(value ? noJobs : "")}${error ? html`<p class="more">${error}</p>` : nothing}</section>`;
}

function smallOverview(ui, { jobs, shares }) {
  const isMember = model.rights?.is_member;
  const cards = model.hosts.flatMap((host) => shares.filter((one) => one.number === host.number));
  const listed = jobs.filter((job) => !(job.ended && job.cron_id) && !(isMember && job.principal === model.rights.name));
  const others = html`<section aria-label="Jobs"><header><h2>${isMember ? "Other jobs" : "Jobs"}</h2><p><a href="#/jobs">all</a></p></header>
    ${listed.length ? jobList(listed) : empty(noJobs)}</section>`;
  return html`<main class="overview small">
    <div>${ownJobs(ui)}<section class="wrong" aria-label="Problems">${needs()}</section>
      ${isMember && !listed.length ? nothing : others}
      ${happened(8)}</div>
    <div><section aria-label="Hosts">${shares.length ? cards.map((one) => hostCard(ui, one)) : empty("The cluster has no hosts.")}</section>${useChart(ui)}</div>
  </main>`;
}

export function overview(ui) {
  if (model.view?.shares) return smallOverview(ui, model.view);
  const { leader, used, capacity } = model.summary;
  const share = Math.round((100 * used[ui.kind]) / capacity[ui.kind]) || 0;
  const hasFew = model.hosts.length <= FEW_HOSTS;
  return html`<main class="overview ${hasFew ? "few" : ""}">
    <div class="first" tabindex="0">${ownJobs(ui)}<section class="wrong" aria-label="Problems">${needs()}</section></div>
    <section class="picture" aria-label="All hosts">
      <header><h2>${plural(model.hosts.length, "host")}</h2>
        <p>tasks hold ${share} % of the</p>${resourceChips(ui)}
        <p class="leads"><a href="#/masters">${model.hasLeader ? html`${sign("leader")} ${leader} leads` : html`${sign("critical")} no leader answers`}</a></p></header>
      ${legend(ui)}${map(`Map of ${plural(model.hosts.length, "host")}`)}
    </section>
    ${useChart(ui)}
    ${happened(hasFew ? 16 : 8)}
  </main>`;
}

const usedOf = (host, kind) => `${amount(usedOn(host, kind), kind)} of ${amount(host.capacity[kind], kind)}`;
const useBar = (host, kind) =>
  bar(host.loads.map((load) => [load[kind + 1], "", colourOf(load[0])]), host.capacity[kind], `${usedOf(host, kind)} ${RESOURCES[kind]}`);

function pools(ui) {
  const rows = rowsOf(read(ui, { what: "pools/list" }));
  if (!rows.length) return nothing;

  const count = (row, ...states) => number(row.hosts.filter((host) => states.includes(host.state)).length);
  const numbers = ["Starting", "Busy", "Idle", "Leaving", "Min", "Max", "Host-hours"].map((title) => [title, "num"]);
  const cells = (row) => [
    row.name, row.provider, count(row, "starting"), count(row, "running"), count(row, "idle"), count(row, "draining", "stopping"),
    number(row.min), number(row.max), row.host_hours.toFixed(2), row.problem || (row.removed ? "being removed" : ""),
  ];
  return html`<section>${table("Pools", [["Pool"], ["Provider"], ...numbers, ["Note", "wraps"]], rows.map(cells))}</section>`;
}

/** The keys of the hosts' filter. Each attribute is one. */
function hostKeys() {
  const attributes = model.hosts.flatMap((host) => host.attributes.match(/[^\s:]+(?=:)/g) ?? []);
  return { ...Object.fromEntries(attributes.map((name) => [name, null])), state: HOST_STATES, role: null, has: KINDS };
}

export function hosts(ui) {
  const items = findHosts(ui.params.q ?? "");
  const useColumn = (kind) => [RESOURCES[kind], `minmax(${kind === 1 ? 200 : 130}px,1fr)`, `wide ${kind === 1 ? "extra" : ""}`,
    (host) => (host.capacity[kind] ? html`<span class="roll">${useBar(host, kind)}${usedOf(host, kind)}</span>` : "")];
  const columns = [
    ["Host", "minmax(90px,1fr)", "", (host) => html`<span class="lines">${host.name}</span>`],
    ["State", "120px", "second", (host) => stateWord(host.state)],
    ["Tasks", "70px", "num", (host) => plural(host.tasks, "task")],
    ...kinds().map(useColumn),
    ["Attributes", "minmax(100px,1fr)", "wide extra", (host) => host.attributes],
  ];
  return page(
    "",
    "Hosts",
    ui.params.q ? `${number(items.length)} of ${number(model.hosts.length)} match` : `${number(items.length)}, those in trouble first`,
    pools(ui),
    html`<div class="tools">${filter(ui, "name, or rack:r03  role:ml  has:gpus")}${stateChips(ui, HOST_STATES.filter((state) => model.hosts.some((host) => host.state === state) || ui.params.q?.includes(state)))}</div>`,
    items.length ? list(ui, { label: "Hosts", items, key: (host) => host.number, link: hostLink, columns }) : noMatch(ui, "No host matches.", hostKeys()),
  );
}

/** The deadline of a host's drain, and what `why` says that the drain waits for. */
function drainFacts(ui, { id, cordon }) {
  if (!cordon?.drain) return nothing;
  const deadline = cordon.since_us + 1000 * (cordon.drain.deadline_ms ?? 0);
  const holders = rowsOf(read(ui, { what: "why", host: id })).filter((row) => row.kind === "holder");
  const holder = (row) => html`<div>${number(row.tasks)} of <a class="inline" href=${to("jobs", row.framework_id)}>${row.name}</a>: ${row.text}</div>`;
  return [
    fact("Deadline", `${clock(deadline, false)}, ${deadline > nowUs() ? `in ${span(deadline - nowUs())}` : `${since(deadline)} ago`}`),
    fact("Waits for", holders.length > 0 && holders.map(holder)),
  ];
}

export function host(ui) {
  const { host: h, tasks } = model.view;
  if (!h) return page("", ui.path[1], "The leader knows no such host.");
  const tile = model.byNumber.get(h.number);
  const own = rowsOf(read(ui, { what: "problems", host: h.id }));
  return page(
    "one",
    h.name,
    stateWord(tile?.state ?? h.state),
    html`<section class="facts" tabindex="0" aria-label="Facts">
      ${hostActions(ui, h)}${problemList(own)}
      <dl>
        ${h.conditions.filter((one) => own.every(({ kind }) => kind !== `agent-${one.kind}`)).map((one) => fact(one.kind, `${one.text} (for ${since(one.since_us)})`))}
        ${h.cordon ? fact(h.cordon.drain ? "Drain" : "Cordoned", `${h.cordon.drain ? "requested at" : "since"} ${clock(h.cordon.since_us, false)}${h.cordon.reason ? `: ${h.cordon.reason}` : ""}`) : nothing}
        ${drainFacts(ui, h)}
        ${kinds().map((kind) => fact(RESOURCES[kind], tile?.capacity[kind] > 0 && html`<span class="roll">${useBar(tile, kind)}${usedOf(tile, kind)}</span>`))}
        ${tile?.loads.map(([role, cpus, mem, gpus]) => fact(roleName(role), `${number(cpus)} CPUs, ${amount(mem, 1)}${gpus ? `, ${plural(gpus, "GPU")}` : ""}`))}
        ${fact("Attributes", h.attributes.length > 0 && h.attributes.map((one) => html`<a href=${filtered("hosts", one)}>${one}</a> `))}
        ${fact("Resources", h.resources.replaceAll(";", "; "))}${fact("Isolation", h.warning ? html`<details><summary>${h.isolation}, with a warning</summary>${h.warning}</details>` : h.isolation)}
        ${fact("Address", h.address)}${fact("Version", h.version)}${fact("Id", html`<code>${h.id}</code>`)}
      </dl>
      ${recentEvents(model.view, h.name)}
    </section>
    <section class="rest tall"><header><h2>Tasks</h2><p><a href=${filtered("tasks", `host:${h.name}`)}>filter them</a></p></header>${taskList(ui, tasks, "host")}</section>`,
  );
}

const amountOf = (x, name) => amount(x, name === "mem" || name === "disk" ? 1 : 0);

/** A line for each limit, with the use beside it. */
const limitLines = (limits = {}, used = {}, user = "") =>
  Object.entries(limits).map(([name, limit]) => {
    const words = `${user && `${user} `}${name}: ${amountOf(used[name] ?? 0, name)} of ${amountOf(limit, name)}`;
    return html`<div>${(used[name] ?? 0) >= limit ? stateWord("warning", `${words}, at the limit`) : words}</div>`;
  });
const amountLines = (amounts = {}) => Object.entries(amounts).map(([name, x]) => html`<div>${name}: ${amountOf(x, name)}</div>`);

/** The roles of `shares` and of `quota list`, as a tree. A quota also counts what is reserved for its role. */
function roleTable(ui) {
  const [shares, quotas] = ["shares", "quotas"].map((what) => read(ui, { what }));
  if (!shares?.rows || !quotas?.rows) return empty(shares?.error ?? quotas?.error ?? "");
  const all = new Map(shares.rows.filter((row) => !row.principal).map((row) => [row.role, row]));
  for (const row of quotas.rows) all.set(row.role, { ...all.get(row.role), ...row });
  if (!all.size) return empty("No role uses anything.");

  const name = KINDS[ui.kind];
  const cells = ({ role, held, consumed = held, weight_milli = 1000, guarantees, limits, user_limits, user_consumed = {} }) => {
    const [used, limit] = [consumed[name] ?? 0, limits?.[name]];
    const words = `${amount(used, ui.kind)}${limit === undefined ? "" : ` of ${amount(limit, ui.kind)}`}`;
    const parts = [[used, "", colourOf(role in model.summary.roles ? role : "")], [(limit ?? 0) - used, "free-quota"]];
    return [
      html`<a data-row style="padding-left:${16 * (role.split("/").length - 1)}px" href=${filtered("tasks", `role:${role}`)}>${role}</a>`,
      html`<span class="roll">${bar(parts, Math.max(model.summary.capacity[ui.kind], limit ?? 0), words)}${words}</span>`,
      limitLines(limits, consumed),
      [amountLines(user_limits), Object.entries(user_consumed).map(([user, own]) => limitLines(user_limits, own, user))],
      amountLines(guarantees), html`<span>${number(weight_milli / 1000)}</span>`,
    ];
  };
  const heads = [["Role"], [RESOURCES[ui.kind]], ["Limit"], ["Each user"], ["Guarantee"], ["Weight", "num"]];
  const sorted = [...all.values()].sort((a, b) => byName(a.role.replaceAll("/", " "), b.role.replaceAll("/", " ")));
  return html`${table("Roles", heads, sorted.map(cells))}${cutNote(shares, "shares")}${cutNote(quotas, "quota list")}`;
}

/** The largest holders of a resource, of which there are `count`. `held(job)` says how much one has. */
function holderSection(title, note, { holders, holder_count: count }, column, held) {
  const cells = (job) => [html`<a data-row href=${to("jobs", job.id)}>${jobName(job)}</a>`, held(job), roleName(job.role), job.principal];
  const notes = [note, count > holders.length && `the largest ${holders.length} of ${number(count)}`];
  return html`<section><header><h2>${title}</h2><p>${notes.filter(Boolean).join("; ")}</p></header>
    ${holders.length ? table(title, [["Job"], [column, "num"], ["Role"], ["Owner"]], holders.map(cells), true) : empty("Nobody whose work you may see.")}</section>`;
}

export function roles(ui) {
  const [kind, name] = [ui.kind, RESOURCES[ui.kind]];
  const [used, capacity, away] = ["used", "capacity", "away"].map((sum) => amount(model.summary[sum][kind], kind));
  const lost = model.summary.away[kind] ? `, and ${away} more on hosts that do not answer` : "";
  const custom = (one) => holderSection(`Who holds ${one.name}`, `${number(one.used)} of ${number(one.capacity)} in use`, one, one.name, (job) => number(job.amount));
  return page(
    "roles",
    "Roles and quotas",
    `${used} of ${capacity} ${kind === 1 ? "of memory" : name} in use${lost}; a role includes the roles below it`,
    problemsOn("roles"),
    resourceChips(ui),
    roleTable(ui),
    html`<div class="pair">${useChart(ui)}${holderSection(`Who holds the ${kind === 1 ? "memory" : name}`, "", model.view, name, (job) => amount(job.used[kind], kind))}
      ${model.view.custom.map(custom)}</div>`,
  );
}

export function masters() {
  const { masters: all, elections } = model.view;
  const stateOf = (one) => (one.state === "leader" && !model.hasLeader ? "old leader" : one.state);
  const election = (one, i) => {
    const untilUs = i ? elections[i - 1].time_us : model.hasLeader && nowUs();
    const text = one.cause.replace("tcp://", "").replace(" leads", i || !model.hasLeader ? " led" : " leads");
    return html`<li><time>${clock(one.time_us)}</time><span>${text}${untilUs ? `, for ${span(untilUs - one.time_us)}` : ""}</span></li>`;
  };
  const answering = all.filter((one) => one.state !== "no answer").length;
  const known = (value, text = number) => (value === null || value === undefined ? "unknown" : text(value));
  const row = (one) => [
    one.name,
    html`${stateWord(stateOf(one))}${one.condition ? html`<span class="why">${one.condition}</span>` : nothing}`,
    known(one.term),
    known(one.lag),
    one.state === "leader" ? "" : known(one.silent_ms, (ms) => `${ms < 2000 ? `${ms} ms` : span(ms * 1000)} ago`),
    known(one.applied),
    known(one.log_bytes, bytes),
  ];
  const heads = [["Master"], ["State", "wraps"], ...["Term", "Entries behind", "Answered the leader", "Applied", "Log"].map((title) => [title, "num"])];
  const needed = Math.floor(all.length / 2) + 1;
  return page(
    "masters",
    model.hasLeader ? `${model.summary.leader} leads` : "No leading master answers",
    all.length ? `${answering} of ${plural(all.length, "master")} answering, ${needed} needed` : "",
    problemsOn("masters"),
    all.length ? table("Masters", heads, all.map(row)) : html`<p class="hint">Terms and lag are shown once a master answers. Masters tell them only to the cluster's key.</p>`,
    html`<h2>Elections</h2><ul class="events">${elections.map(election)}</ul>`,
    all.length > 1 && model.hasLeader ? html`<p class="hint">Before you stop the leader, let another master lead: ${command("mesos-actor masters transfer")}</p>` : nothing,
  );
}

const MAX_TIME_S = Date.UTC(9999, 11, 30) / 1000; // a field for a date takes no later one

/** The value of a field for a date and a time, which has no zone. */
function localTime(us) {
  const time = new Date(us / 1000);
  return new Date(time - time.getTimezoneOffset() * 60000).toISOString().slice(0, 16);
}

export function events(ui) {
  const { stories, story_count, oldest_us } = model.view;
  const { at_s = "" } = ui.params;
  const at = /^\d+$/.test(at_s) && at_s <= MAX_TIME_S ? at_s * 1e6 : 0;
  // A year is typed digit by digit, and the field must not be emptied meanwhile.
  const choose = ({ target: { value } }) => (!value || new Date(value) > 0) && ui.set({ at_s: value && new Date(value) / 1000 });
  const isNarrowed = at_s || ui.params.q || ui.path[1];
  let scope = ui.path[1] ? "the events of one line" : "each event with what followed from it";
  if (at_s) scope = at ? `within 5 minutes of ${clock(at, false)}` : "the time in the address is not valid";
  return page(
    "history",
    "What happened",
    `${scope}${oldest_us ? `; the journal begins at ${clock(oldest_us, false)}` : ""}`,
    html`<div class="tools">${filter(ui, "host, job, task or words")}
      <label class="at">around <input type="datetime-local" .value=${at ? localTime(at) : ""} @change=${choose} /></label>
      ${isNarrowed ? nothing : chips(ui, "Routine", "all", [["", "what matters"], ["yes", "the routine too"]])}</div>`,
    stories.length ? html`<ol class="stories">${stories.map((steps) => html`<li><ul class="events">${story(steps)}</ul></li>`)}</ol>` : empty("No such events."),
    story_count > stories.length ? html`<p class="more">The latest ${number(stories.length)} of ${number(story_count)}; a filter finds the others.</p>` : nothing,
  );
}

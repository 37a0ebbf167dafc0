// What tasks have used over their lives, against what they asked for. See protocol/curves.py.

import { html, nothing } from "./vendor/lit-html/lit-html.js";
import { inks } from "./map.js";
import { bytes, number, span, to } from "./parts.js";

const SECONDS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 21600, 43200, 86400, 604800, 2592000, 31536000];

/** A request may be split among reservations, such as `mem(web)`. One task's request is no measure for a shared curve. */
const requestOf = (task, name) => Object.entries(task.curve.is_shared ? {} : task.requested).reduce((sum, [key, value]) => (key.split("(")[0] === name ? sum + value : sum), 0);

const MEASURES = [
  { title: "Memory", text: bytes, used: ([, memory]) => memory, asked: (task) => requestOf(task, "mem") * 2 ** 20 },
  { title: "CPUs", text: number, used: ([, , milli]) => milli / 1000, asked: (task) => requestOf(task, "cpus") },
  { title: "GPUs", text: number, used: ([, , , percent]) => (percent === null ? null : percent / 100), asked: (task) => requestOf(task, "gpus") },
  { title: "Output", text: bytes, used: ([, , , , size]) => size, asked: () => 0 },
];
const inkOf = (task) => ({ running: "fill", failed: "bad" })[task.state] ?? "good";
const peakOf = (task, measure) => Math.max(...task.curve.points.map(measure.used));

/** One measure of a few tasks. A dashed line is a request. */
class CurveChart extends HTMLElement {
  #observer = new ResizeObserver(() => this.#draw());
  #content;
  #key;
  #plot;

  set content(content) {
    this.#content = content;
    this.#draw();
  }

  connectedCallback() {
    this.#observer.observe(this);
  }

  disconnectedCallback() {
    this.#observer.disconnect();
    this.#plot?.destroy();
  }

  #draw() {
    if (!this.clientWidth) return;
    const { tasks, measure } = this.#content;
    const { color, fontFamily } = getComputedStyle(this);
    const key = JSON.stringify([tasks, measure.title, this.clientWidth, color]);
    if (key === this.#key) return;
    this.#key = key;

    // A point holds for the time before it, so the first one is drawn from the task's start.
    const tables = tasks.map(({ curve: { points } }) => [[0, ...points.map(([ms]) => ms / 1000)], [points[0], ...points].map(measure.used)]);
    const [times, ...uses] = uPlot.join(tables);
    const requests = [...new Set(tasks.map(measure.asked))].filter(Boolean);
    const top = Math.max(...requests, ...tasks.map((task) => peakOf(task, measure))) || 2;
    const mark = Math.max(...requests) > top * 0.6 ? Math.max(...requests) : top;

    const ink = inks(this, "text-2", "line", "fill", "bad", "good");
    const axis = { stroke: ink["text-2"], font: `11px ${fontFamily}`, ticks: { show: false } };
    const options = {
      width: this.clientWidth,
      height: this.clientHeight,
      padding: [6, 18, 0, 0],
      legend: { show: false },
      cursor: { show: false },
      scales: { x: { time: false }, y: { range: [0, top * 1.06] } },
      axes: [
        { ...axis, grid: { show: false }, size: 24, space: 55, incrs: SECONDS, values: (_, at) => at.map((s) => (s % 60 ? `${s} s` : span(s * 1e6).replace(/ 0 \w+$/, ""))) },
        { ...axis, grid: { stroke: ink.line, width: 1 }, size: 58, splits: () => [0, mark / 2, mark], values: (_, at) => at.map(measure.text) },
      ],
      series: [
        {},
        ...requests.map(() => ({ stroke: ink["text-2"], dash: [5, 4], points: { show: false } })),
        ...tasks.map((task) => ({ stroke: ink[inkOf(task)], width: task.state === "failed" ? 3 : 1.5, points: { show: false } })),
      ],
    };
    this.#plot?.destroy();
    this.#plot = new uPlot(options, [times, ...requests.map((request) => times.map(() => request)), ...uses], this);
  }
}
customElements.define("curve-chart", CurveChart);

function figure(all, measure) {
  const tasks = all.filter((task) => task.curve.points.some((point) => measure.used(point) !== null));
  if (!tasks.length) return nothing;

  const [largest] = tasks.toSorted((a, b) => peakOf(b, measure) - peakOf(a, measure));
  const request = measure.asked(largest) ? ` of ${measure.text(measure.asked(largest))}` : "";
  const summary = `up to ${measure.text(peakOf(largest, measure))}${request}`;
  return html`<figure><figcaption>${measure.title} <small>${summary}</small></figcaption>
    <curve-chart role="img" aria-label="${measure.title} over time: ${summary}" .content=${{ tasks, measure }}></curve-chart></figure>`;
}

/** Each task has its ids, its `state`, what it has `requested`, and its `curve`. */
export function curves(tasks) {
  if (!tasks.length) return nothing;
  const key = (task) => html`<span><i style="border-color:var(--${inkOf(task)})"></i><a class="inline" href=${to("tasks", task.framework_id, task.task_id)}>${task.task_id}</a> ${task.state}${task.curve.is_shared ? ", and all that shared its process" : ""}</span>`;
  return html`<section class="curves" aria-label="Use over time">
    <header><h2>Use over time</h2><p>${tasks.map(key)}<span><i class="request"></i>requested</span></p></header>
    <div>${MEASURES.map((measure) => figure(tasks, measure))}</div></section>`;
}

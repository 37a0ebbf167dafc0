// The use of a resource over time: one layer for each role, in percent of the capacity that the cluster had then.

import { inks } from "./map.js";
import { colourOf, model } from "./model.js";
import { clock } from "./parts.js";

export class UseChart {
  /** `onpoint` gets the index of the time under the pointer, or null. */
  constructor(box, onpoint) {
    this.box = box;
    this.onpoint = onpoint;
    this.observer = new ResizeObserver(() => this.plot?.setSize(this.size()));
    this.observer.observe(box);
  }

  size = () => ({ width: this.box.clientWidth, height: this.box.clientHeight });

  /** [colour, upper edges] of each layer, the highest first, so that each covers what is below it. */
  layers(role, ink) {
    const { capacity, roles } = model.usage;
    const percent = (name) => capacity.map((whole, i) => whole && (100 * (roles[name]?.[i] ?? 0)) / whole);
    let below = capacity.map(() => 0);
    const stacked = Object.keys(roles).sort().map((name) => [colourOf(name), (below = percent(name).map((x, i) => x + below[i]))]);
    if (role === null) return stacked.length ? stacked.reverse() : [[ink["quiet-fill"], below]];
    return [[ink["quiet-fill"], below], [colourOf(role), percent(role)]];
  }

  /** Draw the chart if its data has changed. `role`: the one to show alone, or null. */
  show(role, theme) {
    const key = [model.usage, role, theme];
    if (!model.usage || key.every((part, i) => part === this.key?.[i])) return;
    this.key = key;
    const ink = inks(this.box, "quiet-fill", "page", "text-2", "line");
    const [layers, { times }] = [this.layers(role, ink), model.usage];
    const axis = { stroke: ink["text-2"], font: `11px ${getComputedStyle(this.box).fontFamily}`, ticks: { show: false } };
    const end = times.at(-1) ?? Date.now() / 1000;
    const options = {
      ...this.size(),
      padding: [8, 18, 0, 0],
      legend: { show: false },
      cursor: { y: false, points: { show: false }, drag: { x: false, y: false } },
      scales: { x: { range: [Math.min(times[0] ?? end, end - 300), end] }, y: { range: [0, Math.max(100, ...layers[0][1])] } },
      axes: [
        { ...axis, grid: { show: false }, size: 24, space: 70, incrs: [60, 120, 300, 600, 900, 1800, 3600, 10800, 21600, 43200], values: (_, at) => at.map((s) => clock(s * 1e6, false).slice(-5)) },
        { ...axis, grid: { stroke: ink.line, width: 1 }, size: 44, splits: () => [0, 25, 50, 75, 100], values: (_, at) => at.map((x) => `${x} %`) },
      ],
      series: [{}, ...layers.map(([fill]) => ({ fill, stroke: ink.page, width: 0.5, points: { show: false } }))],
      hooks: { setCursor: [(plot) => this.onpoint(plot.cursor.idx ?? null)] },
    };
    this.plot?.destroy();
    this.plot = new uPlot(options, [times, ...layers.map(([, edges]) => edges)], this.box);
  }

  close() {
    this.observer.disconnect();
    this.plot?.destroy();
  }
}

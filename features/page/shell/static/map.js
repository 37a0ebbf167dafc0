// All hosts as one picture: a tile each, in blocks by rack, filled from below by the roles that use it.
// It is one canvas whatever the number of hosts, and only changed tiles are painted again.

import { html, nothing, render } from "./vendor/lit-html/lit-html.js";
import { HOST_STATES, colourOf, model, usedOn } from "./model.js";
import { RESOURCES, amount, filtered, hostLink, plural, roleText, swatch } from "./parts.js";

const LABEL = 16;
const NAMED_FROM = 52; // tiles of this size have their host's name below them
const MAX_PINS = 10;
const TROUBLE = HOST_STATES.slice(0, 4);

/** The values of the style sheet's colours, which a canvas cannot read by name. */
export function inks(element, ...names) {
  const probe = element.appendChild(document.createElement("i"));
  const found = names.map((name) => {
    probe.style.color = `var(--${name})`;
    return [name, getComputedStyle(probe).color];
  });
  probe.remove();
  return Object.fromEntries(found);
}

/** Blocks of `rows` rows of tiles, set in lines like words. A group that is wider than a line is split. */
function flow(width, size, rows) {
  const step = size + (size >= NAMED_FROM ? 8 : size > 11 ? 2 : 1);
  const down = step + (size >= NAMED_FROM ? LABEL : 0);
  const label = model.groups.some(([name]) => name) ? LABEL : 0;
  const space = Math.max(7, Math.min(22, step * 0.6));
  const most = Math.max(1, Math.floor((width + step - size) / step));
  const blocks = [];
  let [x, y, tall, right] = [0, 0, 0, 0];
  for (const [name, hosts] of model.groups) {
    const across = Math.min(most, Math.ceil(hosts.length / rows));
    const wide = Math.max(across * step - (step - size), label ? 30 : 0);
    if (x && x + wide > width) [x, y, tall] = [0, y + tall + space / 2, 0];
    blocks.push({ name, hosts, across, wide, x: Math.round(x), y: Math.round(y) });
    tall = Math.max(tall, label + Math.ceil(hosts.length / across) * down);
    right = Math.max(right, x + wide);
    x += wide + space;
  }
  return { size, step, down, label, blocks, height: y + tall, right };
}

/** The layout with the largest tiles that fit, and of those the widest. */
function arrange(width, height) {
  const largest = Math.max(1, ...model.groups.map(([, hosts]) => hosts.length));
  const start = Math.min(150, width, Math.floor(Math.sqrt((width * height) / (model.hosts.length || 1))));
  for (let size = start; size >= 2; size -= size > 40 ? 2 : 1) {
    const fitting = Array.from({ length: Math.min(largest, 40) }, (_, i) => flow(width, size, i + 1)).filter((one) => one.height <= height);
    if (fitting.length) return fitting.reduce((a, b) => (b.right * b.height > a.right * a.height ? b : a));
  }
  return flow(width, 1, Math.ceil(Math.sqrt(largest)));
}

export class HostMap {
  constructor(box, say) {
    this.box = box;
    this.canvas = box.querySelector("canvas");
    this.focus = { kind: 0 };
    this.observer = new ResizeObserver(() => this.laidFor !== `${box.clientWidth} ${box.clientHeight}` && this.lay());
    this.observer.observe(box);
    this.listen(say);
  }

  /** `focus` has the resource's `kind`, and either a `role`, or `held` (host number -> amount) with its `colour`. */
  show(focus, key) {
    if (key.every((part, i) => part === this.key?.[i])) return;
    [this.focus, this.key] = [focus, key];
    this.repaint();
  }

  lay() {
    const { clientWidth: width, clientHeight: height } = this.box;
    if (!width || !height) return;
    this.laidFor = `${width} ${height}`;
    this.ratio = devicePixelRatio || 1;
    this.canvas.width = width * this.ratio;
    this.canvas.height = height * this.ratio;
    this.layout = arrange(width, height);
    const { blocks, step, down, label } = this.layout;
    for (const { hosts, across, x, y } of blocks)
      hosts.forEach((host, n) => {
        host.x = x + (n % across) * step;
        host.y = y + label + Math.floor(n / across) * down;
      });
    this.repaint();
    this.pin();
  }

  repaint() {
    if (!this.layout) return;
    this.ink = inks(this.box, "tile", "quiet-fill", "text-2", "bad", "warn", "page");
    const paint = (this.paint = this.canvas.getContext("2d"));
    paint.setTransform(this.ratio, 0, 0, this.ratio, 0, 0);
    paint.clearRect(0, 0, this.canvas.width, this.canvas.height);
    paint.fillStyle = this.ink["text-2"];
    paint.font = `11px ${getComputedStyle(this.box).fontFamily}`;
    paint.textBaseline = "top";
    const { blocks, size } = this.layout;
    for (const { name, x, y, wide } of blocks) this.write(name, x, y + 1, wide);
    if (size >= NAMED_FROM) for (const host of model.hosts) this.write(host.name, host.x, host.y + size + 4, size);
    for (const host of model.hosts) this.tile(host);
  }

  write(text, x, y, width) {
    let shown = text.slice(0, 60);
    while (shown.length > 2 && this.paint.measureText(shown).width > width) shown = `${shown.slice(0, -2)}…`;
    this.paint.fillText(shown, x, y);
  }

  /** What fills a tile from below, as [amount, colour]. */
  layers(host) {
    const { kind, role, held, colour } = this.focus;
    const used = usedOn(host, kind);
    const beforeGrey = (own, fill) => [[own, fill], [used - own, this.ink["quiet-fill"]]];
    if (held) return beforeGrey(held.get(host.number) ?? 0, colour);
    if (role !== null) return beforeGrey(host.loads.find((load) => load[0] === role)?.[kind + 1] ?? 0, colourOf(role));
    const layers = host.loads.map((load) => [load[kind + 1], colourOf(load[0])]);
    // Stripes of less than 3 pixels cannot be told apart, so they go to the largest.
    const least = (3 * host.capacity[kind]) / this.layout.size;
    const largest = layers.reduce((a, b) => (b[0] > a[0] ? b : a), layers[0]);
    const thick = layers.filter((layer) => layer === largest || layer[0] >= least);
    if (largest) largest[0] += used - thick.reduce((sum, layer) => sum + layer[0], 0);
    return thick;
  }

  tile(host) {
    if (!this.paint || host.x === undefined) return;
    const { paint, ink, focus } = this;
    const [{ x, y, state }, { size }, capacity] = [host, this.layout, host.capacity[focus.kind]];
    paint.clearRect(x, y, size, size);
    paint.fillStyle = ink.tile;
    paint.globalAlpha = !capacity || state === "unreachable" ? 0.35 : 1;
    paint.fillRect(x, y, size, size);
    paint.globalAlpha = 1;
    let bottom = y + size;
    for (const [used, colour] of capacity ? this.layers(host) : []) {
      if (used < 1e-6) continue;
      const top = Math.max(y, bottom - Math.max(1, (used * size) / capacity));
      paint.fillStyle = colour;
      paint.fillRect(x, top, size, bottom - top);
      bottom = top;
    }
    if (state !== "active") this.mark(host);
  }

  /** A cross for an unhealthy or failing host, a slash for one that is away, hatching for one that is out of service. */
  mark({ x, y, state }) {
    const [{ paint, ink }, { size }] = [this, this.layout];
    const line = (x0, y0, x1, y1) => (paint.moveTo(x + x0, y + y0), paint.lineTo(x + x1, y + y1));
    const isTrouble = TROUBLE.includes(state);
    paint.save();
    paint.beginPath();
    paint.rect(x, y, size, size);
    paint.clip();
    paint.strokeStyle = ink[["disconnected", "failing"].includes(state) ? "warn" : isTrouble ? "bad" : "text-2"];
    paint.lineWidth = isTrouble ? Math.min(5, Math.max(2, size / 6)) : 1;
    if (isTrouble) line(0, size, size, 0);
    if (["unhealthy", "failing"].includes(state)) line(0, 0, size, size);
    for (let d = 4; !isTrouble && d < size * 2; d += Math.max(4, size / 8)) line(d, 0, 0, d);
    paint.stroke();
    paint.restore();
  }

  middle = (host) => [host.x + this.layout.size / 2, host.y + this.layout.size / 2];

  /** Name the hosts that are not active, the worst first, by links that do not cover each other. */
  pin() {
    if (!this.layout) return;
    const isLarge = this.layout.size >= NAMED_FROM;
    const groups = Map.groupBy(model.hosts.filter((host) => host.state !== "active"), (host) => `${host.state} ${isLarge ? host.number : host.group}`);
    const rank = (hosts) => HOST_STATES.indexOf(hosts[0].state);
    const taken = [];
    const pin = (hosts) => {
      const [host] = hosts;
      const words = hosts.length > 1 ? `${hosts.length} ${host.state}` : isLarge ? host.state : `${host.name} ${host.state}`;
      const [wide, x, y] = [words.length * 6.3 + 14, isLarge ? host.x + 10 : this.middle(host)[0], host.y + (isLarge ? 26 : 0)];
      const flip = !isLarge && x > this.box.clientWidth - wide;
      const from = flip ? x - wide : x;
      if (taken.length >= MAX_PINS || taken.some(([a, b, w]) => from < a + w && a < from + wide && Math.abs(b - y) < 24)) return nothing;
      taken.push([from, y, wide]);
      const link = hosts.length > 1 ? filtered("hosts", `state:${host.state}`) : hostLink(host);
      return html`<a class="pin ${host.state} ${flip ? "flip" : ""} ${isLarge ? "inside" : ""}" style="left:${x}px;top:${y}px" href=${link}>${words}</a>`;
    };
    render([...groups.values()].sort((a, b) => rank(a) - rank(b) || b.length - a.length).map(pin), this.box.querySelector(".pins"));
  }

  /** The nearest host in a direction. */
  next(host, dx, dy) {
    let [best, least] = [host, Infinity];
    for (const other of model.hosts) {
      const [a, b] = [other.x - host.x, other.y - host.y];
      const [along, aside] = [a * dx + b * dy, Math.abs(a * dy) + Math.abs(b * dx)];
      if (along > 0.5 && along + aside * 4 < least) [best, least] = [other, along + aside * 4];
    }
    return best;
  }

  describe(host) {
    const [tip, { kind }] = [this.box.querySelector(".tip"), this.focus];
    this.chosen = host;
    tip.hidden = !host;
    if (!host) return "";
    const largest = host.loads.filter((load) => load[kind + 1] > 0).sort((a, b) => b[kind + 1] - a[kind + 1]).slice(0, 5);
    render(
      html`<b>${host.name}</b> ${host.state}<br />${plural(host.tasks, "task")}; ${RESOURCES[kind]}: ${amount(usedOn(host, kind), kind)} of ${amount(host.capacity[kind], kind)}
        ${largest.map((load) => html`<div>${swatch(load[0])}${roleText(load[0])} <span>${amount(load[kind + 1], kind)}</span></div>`)}`,
      tip,
    );
    const [x, y] = this.middle(host);
    tip.style.left = `${Math.max(0, Math.min(x + 14, this.box.clientWidth - 200))}px`;
    tip.style.top = `${y + 14 + tip.offsetHeight > this.box.clientHeight ? y - tip.offsetHeight - 12 : y + 14}px`;
    return tip.innerText.replace(/\s+/g, " ");
  }

  /** The pointer and the arrow keys choose a host. `say` reads a text to a screen reader. */
  listen(say) {
    const { box } = this;
    const under = (event) => {
      const { left, top } = box.getBoundingClientRect();
      const [x, y, step] = [event.clientX - left, event.clientY - top, this.layout?.step];
      return event.target.closest(".pin") ? undefined : model.hosts.find((host) => x >= host.x && y >= host.y && x < host.x + step && y < host.y + step);
    };
    const open = (host) => host && (location.hash = hostLink(host));
    box.onpointermove = (event) => under(event) !== this.chosen && this.describe(under(event));
    box.onpointerleave = box.onblur = () => this.describe();
    box.onclick = (event) => open(under(event));
    box.onkeydown = (event) => {
      const way = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] }[event.key];
      if (event.key === "Enter" && event.target === box) open(this.chosen);
      if (!way) return;
      event.preventDefault();
      say(this.describe(this.chosen ? this.next(this.chosen, ...way) : (model.hosts.find((host) => TROUBLE.includes(host.state)) ?? model.hosts[0])));
    };
  }

  close() {
    this.observer.disconnect();
  }
}

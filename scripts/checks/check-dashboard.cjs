// Run by scripts/checks/check-dashboard, in the directory with Grafana's packages. Prints each fault, and exits with 1 if any.

const fs = require("fs");
const ts = require("typescript");
const { window } = new (require("jsdom").JSDOM)("", { url: "http://localhost/" });
Object.assign(globalThis, { window, document: window.document, localStorage: window.localStorage });
globalThis.navigator ??= window.navigator;
const grafana = require("@grafana/data");
const { firstValueFrom } = require("rxjs");

const board = JSON.parse(fs.readFileSync(process.argv[2], "utf8"));
const panels = board.panels.filter((panel) => panel.type !== "row");
const PLUGINS = { stat: "Stat", table: "Table", timeseries: "TimeSeries" };

/** Compiles the dashboard, and each panel's options, as literals of Grafana's types. That also finds unknown fields. */
function* typeFaults() {
  const lines = [
    `import * as schema from "@grafana/schema";`,
    ...Object.entries(PLUGINS).map(([type, name]) => `import * as ${type} from "@grafana/schema/dist/esm/raw/composable/${type}/panelcfg/x/${name}PanelCfg_types.gen";`),
    // JSON has the values of enums, and Grafana fills in what a dashboard leaves out.
    "type Json<T> = T extends string ? `${T}` : T extends number ? number : T extends object ? { [K in keyof T]?: Json<T[K]> } : T;",
    `const board: Json<schema.Dashboard> = ${JSON.stringify({ ...board, panels: [] })};`,
    ...board.panels.map((panel, at) => `const panel${at}: Json<schema.${panel.type === "row" ? "RowPanel" : "Panel"}> = ${JSON.stringify(panel)};`),
    ...panels.map((panel, at) => `const options${at}: Json<${panel.type}.Options> = ${JSON.stringify(panel.options ?? {})};`),
  ];
  fs.writeFileSync("dashboard.ts", lines.join("\n"));
  const program = ts.createProgram(["dashboard.ts"], { strict: true, skipLibCheck: true, noEmit: true, types: [] });
  for (const { start, file, messageText } of ts.getPreEmitDiagnostics(program)) {
    yield `${file.text.slice(start, start + 60)}: ${ts.flattenDiagnosticMessageText(messageText, " ").slice(0, 200)}`;
  }
}

function* panelFaults(panel) {
  const { unit, thresholds } = panel.fieldConfig?.defaults ?? {};
  if (unit && !(unit in grafana.getValueFormatterIndex())) yield `unknown unit ${unit}`;
  for (const { color } of thresholds?.steps ?? []) {
    if (!/^(#|rgb)/.test(grafana.createTheme().visualization.getColorByName(color))) yield `unknown colour ${color}`;
  }
  for (const name of panel.options?.reduceOptions?.calcs ?? []) if (!grafana.fieldReducers.getIfExists(name)) yield `unknown reducer ${name}`;
  if (!board.templating.list.some(({ name }) => panel.datasource.uid === `\${${name}}`)) yield `no variable for ${panel.datasource.uid}`;
}

function* layoutFaults() {
  for (const [at, { id, title, gridPos: a }] of board.panels.entries()) {
    if (a.x + a.w > 24) yield `${title}: leaves the grid`;
    for (const { id: other, title: name, gridPos: b } of board.panels.slice(0, at)) {
      if (id === other) yield `${title}: has the id of ${name}`;
      if (a.x < b.x + b.w && b.x < a.x + a.w && a.y < b.y + b.h && b.y < a.y + a.h) yield `${title}: overlaps ${name}`;
    }
  }
}

/** Transforms a table as Prometheus returns it: the time, the labels by name, and the value. Only the labels may remain. */
async function tableFaults({ title, targets, transformations }) {
  const labels = targets[0].expr.match(/by \((.*?)\)/)[1].split(", ");
  const frame = grafana.toDataFrame({ fields: ["Time", ...labels.toSorted(), "Value"].map((name) => ({ name, values: [name] })) });
  const [result] = await firstValueFrom(grafana.transformDataFrame(transformations, [frame]));
  const shown = result.fields.map((field) => field.name);
  return String(shown) === String(labels) ? [] : [`${title}: has the columns ${shown}, and not ${labels}`];
}

async function main() {
  const transformers = Object.values(grafana.standardTransformers);
  grafana.standardTransformersRegistry.setInit(() => [...new Set(transformers)].map((one) => ({ id: one.id, name: one.name, transformation: one })));
  const faults = [...typeFaults(), ...layoutFaults(), ...panels.flatMap((panel) => [...panelFaults(panel)].map((text) => `${panel.title}: ${text}`))];
  for (const panel of panels) if (panel.transformations) faults.push(...(await tableFaults(panel)));
  console.log([...faults, `${panels.length} panels, ${faults.length} faults`].join("\n"));
  process.exit(faults.length ? 1 : 0);
}
main();

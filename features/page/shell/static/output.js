// The section with a task's output, its filter and its downloads.

import { html, nothing } from "./vendor/lit-html/lit-html.js";
import { Lines, hasText } from "./lines.js";
import { model } from "./model.js";
import { bytes, filter, number, plural } from "./parts.js";
import { download, readPieces } from "./reads.js";
import { isLive } from "./sections.js";

const FILES = ["stdout", "stderr"];
let grouped = {};

/** Join the matching neighbours of one file, so that the document has few elements. */
function group(lines, wanted) {
  if (grouped.lines === lines && grouped.version === lines.version && grouped.wanted === wanted) return grouped.blocks;

  const blocks = [];
  for (const line of lines.all) {
    if (line.skipped) {
      blocks.push({ file: line.file, skipped: line.skipped, texts: [] });
    } else if (hasText(line, wanted)) {
      if (blocks.at(-1)?.file !== line.file) blocks.push({ file: line.file, texts: [] });
      blocks.at(-1).texts.push(line.text);
    }
  }
  grouped = { lines, version: lines.version, wanted, blocks };
  return blocks;
}

function block({ file, skipped, texts }) {
  const gap = skipped ? html`<small>${bytes(skipped)} of ${file} are not shown\n</small>` : nothing;
  if (!texts.length) return gap;
  return html`${gap}<span class=${file}>${file === "stderr" ? html`<b>stderr</b>` : nothing}${`${texts.join("\n")}\n`}</span>`;
}

/** Show `text` until the promise `work` is settled, and then its error if it has one. */
async function showProgress(ui, text, work) {
  const output = model.output;
  output.status = text;
  ui.redraw();
  output.status = await work.then(() => "", (error) => error.message);
  ui.redraw();
}

/** The stream has only the beginning and the end of long files, so this reads them whole. */
async function searchFiles(ui, source, wanted) {
  const output = model.output;
  const lines = new Lines(wanted);
  for (const path of FILES) {
    for await (const { data, gap } of readPieces({ ...source, path })) {
      if (model.output !== output || ui.params.find !== wanted) return;
      lines.write(path, data, gap);
    }
  }
  lines.finish();
  output.searched = lines;
  ui.toStart();
}

function position(ui) {
  const { ended, lines } = model.output;
  if (ended.size === FILES.length) return lines.all.length ? "complete" : "the task wrote nothing";
  return ui.following ? "following the end" : html`<button @click=${ui.toEnd}>go to the end</button>`;
}

export function output(ui, task, heading) {
  const wanted = ui.params.find ?? "";
  if (model.output.searched?.wanted !== wanted) model.output.searched = null;
  const { notice, status, searched } = model.output;
  const source = { id: task.framework_id, task: task.task_id };
  const lines = searched ?? model.output.lines;
  const blocks = group(lines, wanted);

  // The files of a task that had ended arrive in no telling order, and its errors matter most, so they come last.
  model.output.hadEnded ??= !isLive(task);
  if (model.output.hadEnded) blocks.sort((a, b) => FILES.indexOf(a.file) - FILES.indexOf(b.file));

  const isPartial = !searched && (lines.isTrimmed || lines.hasOverwritten || blocks.some((part) => part.skipped));
  const search = () => showProgress(ui, "searching …", searchFiles(ui, source, wanted));
  const shown = blocks.reduce((sum, part) => sum + part.texts.length, 0);
  const count = plural(shown + lines.furtherMatches, "line matches", "lines match");
  let matches = count;
  if (isPartial) matches = html`${count} here; <button @click=${search}>search all output</button>`;
  if (searched) matches = html`${count}${lines.furtherMatches ? `, the first ${number(shown)} are shown` : ""}; <button @click=${search}>search again</button>`;
  const save = (path) => showProgress(ui, `reading ${path} …`, download({ ...source, path }, `${task.task_id}.${path}.txt`));

  return html`<section class="rest log"><header>${heading}<p>${notice || (searched ? "as of the search" : position(ui))}</p></header>
    <div class="tools">${filter(ui, "lines that contain …", "find")}<p role="status">${status || (wanted && matches)}</p>
      <p class="saves">Download ${FILES.map((path) => html`<button aria-label="Download ${path}" @click=${() => save(path)}>${path}</button>`)}</p></div>
    <pre tabindex="0" role="log" aria-live="off" aria-label="Output of the task" @scroll=${ui.logScroll}
      >${lines.isTrimmed ? html`<small>earlier output is not shown any more\n</small>` : nothing}${blocks.map(block)}</pre></section>`;
}

// A task's output as the lines that a terminal would show: a progress bar is one line, and colours are dropped.

const MAX_CHARS = 400000;
const MAX_LINES = 50000;
const MAX_LINE_CHARS = 100000;
const MAX_ROWS_UP = 50; // nested progress bars move the cursor up

// ECMA-48 has three forms of escape: control sequences (colours, the cursor), control strings (titles, hyperlinks),
// and short ones (character sets). Control characters other than the tab print nothing either.
const SEQUENCE = /\x1b\[[0-?]*[ -/]*[@-~]/;
const STRING = /\x1b[\]PX^_][^\x07\x1b\n]*(?:\x07|\x1b\\)/;
const SHORT = /\x1b[ -/]*[0-~]/;
const CHARACTER = /\x08+|[\x00-\x07\n-\x1f\x7f]/;
const CONTROL = new RegExp(`(${[SEQUENCE, STRING, SHORT, CHARACTER].map((form) => form.source).join("|")})`);
const UNFINISHED_ESCAPE = /\x1b(\[[0-?]{0,100}[ -/]{0,2}|[\]PX^_][^\x07\x1b\n]{0,4000}\x1b?|[ -/]{1,2})?$/;

export const hasText = (line, text) => line.text.toLowerCase().includes(text.toLowerCase());

export class Lines {
  /** Each has its `file` and `text`. One with `skipped` stands for so many missing bytes. */
  all = [];
  version = 0;
  isTrimmed = false;
  hasOverwritten = false;
  /** The matching lines that follow those in `all`. */
  furtherMatches = 0;
  #screens = new Map();

  /** Keeps the last lines. With `wanted`, it keeps the first that contain or contained this text, and counts the others. */
  constructor(wanted = "") {
    this.wanted = wanted;
  }

  /** Add bytes of a file, which follow a gap of `skipped` bytes. */
  write(file, bytes, skipped = 0) {
    if (skipped) this.all.push({ file, text: "", skipped });
    if (skipped || !this.#screens.has(file)) {
      this.#screens.set(file, { decoder: new TextDecoder(), held: "", rows: [], row: 0, overwrites: false });
    }

    const screen = this.#screens.get(file);
    const text = screen.held + screen.decoder.decode(bytes, { stream: true });
    screen.held = text.match(UNFINISHED_ESCAPE)?.[0] ?? "";
    text.slice(0, text.length - screen.held.length).split(CONTROL).forEach((part, at) => {
      if (at % 2) this.#control(file, screen, part);
      else if (part) this.#print(file, screen, part);
    });
    if (this.wanted) this.#keepFirstMatches();
    else this.#keepLast();
    this.version += 1;
  }

  /** End a search: no line can change any more. */
  finish() {
    for (const line of this.all) line.isComplete = !line.skipped;
    this.#keepFirstMatches();
    this.version += 1;
  }

  #currentLine(file, screen) {
    if (screen.row === screen.rows.length) {
      screen.rows.push({ file, text: "" });
      this.all.push(screen.rows.at(-1));
    }
    if (screen.rows.length > MAX_ROWS_UP) {
      screen.rows.shift().isComplete = true;
      screen.row -= 1;
    }
    return screen.rows[screen.row];
  }

  #print(file, screen, text) {
    const line = this.#currentLine(file, screen);
    if (screen.overwrites) this.#erase(line);
    line.text += text;
    screen.overwrites = false;
    if (line.isDropped) this.all.push(Object.assign(line, { isDropped: false }));
    if (line.text.length > MAX_LINE_CHARS) screen.row += 1;
  }

  #control(file, screen, code) {
    if (code === "\r") {
      screen.overwrites = true;
    } else if (code === "\n") {
      this.#currentLine(file, screen);
      screen.row += 1;
      screen.overwrites = true;
    } else if (code.startsWith("\b")) {
      const line = this.#currentLine(file, screen);
      line.text = line.text.slice(0, -code.length);
    } else if (code.startsWith("\x1b[")) {
      this.#moveOrErase(screen, code.at(-1), parseInt(code.slice(2)) || 0);
    }
  }

  #moveOrErase(screen, letter, parameter) {
    const line = screen.rows[screen.row];
    const count = parameter || 1;
    if ("AF".includes(letter)) screen.row = Math.max(0, screen.row - count);
    if ("BE".includes(letter)) screen.row = Math.min(screen.rows.length, screen.row + count);

    const goesToStart = "EF".includes(letter) || (letter === "G" && count === 1) || (letter === "D" && count >= line?.text.length);
    if (goesToStart) screen.overwrites = true;

    // Without a parameter, K erases from the cursor on, which is nothing at the end of a line.
    if (letter === "K" && line && (parameter || screen.overwrites)) this.#erase(line);
  }

  #erase(line) {
    this.hasOverwritten ||= line.text !== "";
    if (this.wanted && hasText(line, this.wanted)) this.all.splice(this.all.lastIndexOf(line), 0, { ...line, isComplete: true });
    line.text = "";
  }

  #keepFirstMatches() {
    const kept = [];
    let [chars, count] = [0, 0];
    for (const line of this.all) {
      if (line.isComplete && !hasText(line, this.wanted)) continue;
      if (line.isComplete && (chars > MAX_CHARS || count >= MAX_LINES)) {
        this.furtherMatches += 1;
      } else {
        kept.push(line);
        if (line.isComplete) [chars, count] = [chars + line.text.length, count + 1];
      }
    }
    this.all = kept;
  }

  #keepLast() {
    let chars = this.all.reduce((sum, line) => sum + line.text.length, 0);
    let count = 0;
    while (chars > MAX_CHARS || this.all.length - count > MAX_LINES) {
      chars -= this.all[count].text.length;
      this.all[count].isDropped = true;
      count += 1;
    }
    this.all.splice(0, count);
    this.isTrimmed ||= count > 0;
  }
}

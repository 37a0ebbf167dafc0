// A task's output as the lines that a terminal would show: a progress bar is one line, and colours are dropped.

const MAX_CHARS = 400000;
const MAX_LINES = 50000;
const MAX_LINE_CHARS = 100000;
const MAX_ROWS_UP = 50; // nested progress bars move the cursor up
const CONTROL = /(\r|\n|\x08+|\x1b\[[0-9;?]*[A-Za-z])/;
const UNFINISHED_ESCAPE = /\x1b(\[[0-9;?]{0,30})?$/;

export const hasText = (line, text) => line.text.toLowerCase().includes(text.toLowerCase());

export class Lines {
  /** Each has its `file` and `text`. One with `skipped` stands for so many missing bytes. */
  all = [];
  version = 0;
  isTrimmed = false;
  #screens = new Map();

  /** With `wanted`, complete lines that lack this text are dropped. */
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
    this.#trim();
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
    line.text = screen.overwrites ? text : line.text + text;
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
    } else if (code.endsWith("A")) {
      screen.row = Math.max(0, screen.row - (parseInt(code.slice(2)) || 1));
    }
  }

  #trim() {
    if (this.wanted) this.all = this.all.filter((line) => !line.isComplete || hasText(line, this.wanted));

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

// Turn terminal output into styled text. xterm.js runs headless, with no access to the page, and
// only the characters, colours and font styles of its cells are read.
import type { IBufferCell, Terminal } from "@xterm/headless";
import { isBinary, MAX_LINES } from "./file";

/** A style that lasts until the offset `end` of the text. */
export interface Run {
  end: number;
  classes: string;
  fg?: string;
  bg?: string;
}

export interface Screen {
  text: string;
  runs: Run[];
  /** Whether cursor movements made more rows than the terminal keeps. */
  overflowed: boolean;
}

const COLUMNS = 500;
const ROWS = 100;
const SCROLLBACK = 3 * MAX_LINES;
// Styles, relative cursor movements and erasing within a line: what progress bars need.
const ALLOWED_CSI = "mABCDEFGK";
const BASIC_COLORS = ["#555", "#d22", "#2a3", "#c90", "#37e", "#b3c", "#1aa", "#bbb"];

/** Ignore the sequences that would hide earlier output, or repeat an operation without limit. */
function restrict({ parser }: Terminal): void {
  const ignore = () => true;
  for (let code = 0x40; code < 0x7f; code++) {
    const final = String.fromCharCode(code);
    parser.registerCsiHandler({ final }, ([mode]) =>
      final === "J" ? mode !== 0 : !ALLOWED_CSI.includes(final),
    );
    for (const variant of [{ prefix: "?" }, { intermediates: " " }, { intermediates: "'" }])
      parser.registerCsiHandler({ ...variant, final }, ignore);
  }
  for (const final of "cM8") parser.registerEscHandler({ final }, ignore);
  parser.registerEscHandler({ intermediates: "#", final: "8" }, ignore);
  // Hyperlinks.
  parser.registerOscHandler(8, ignore);
}

function color(value: number, isRgb: boolean): string | undefined {
  if (isRgb) return `#${value.toString(16).padStart(6, "0")}`;
  if (value < 0) return undefined;
  if (value < 16) return BASIC_COLORS[value % 8];
  const levels = [36, 6, 1].map((step) => {
    const level = Math.floor((value - 16) / step) % 6;
    return value >= 232 ? 8 + 10 * (value - 232) : level && 55 + 40 * level;
  });
  return `rgb(${levels.join(" ")})`;
}

function styleOf(cell: IBufferCell): Omit<Run, "end"> {
  if (cell.isAttributeDefault()) return { classes: "" };
  let fg = color(cell.getFgColor(), cell.isFgRGB());
  let bg = color(cell.getBgColor(), cell.isBgRGB());
  if (cell.isInverse()) [fg, bg] = [bg, fg ?? "#888"];
  const classes = [
    fg && "fg",
    bg && "bg",
    cell.isBold() && "bold",
    cell.isDim() && "dim",
    cell.isItalic() && "italic",
    cell.isUnderline() && "underline",
  ];
  return { classes: classes.filter(Boolean).join(" "), fg, bg };
}

function capture(terminal: Terminal): Screen {
  const buffer = terminal.buffer.active;
  const cell = buffer.getNullCell();
  const runs: Run[] = [];
  let text = "";
  for (let y = 0; y < buffer.length; y++) {
    const line = buffer.getLine(y)!;
    if (y && !line.isWrapped) text += "\n";
    let end = text.length;
    text += line.translateToString(true);
    for (let x = 0; end < text.length && line.getCell(x, cell); x += cell.getWidth() || 1) {
      end += cell.getChars().length || 1;
      const [style, last] = [styleOf(cell), runs.at(-1)];
      if (last?.classes === style.classes && last.fg === style.fg && last.bg === style.bg)
        last.end = end;
      else runs.push({ ...style, end });
    }
  }
  return { text: text.trimEnd(), runs, overflowed: buffer.length === ROWS + SCROLLBACK };
}

/** Return what a terminal would show for `data`. Of binary data, only ASCII text is kept. */
export async function draw(data: Uint8Array): Promise<Screen> {
  let text = new TextDecoder().decode(data);
  // Finding fonts for random characters would freeze the tab.
  if (isBinary(data)) text = text.replace(/[^\n -~]/g, ".");
  // So would a long run of combining marks. Unicode's stream-safe format allows 30.
  text = text.replace(/(\p{M}{30})\p{M}+/gu, "$1").replace(/[\v\f]/g, " ");
  if (!/[\0-\x08\x0b-\x1f\x7f-\x9f]/.test(text))
    return { text, runs: [{ end: text.length, classes: "" }], overflowed: false };
  const { Terminal } = await import("@xterm/headless");
  const terminal = new Terminal({
    cols: COLUMNS,
    rows: ROWS,
    scrollback: SCROLLBACK,
    allowProposedApi: true,
    logLevel: "off",
  });
  try {
    restrict(terminal);
    // CAN ends an unterminated sequence, which would otherwise swallow the following lines.
    await new Promise<void>((done) => terminal.write(text.replaceAll("\n", "\x18\r\n"), done));
    return capture(terminal);
  } finally {
    terminal.dispose();
  }
}

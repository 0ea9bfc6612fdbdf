import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";
import type { Screen } from "./screen";

// Only matches this near to the current one are marked, to bound the size of the page.
const MARKED = 500;

/** Render styled text, with a mark of `length` characters at each offset in `matches`. */
export function Output(props: {
  screen: Screen;
  matches: number[];
  length: number;
  current: number;
}) {
  const { screen, matches, length, current } = props;
  return useMemo(() => {
    const marks = matches.slice(Math.max(0, current - MARKED), current + MARKED);
    let [at, next] = [0, 0];
    const take = (end: number) => screen.text.slice(at, (at = end));
    const spans = screen.runs.map(({ end, classes, fg, bg }) => {
      const pieces: ComponentChildren[] = [];
      while (at < end) {
        const mark = marks[next] ?? Infinity;
        if (at < mark) {
          pieces.push(take(Math.min(end, mark)));
        } else {
          pieces.push(
            <mark class={mark === matches[current] ? "current" : undefined}>
              {take(Math.min(end, mark + length))}
            </mark>,
          );
          if (at === mark + length) next++;
        }
      }
      return (
        <span class={classes} style={{ "--fg": fg, "--bg": bg }}>
          {pieces}
        </span>
      );
    });
    return <>{spans}</>;
  }, [screen, matches, current]);
}

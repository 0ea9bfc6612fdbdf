// A view that follows, pages through and searches a sandbox file.
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { asError, POLL_MS, repeat, type ApiError } from "../api";
import { Card, Empty, Loaded, Notice } from "../components/basics";
import { announce } from "../components/dialog";
import { bytes, number, percent } from "../format";
import {
  download,
  endOf,
  firstLines,
  isBinary,
  lastLines,
  read,
  readBefore,
  readFrom,
  readTail,
  type Part,
  type Source,
} from "./file";
import { Output } from "./output";
import { draw, type Screen } from "./screen";
import { findPart, matchesIn } from "./search";

const FOLLOW_MS = 1000;
const ROTATED = "Earlier output was discarded by log rotation.";

interface Shown {
  part: Part;
  screen: Screen;
  binary: boolean;
  /** Whether to open it at its last line or match. */
  atEnd: boolean;
}

async function prepare(part: Part, atEnd: boolean): Promise<Shown> {
  return { part, atEnd, screen: await draw(part.data), binary: isBinary(part.data) };
}

function useFile(source: Source) {
  const [shown, setShown] = useState<Shown | undefined>(undefined);
  const [size, setSize] = useState(0);
  const [error, setError] = useState<ApiError | undefined>(undefined);
  const [following, setFollowing] = useState(true);
  const [status, setStatus] = useState("");
  // Each move cancels the one before.
  const moves = useRef(0);
  useEffect(() => () => void moves.current++, []);
  useLayoutEffect(() => {
    let tail: Shown | undefined;
    return repeat(
      async (isCurrent) => {
        try {
          const part = await (following ? readTail(source, tail?.part) : read(source, 0, 1));
          if (following && part !== tail?.part) tail = await prepare(part, true);
          if (!isCurrent()) return;
          if (tail) setShown(tail);
          setSize(part.size);
          setError(undefined);
        } catch (thrown) {
          if (isCurrent()) setError(asError(thrown));
        }
      },
      following ? FOLLOW_MS : POLL_MS,
    );
  }, [following]);

  function follow(on: boolean) {
    moves.current++;
    setStatus("");
    setFollowing(on);
  }

  /** Show the part that `load` finds, or else the message `otherwise`. */
  async function move(
    load: (isCurrent: () => boolean) => Promise<Part | undefined>,
    atEnd: boolean,
    otherwise: string,
  ) {
    follow(false);
    const own = moves.current;
    const isCurrent = () => own === moves.current;
    try {
      const part = await load(isCurrent);
      const found = part?.data.length ? await prepare(part, atEnd) : undefined;
      if (!isCurrent()) return;
      if (found) setShown(found);
      setStatus(found ? "" : otherwise);
      return found?.part;
    } catch (thrown) {
      if (isCurrent()) setStatus(asError(thrown).message);
    }
  }

  return { shown, size, error, following, status, setStatus, follow, move };
}

function Text({
  source,
  file,
  shown,
}: {
  source: Source;
  file: ReturnType<typeof useFile>;
  shown: Shown;
}) {
  const { part, screen, atEnd } = shown;
  const { size, following, follow, move, setStatus } = file;
  const [term, setTerm] = useState("");
  const matches = useMemo(() => matchesIn(screen.text, term), [screen, term]);
  const [chosen, choose] = useState({ matches, index: 0 });
  const current = chosen.matches === matches ? chosen.index : atEnd ? matches.length - 1 : 0;
  const view = useRef<HTMLPreElement>(null);
  useLayoutEffect(() => {
    view.current!.scrollTop = atEnd ? view.current!.scrollHeight : 0;
  }, [shown]);
  useLayoutEffect(() => {
    const pre = view.current!;
    const mark = pre.querySelector<HTMLElement>(".current");
    if (mark && !following) pre.scrollTop = mark.offsetTop - pre.clientHeight / 2;
  }, [matches, current]);

  const showFrom = (offset: number) =>
    move(() => readFrom(source, offset).then(firstLines), false, "There is no later output.");
  const showEarlier = () =>
    move(() => readBefore(source, part.start).then(lastLines), true, ROTATED);

  /** Go to the next or previous match, and continue at the other end of the file. */
  function step(forward: boolean) {
    const index = current + (forward ? 1 : -1);
    follow(false);
    if (matches[index] !== undefined) return choose({ matches, index });
    const scan = async (isCurrent: () => boolean) => {
      const proceed = (offset: number) => {
        if (isCurrent()) setStatus(`Searching at ${percent(Math.min(1, offset / size))}…`);
        return isCurrent();
      };
      const [from, restart] = forward ? [endOf(part), 0] : [part.start, size];
      const untilHere = (at: number) => (forward ? at < from : at > from) && proceed(at);
      return (
        (await findPart(source, from, term, forward, proceed)) ??
        findPart(source, restart, term, forward, untilHere)
      );
    };
    void move(scan, !forward, "The file has no match.");
  }

  const isWhole = !part.start && endOf(part) >= size;
  const count = matches.length
    ? `Match ${number(current + 1)} of ${number(matches.length)}`
    : "No match";
  return (
    <>
      <div class="toolbar">
        <input
          type="search"
          class="search"
          aria-label="Search the file"
          placeholder="Search the file  ( / )"
          maxLength={256}
          value={term}
          onInput={(event) => {
            follow(false);
            setTerm(event.currentTarget.value);
          }}
          onKeyDown={(event) => event.key === "Enter" && term && step(!event.shiftKey)}
        />
        <button
          aria-label="Previous match"
          title="Previous match (Shift+Enter)"
          disabled={!term}
          onClick={() => step(false)}
        >
          ↑
        </button>
        <button
          aria-label="Next match"
          title="Next match (Enter)"
          disabled={!term}
          onClick={() => step(true)}
        >
          ↓
        </button>
        <small role="status">
          {file.status ||
            (term && (isWhole ? count : `${count} in this part. Enter searches further.`))}
        </small>
        <div class="actions">
          <button onClick={() => showFrom(0).then((found) => found?.start && setStatus(ROTATED))}>
            Start
          </button>
          <button disabled={!part.start} onClick={showEarlier}>
            Earlier
          </button>
          <button disabled={following || endOf(part) >= size} onClick={() => showFrom(endOf(part))}>
            Later
          </button>
          <label>
            <input type="checkbox" checked={following} onChange={() => follow(!following)} /> Follow
          </label>
        </div>
      </div>
      {screen.overflowed && (
        <Notice>The first rows of this part do not fit. Download the file to see them.</Notice>
      )}
      <pre
        ref={view}
        class="log"
        tabIndex={0}
        onScroll={({ currentTarget: pre }) => {
          // New output would move the lines that are being read.
          if (following && pre.scrollHeight - pre.scrollTop - pre.clientHeight > 30) follow(false);
        }}
      >
        <Output screen={screen} matches={matches} length={term.length} current={current} />
      </pre>
      {!isWhole && (
        <div class="pager">
          Bytes {number(part.start + 1)}–{number(endOf(part))} of{" "}
          {number(Math.max(size, endOf(part)))}
        </div>
      )}
    </>
  );
}

export function FileView({ source }: { source: Source }) {
  const file = useFile(source);
  const [asText, setAsText] = useState(false);
  const save = () =>
    download(source).then(
      (lost) => lost && announce(`The download lacks the first ${bytes(lost)}. ${ROTATED}`),
      (thrown) => announce(`The download failed: ${asError(thrown).message}`),
    );
  const tools = file.shown && (
    <div class="actions">
      <small>{bytes(file.size)}</small>
      <button onClick={save}>Download</button>
    </div>
  );
  return (
    <Card title={source.path} tools={tools}>
      <Loaded live={{ data: file.shown, error: file.error }}>
        {(shown) =>
          !shown.part.data.length ? (
            <Empty title="The file is empty" />
          ) : shown.binary && file.following && !asText ? (
            <Empty title="This looks like a binary file">
              <button onClick={() => setAsText(true)}>Show its text anyway</button>
            </Empty>
          ) : (
            <Text source={source} file={file} shown={shown} />
          )
        }
      </Loaded>
    </Card>
  );
}

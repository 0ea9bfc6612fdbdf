// The plan editor, which shows a draft as a grid or as TOML.
import { useRef, useState } from "preact/hooks";
import { Card, Choice, Empty, Failure, Notice, Search } from "../components/basics";
import { Action, Field } from "../components/dialog";
import { Table } from "../components/table";
import { plural } from "../format";
import { route } from "../router";
import { useSession } from "../session";
import { useDraft } from "./draft";
import { Grid, type Edit, type GridData } from "./grid";
import { ApplyDialog, Changes, isError, Problems } from "./review";

const CHECK_DELAY_MS = 400;

function GridTools({ grid, edit }: { grid: GridData; edit: (edit: Edit) => void }) {
  const add = (action: string) => async (fields: Record<string, string>) => {
    edit({ action, ...fields });
    return "";
  };
  return (
    <div class="toolbar">
      <Search label="Search consumers" />
      <Choice
        name="columns"
        label="Settings"
        reset={[]}
        options={[
          ["shares", "Shares"],
          ["hosts", "Hosts"],
          ["limits", "Limits"],
          ["reclaim", "Reclaim"],
        ]}
      />
      {grid.groups.length > 0 && (
        <Choice
          name="group"
          label="Group"
          reset={[]}
          options={[
            ["", "Any group"],
            ...grid.groups.map((name): [string, string] => [name, `Only ${name}`]),
          ]}
        />
      )}
      <Action label="Add consumer" verb="Add" title="Add a consumer" run={add("add-consumer")}>
        <Field label="Role path" name="path" hint="research/training" required />
      </Action>
      <Action label="Add interval" verb="Add" title="Add a time interval" run={add("add-interval")}>
        <Field label="Name" name="interval" hint="night" required />
        <Field label="From" name="from" hint="20:00" required />
        <Field label="To" name="to" hint="06:00" required />
      </Action>
    </div>
  );
}

export function Editor({ liveVersion }: { liveVersion: number }) {
  const {
    draft,
    checked,
    checkError,
    editError,
    isChecking,
    isEdited,
    type,
    check,
    edit,
    rebase,
    discard,
  } = useDraft(liveVersion);
  const { may } = useSession();
  const [applying, setApplying] = useState(false);
  const timer = useRef(0);
  const asText = route.use().params.view === "toml";
  if (!draft || !checked)
    return checkError ? <Failure error={checkError} /> : <Empty title="Loading…" />;
  const { grid, review } = checked;
  const errors = review.problems.filter(isError);
  const isStale = draft.base < liveVersion;
  function onInput(text: string) {
    type(text);
    clearTimeout(timer.current);
    timer.current = window.setTimeout(check, CHECK_DELAY_MS);
  }
  const verdict = errors.length ? plural(errors.length, "error") : "Valid";
  const tools = (
    <div class="actions">
      <span class="quiet" role="status">
        {checkError ? "Not checked" : isChecking ? "Checking…" : verdict}
      </span>
      <Choice
        name="view"
        label="Editor view"
        reset={[]}
        options={[
          ["", "Grid"],
          ["toml", "TOML"],
        ]}
      />
      {isEdited && (
        <Action
          label="Discard"
          verb="Discard draft"
          title="Discard the draft?"
          danger
          run={async () => (discard(), "")}
        >
          <p>The editor returns to the live plan.</p>
        </Action>
      )}
      {may.apply_plan && (
        <button
          class="primary"
          disabled={isChecking || isStale || errors.some((each) => each.code !== "E16")}
          onClick={() => setApplying(true)}
        >
          Dry run and apply…
        </button>
      )}
    </div>
  );
  return (
    <>
      {editError && <Notice tone="bad">The edit was not made. {editError.message}</Notice>}
      {checkError && <Notice>The draft could not be checked. {checkError.message}</Notice>}
      {isStale && (
        <Notice>
          Version {liveVersion} was applied after this draft began. The list of changes compares the
          draft with it. <button onClick={rebase}>Keep the draft anyway</button>
        </Notice>
      )}
      <Card title={draft.base ? `Draft from version ${draft.base}` : "First draft"} tools={tools}>
        {asText ? (
          <textarea
            class="source"
            aria-label="Plan text"
            spellcheck={false}
            value={draft.text}
            onInput={(event) => onInput(event.currentTarget.value)}
          />
        ) : grid ? (
          <>
            <GridTools grid={grid} edit={edit} />
            <Grid data={grid} problems={review.problems} balances={review.balances} onEdit={edit} />
          </>
        ) : (
          <Empty title="The text is not a valid plan">Correct it in the TOML view.</Empty>
        )}
      </Card>
      <Problems problems={review.problems} />
      {(review.changes.length > 0 || !errors.length) && (
        <Card title="Changes">
          <Changes changes={review.changes} />
        </Card>
      )}
      {review.return_times.length > 0 && (
        <Card title="How long owners may wait for what they lend">
          <Table
            rows={review.return_times.toSorted((a, b) => b.seconds - a.seconds).slice(0, 10)}
            columns={[
              { title: "Owner", cell: (row) => row.consumer },
              { title: "Seconds", class: "number", cell: (row) => row.seconds },
              { title: "Made up of", cell: (row) => row.detail },
            ]}
          />
        </Card>
      )}
      {applying && (
        <ApplyDialog
          title="Apply this plan?"
          text={draft.text}
          base={draft.base}
          liveVersion={liveVersion}
          onApplied={discard}
          onClose={() => setApplying(false)}
        />
      )}
    </>
  );
}

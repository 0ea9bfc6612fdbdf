"""A copy destroys no local file, and does not mix the results of runs."""

import errno
import os
import shutil
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from mesos_py.cli.copying import backups
from mesos_py.cli.copying.copier import Copier, Origin
from mesos_py.cli.copying.markers import Claim
from mesos_py.cli.copying.operands import parse_source
from mesos_py.errors import Conflict, MesosPyError
from mesos_py.formats import UnsupportedFormat
from mesos_py.model.copy_names import MARKER
from mesos_py.model.sandbox_archive import Kind, Record
from tests.kit.projects import write

# Runs with the same name and number, as on two clusters.
FIRST, SECOND = "train-1.0000000a.1", "train-1.0000000b.1"


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def records(tree, name=""):
    """Yield the archive of a dict (a folder), a str (a file) or a Record."""
    if isinstance(tree, Record):
        yield tree._replace(name=name.encode())
        return
    if isinstance(tree, str):
        yield Record(Kind.FILE, name.encode(), mode=0o644)
        yield Record(Kind.DATA, data=tree.encode())
    else:
        yield Record(Kind.DIRECTORY, name.encode(), mode=0o755)
        for each, child in tree.items():
            yield from records(child, each)
    yield Record(Kind.END)


def copier_of(tree, stop=None):
    data = b"".join(each.encode() for each in list(records(tree))[:stop])
    client = SimpleNamespace(read_log=lambda *_, **__: [SimpleNamespace(data=data)])
    return Copier(client, "cp", quiet=True)


def origin(run=FIRST, index=0, attempt="a"):
    return Origin("jobs-" + "0" * 16, f"{run}.{index}.{attempt}", "agent")


def cp(tree, dest="results", source="t", stop=None, **task):
    copier = copier_of(tree, stop)
    copier.copy(origin(**task), parse_source(source, dest), dest)
    return copier.finish()


def cp_sweep(tree, size, run=FIRST):
    origins = {index: origin(run, index) for index in range(size)}
    copier = copier_of(tree)
    copier.copy_each(origins, parse_source("t", "results"), "results", is_gang=False)
    return copier.finish()


def files(folder="results"):
    found = (each for each in Path(folder).rglob("*") if each.is_file() and each.name != MARKER)
    return {str(each.relative_to(folder)): each.read_text() for each in found}


def snapshot():
    return {each: each.is_file() and each.read_bytes() for each in Path().rglob("*")}


def no_hard_links(*_, **__):
    raise OSError(errno.EPERM, "Operation not permitted")


@pytest.mark.parametrize("link", [os.link, no_hard_links])
def test_each_replaced_content_gets_its_own_backup(monkeypatch, capsys, link):
    monkeypatch.setattr(os, "link", link)
    for text in ("1", "2", "2", "23"):
        assert cp(text, ".", "t:f") == 0
    assert files(".") == {"f": "23", "f.~1~": "1", "f.~2~": "2"}
    assert capsys.readouterr().err.splitlines() == [
        f"cp: 'f' had other content; kept it as 'f.~{n}~'" for n in (1, 2)
    ]


def test_file_that_dest_names_is_replaced_without_a_backup():
    Path("f").write_text("old")
    cp("new", "./f", "t:f")
    assert files(".") == {"f": "new"}


def test_file_with_the_longest_name_gets_a_backup():
    for text in "12":
        cp({"f" * 255: text})
    assert files() == {"f" * 255: "2", "f" * 251 + ".~1~": "1"}


def test_log_gets_a_backup_unless_it_has_only_grown():
    for text in ("a", "ab", "c"):
        cp({"stdout": text})
    assert files() == {"stdout": "c", "stdout.~1~": "ab"}


def test_link_and_file_do_not_destroy_each_other():
    link = Record(Kind.LINK, data=b"absent")
    for each in ("old", link, link, "new"):
        cp({"f": each})
    assert files() == {"f": "new", "f.~1~": "old"}
    assert Path("results/f.~2~").readlink() == Path("absent")
    assert not os.path.lexists("results/f.~3~")


def test_file_that_another_copy_writes_meanwhile_is_kept_too(monkeypatch):
    set_aside = backups.set_aside

    def race(parent, name):
        monkeypatch.setattr(backups, "set_aside", set_aside)
        backup = set_aside(parent, name)
        Path("f").write_text("rival")
        return backup

    Path("f").write_text("old")
    monkeypatch.setattr(backups, "set_aside", race)
    cp("new", ".", "t:f")
    assert files(".") == {"f": "new", "f.~1~": "old", "f.~2~": "rival"}


@pytest.mark.parametrize("other", [{"run": SECOND}, {"index": 1}])
@pytest.mark.parametrize(
    ("tree", "source"), [({"g": "2"}, "t"), ({"g": "2"}, "t:out"), ("2", "t:g")]
)
def test_folder_with_other_results_is_refused_unchanged(tree, source, other):
    cp({"f": "1"})
    before = snapshot()
    with pytest.raises(Conflict, match=f"'results' holds the results of index 0 of {FIRST}"):
        cp(tree, source=source, **other)
    assert snapshot() == before


def test_subfolder_of_another_runs_copy_is_refused():
    cp({"out": {"f": "1"}})
    with pytest.raises(Conflict):
        cp({"g": "2"}, "results/out", run=SECOND)
    assert files() == {"out/f": "1"}


def test_copy_stops_at_a_subfolder_with_other_results():
    cp({"f": "1"}, "out")
    with pytest.raises(Conflict):
        cp({"out": {"g": "2"}}, ".", run=SECOND)
    assert files(".") == {"out/f": "1"}


@pytest.mark.parametrize("earlier", ["sweep", "task", "index"])
def test_sweep_refuses_a_folder_with_other_results(earlier):
    Path("results").mkdir()
    if earlier == "sweep":
        cp_sweep({"f": "1"}, 4)
    else:
        cp({"f": "1"}, "results" if earlier == "task" else "results/3")
    before = snapshot()
    with pytest.raises(Conflict):
        cp_sweep({"f": "2"}, 2, SECOND)
    assert snapshot() == before


def test_sweep_and_its_single_indices_complete_the_same_folders():
    cp_sweep({"a": "1"}, 2)
    assert cp_sweep({"b": "2"}, 2) == cp({"b": "2", "c": "3"}, "results/1", index=1) == 0
    assert set(files()) == {"0/a.~1~", "0/b", "1/a.~1~", "1/b", "1/c"}


def test_emptied_folder_accepts_another_run():
    cp({"out": {"f": "1"}})
    shutil.rmtree("results/out")
    cp({"g": "2"}, run=SECOND)
    with pytest.raises(Conflict, match=SECOND):
        cp({"f": "1"})


@pytest.mark.parametrize("source", ["t", "t:out", "t:out/."])
def test_repeated_copy_brings_the_folder_up_to_date_and_keeps_local_work(source):
    cp({"same": "1", "edited": "1", "old": {"f": "1"}, "empty": {}}, source=source)
    write(Path("results"), {"edited": "mine", "notes": "mine"})
    for _ in range(2):
        assert cp({"same": "1", "edited": "1", "new": "2"}, source=source, attempt="b") == 0
        kept = {"edited.~1~": "mine", "notes": "mine", "old/f.~1~": "1"}
        assert files() == {"same": "1", "edited": "1", "new": "2", **kept}
    assert not Path("results/empty").exists()


def test_copy_of_another_path_leaves_earlier_files_in_place():
    cp({"f": "1"}, source="t:a/.")
    cp({"g": "2"}, source="t:b/.")
    assert files() == {"f": "1", "g": "2"}


def test_incomplete_copy_sets_nothing_aside():
    cp({"f": "1"})
    assert cp({"f": Record(Kind.MISSING, data=b"cannot be read")}) == 5
    assert files() == {"f": "1"}


def test_interrupted_copy_keeps_its_folder_and_is_completed_later():
    with pytest.raises(MesosPyError, match="ends early"):
        cp({"a": "1", "b": "1"}, stop=-2)
    with Path("results", MARKER).open("a") as marker:
        marker.write('["cut sh')
    with pytest.raises(Conflict, match="holds the results"):
        cp({"a": "2"}, run=SECOND)
    assert cp({"b": "1"}) == cp({"b": "1"}) == 0
    assert files() == {"a.~1~": "1", "b": "1"}


def test_folder_that_another_copy_is_writing_is_refused():
    Path("results").mkdir()
    with closing(Claim(Path("results"), origin().owner)), pytest.raises(Conflict, match="writing"):
        cp({"f": "1"})
    assert files() == {}


def test_nothing_outside_the_folder_is_set_aside():
    cp({"out": {"f": "1"}})
    Path("results/out").rename("moved")
    Path("results/out").symlink_to("../moved")
    with closing(Claim(Path("results"), origin().owner)) as claim:
        for path in ("../moved/f", str(Path("moved/f").resolve())):
            claim.record(path, claim.sources["out/f"])
    cp({})
    assert files("moved") == {"f": "1"}


def test_marker_in_a_sandbox_is_not_copied():
    assert cp({MARKER: "x", "f": "1"}) == cp({MARKER: "x", "f": "1"}) == 0
    assert files() == {"f": "1"}


def test_marker_of_format_1_is_read():
    lines = f'{{"format": 1, "run": "{FIRST}", "index": 0}}\n["f", "out"]\n["g", "out"]\n'
    write(Path("results"), {MARKER: lines + '["g", null]\n', "f": "1", "g": "mine"})
    cp({}, source="t:out")
    assert files() == {"f.~1~": "1", "g": "mine"}


@pytest.mark.parametrize(
    ("text", "error"), [('{"format": 2}\n', UnsupportedFormat), ("[]\n", Conflict)]
)
def test_newer_or_damaged_marker_is_refused_unchanged(text, error):
    write(Path("results"), {MARKER: text})
    before = snapshot()
    with pytest.raises(error):
        cp({"f": "1"})
    assert snapshot() == before


def test_successive_attached_runs_share_the_project_and_keep_backups():
    cp({"notes": "0"}, ".")
    for run, text in ((FIRST, "1"), (SECOND, "2")):
        copier_of({"score": text}).copy_outputs(origin(run), ["score"], Path())
    assert files(".") == {"notes": "0", "score": "2", "score.~1~": "1"}

import os

import fsspec
import pytest
from fsspec.implementations.memory import MemoryFileSystem

from frameworks.mapreduce.data.input import listing
from mesos_py.errors import InvalidValue, NotFound


@pytest.fixture
def tree(tmp_path):
    for name in ("a.txt", "b.txt", "c.log", "_hidden", ".too", "sub/d.txt", "sub/deep/e.txt"):
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(name)
    return tmp_path


@pytest.fixture
def memory():
    fs = fsspec.filesystem("memory")
    yield fs
    fs.store.clear()
    fs.pseudo_dirs[:] = [""]


def names(root, *given, recursive=False, conf=None):
    conf = conf or {"mapreduce.input.fileinputformat.input.dir.recursive": str(recursive).lower()}
    found = listing.find([one.replace("$", str(root)) for one in given], conf)
    return [file.url.removeprefix(f"file://{root}/") for file in found]


@pytest.mark.parametrize(
    ("pattern", "wanted"),
    [
        ("$/a.txt", ["a.txt"]),
        ("file://$/a.txt", ["a.txt"]),
        ("file:$/a.txt", ["a.txt"]),
        ("$/sub/../a.txt", ["a.txt"]),
        ("$/*.txt", ["a.txt", "b.txt"]),
        ("$/?.txt", ["a.txt", "b.txt"]),
        ("$/[bc].*", ["b.txt", "c.log"]),
        ("$/[^b].*", ["a.txt", "c.log"]),
        ("$/[!b].txt", ["a.txt"]),
        ("$/{a,c}.*", ["a.txt", "c.log"]),
        ("$/{b.txt,a.*}", ["b.txt", "a.txt"]),
        ("$/{a,{b,c}}.{txt,log}", ["a.txt", "b.txt", "c.log"]),
        ("$/{a*,?.txt}", ["a.txt", "b.txt"]),
        ("$/b.txt,$/a.txt", ["b.txt", "a.txt"]),
        ("$/a.txt,$/a*", ["a.txt", "a.txt"]),
        ("$/_*", ["_hidden"]),
        ("$/_hidden", ["_hidden"]),
        ("$/.t*", [".too"]),
        ("$/s*/d.txt", ["sub/d.txt"]),
        ("$/*/*/e*", ["sub/deep/e.txt"]),
        ("$/**/*.txt", ["a.txt", "b.txt", "sub/d.txt", "sub/deep/e.txt"]),
        ("$/sub/**", ["sub/d.txt", "sub/deep/e.txt"]),
        ("$/sub/deep", ["sub/deep/e.txt"]),
        ("$/sub/d*", ["sub/d.txt", "sub/deep/e.txt"]),
    ],
)
def test_paths_and_globs_expand_to_the_expected_files(tree, pattern, wanted):
    assert names(tree, pattern) == wanted


def test_inputs_are_listed_in_argument_order(tree):
    assert names(tree, "$/c.log", "$/*.txt") == ["c.log", "a.txt", "b.txt"]


def test_subdirectories_are_an_error_unless_listing_is_recursive(tree):
    with pytest.raises(InvalidValue, match=r"has subdirectories .*recursive=true"):
        names(tree, "$")
    wanted = ["a.txt", "b.txt", "c.log", "sub/d.txt", "sub/deep/e.txt"]
    assert names(tree, "$", recursive=True) == wanted


def test_input_listing_skips_hidden_directories(tree):
    (tree / "sub/deep/_temporary").mkdir()
    assert names(tree, "$/sub/deep") == ["sub/deep/e.txt"]


@pytest.mark.parametrize(
    ("pattern", "text"),
    [
        ("$/nothing", "does not exist"),
        ("$/a.txt/below", "does not exist"),
        ("$/nothing/*", "matches nothing"),
        ("$/*.gz", "matches nothing"),
        ("$/a.txt/*", "matches nothing"),
        ("$/{x,y}.txt", "matches nothing"),
        ("$/a.txt,$/x.txt", "/x.txt': does not exist"),
    ],
)
def test_missing_path_or_unmatched_glob_raises_not_found(tree, pattern, text):
    with pytest.raises(NotFound, match=r"^input ") as error:
        names(tree, pattern)
    assert text in str(error.value)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("", "empty name"),
        ("$/a\0b", "is not a valid file name"),
        ("$/a.txt,,$/b.txt", "empty name"),
        ("nosuch://x/y", "nosuch: cannot be used"),
        ("$/" + "{a,b}" * 15, "more than 10000 alternatives"),
        ("file://elsewhere/x", "refers to another host"),
        ("hdfs:///a/../../etc/passwd", "must not contain .."),
        ("memory://a::file:///b", "chains of file systems"),
    ],
)
def test_invalid_input_names_are_rejected(tree, name, text):
    with pytest.raises(InvalidValue, match=r"^input: ") as error:
        names(tree, name)
    assert text in str(error.value)


@pytest.mark.parametrize("name", ["a,b.txt", "x[1].txt", "{y}", "what?*", "back\\slash"])
def test_existing_name_with_glob_characters_is_taken_literally(tmp_path, name):
    (tmp_path / name).write_text("it")
    (tmp_path / "a").write_text("another")
    assert names(tmp_path, f"$/{name}") == [name]


def test_backslash_in_an_input_path_escapes_the_next_character(tmp_path):
    for name in ("a,b1", "a,b2", "*1", "x1"):
        (tmp_path / name).write_text("it")
    assert names(tmp_path, r"$/a\,b*") == ["a,b1", "a,b2"]
    assert names(tmp_path, r"$/\*[1]") == ["*1"]


def test_input_directory_entries_are_sorted_bytewise(tmp_path):
    for name in ("é", "z", "Z", "a", "10", "9"):
        (tmp_path / name).touch()
    assert names(tmp_path, "$") == ["10", "9", "Z", "a", "z", "é"]


def test_input_listing_follows_symlinks(tree):
    (tree / "sub/deep/link").symlink_to(tree / "a.txt")
    assert names(tree, "$/sub/deep") == ["sub/deep/e.txt", "sub/deep/link"]
    found = listing.find([f"{tree}/sub/deep/link"], {})
    assert found[0].size == 5


def test_input_listing_rejects_a_dangling_symlink(tree):
    (tree / "sub/deep/link").symlink_to("gone")
    with pytest.raises(InvalidValue, match=r"link': is neither a file nor a directory"):
        names(tree, "$/sub/deep")


def test_input_listing_rejects_a_symlink_loop(tmp_path):
    (tmp_path / "again").symlink_to(".")
    with pytest.raises(InvalidValue, match=r"^input: "):
        names(tmp_path, "$", recursive=True)


def test_fifo_is_rejected_as_input(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(InvalidValue, match="is neither a file nor a directory"):
        names(tmp_path, "$/pipe")


def test_non_utf8_input_file_name_is_rejected(tmp_path):
    (tmp_path / os.fsdecode(b"\xff")).touch()
    with pytest.raises(InvalidValue, match="not valid UTF-8"):
        names(tmp_path, "$")


def test_only_uncompressed_files_are_splittable(tmp_path):
    for name in ("a.txt", "b.gz", "c.bz2", "d.zst", "e.gz.txt"):
        (tmp_path / name).touch()
    found = listing.find([str(tmp_path)], {})
    assert [file.parted for file in found] == [True, False, False, False, True]


def test_paths_and_globs_are_resolved_on_an_fsspec_store(memory):
    for name in ("/in/b", "/in/a", "/in/sub/c", "/in/_SUCCESS"):
        memory.pipe_file(name, b"text")
    assert [file.url for file in listing.find(["memory:///in/[ab]"], {})] == [
        "memory:///in/a",
        "memory:///in/b",
    ]
    assert [file.url for file in listing.find(["memory://in/*/*"], {})] == ["memory://in/sub/c"]
    assert listing.find(["memory:///in/a"], {}) == [listing.InputFile("memory:///in/a", 4, True)]


def test_comma_separated_inputs_may_span_file_systems(tree, memory):
    memory.pipe_file("/in/a", b"text")
    found = listing.find([f"memory:///in/a,file://{tree}/b.txt"], {})
    assert [file.url for file in found] == ["memory:///in/a", f"file://{tree}/b.txt"]


def test_relative_input_paths_resolve_against_the_working_directory(tree, monkeypatch):
    monkeypatch.chdir(tree / "sub")
    assert names(tree, "d.txt", "../a.txt", "deep/*") == ["sub/d.txt", "a.txt", "sub/deep/e.txt"]


def test_hdfs_url_without_a_host_resolves_under_the_default_fs(tree, monkeypatch):
    assert names(tree, "hdfs:///*.txt", conf={"fs.defaultFS": str(tree)}) == ["a.txt", "b.txt"]
    assert names(tree, "hdfs:/sub/deep", conf={"fs.defaultFS": f"file://{tree}"}) == [
        "sub/deep/e.txt"
    ]
    monkeypatch.setenv("MESOS_PY_MAPREDUCE_FS", str(tree))
    assert names(tree, "hdfs:///a.txt") == ["a.txt"]


class Counting(MemoryFileSystem):
    """A file system that counts its listings."""

    protocol = "counting"
    listed = 0

    def ls(self, path, detail=True, **kwargs):
        type(self).listed += 1
        return super().ls(path, detail, **kwargs)

    @classmethod
    def _strip_protocol(cls, path):
        return super()._strip_protocol(path.removeprefix("counting://"))


def test_directory_is_listed_once_for_several_globs(memory, monkeypatch):
    fsspec.register_implementation("counting", Counting, clobber=True)
    monkeypatch.setattr(Counting, "listed", 0)
    for i in range(50):
        memory.pipe_file(f"/many/{i:02}", b"x")
    found = listing.find(["counting:///many/{0,1,2,3}*,counting:///many/*"], {})
    assert len(found) == 40 + 50
    assert Counting.listed == 1

"""The ZIP file of a run's results."""

import io
import stat
import zipfile

import pytest

from master.console.downloads.archive import Archive
from mesos_py.errors import MesosPyError
from mesos_py.model.sandbox_archive import Kind, Record

END = Record(Kind.END)


def folder(name=b""):
    return Record(Kind.DIRECTORY, name, b"0", 0o755)


def file(name, data=b"", end=END):
    return [Record(Kind.FILE, name, b"0", 0o4750, len(data)), Record(Kind.DATA, data=data), end]


def pack(*records):
    archive = Archive("run")
    archive.begin("7", None)
    for each in (folder(), *records, END):
        archive.add(each)
    archive.require_closed()
    return zipfile.ZipFile(io.BytesIO(archive.finish()))


def test_complete_archive_has_files_folders_and_links_and_no_list_of_gaps():
    link = Record(Kind.LINK, b"best", b"out/model")
    found = pack(folder(b"out"), *file(b"model", b"weights"), END, link)

    assert found.namelist() == ["run/7/out/", "run/7/out/model", "run/7/best"]
    assert found.read("run/7/out/model") == b"weights"
    modes = [each.external_attr >> 16 for each in found.infolist()[1:]]
    assert modes == [stat.S_IFREG | 0o750, stat.S_IFLNK | 0o777]


def test_everything_that_is_left_out_or_cut_short_is_listed():
    found = pack(
        *file(b"log", b"part", Record(Kind.ABORT, data=b"it shrank")),
        Record(Kind.MISSING, b"pipe", b"is a FIFO"),
        Record(Kind.LINK, b"keys", b"/root/.ssh"),
        Record(Kind.LINK, b"up", b"a/../../x"),
    )

    assert found.namelist() == ["run/7/log", "run/INCOMPLETE.txt"]
    assert [
        each.split(":")[0] for each in found.read("run/INCOMPLETE.txt").decode().splitlines()
    ] == [
        "7/log",
        "7/pipe",
        "7/keys",
        "7/up",
    ]


def test_backslashes_and_invalid_bytes_cannot_become_separators():
    assert pack(*file(b"..\\a\xff")).namelist() == ["run/7/..%a%xff"]


def test_files_whose_names_become_equal_are_both_kept():
    found = pack(*file(b"a%b", b"1"), *file(b"a\\b", b"2"))
    assert [found.read(name) for name in ("run/7/a%b", "run/7/a%b_")] == [b"1", b"2"]


def test_link_may_lead_up_to_the_sandbox_but_not_beyond():
    links = Record(Kind.LINK, b"near", b"../stdout"), Record(Kind.LINK, b"far", b"../../x")
    found = pack(folder(b"d"), *links, END)
    assert found.namelist() == ["run/7/d/", "run/7/d/near", "run/INCOMPLETE.txt"]


@pytest.mark.parametrize(
    "records", [file(b".."), file(b"a/b"), [folder(b"open")], [Record(Kind.DATA)], [END]]
)
def test_malformed_stream_is_an_error(records):
    with pytest.raises(MesosPyError, match="invalid archive"):
        pack(*records)

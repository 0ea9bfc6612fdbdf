"""Extraction over the result of an earlier copy, and into a Mac's file system."""

import os
import unicodedata

import pytest

from mesos_py.cli.copying.extractor import Extractor
from mesos_py.model.sandbox_archive import Kind, Record

END = Record(Kind.END)


def test_read_only_folder_of_an_earlier_copy_is_writable_only_during_the_next(tmp_path):
    (folder := tmp_path / "out").mkdir(0o500)

    def records():
        yield Record(Kind.DIRECTORY, mode=0o500)
        # Root could write anyway, so check the mode.
        assert folder.stat().st_mode & 0o777 == 0o700
        yield Record(Kind.END)

    Extractor(records(), print).extract(tmp_path, "out")
    assert folder.stat().st_mode & 0o777 == 0o500


def file(name, data):
    return [Record(Kind.FILE, name.encode(), mode=0o644), Record(Kind.DATA, data=data), END]


def folder(name, *entries):
    content = [record for entry in entries for record in entry]
    return [Record(Kind.DIRECTORY, name.encode(), mode=0o755), *content, END]


def extract(tmp_path, *entries):
    """Return the paths of the warnings, and the content of each copied file."""
    warned, out = [], tmp_path / "out"
    extractor = Extractor(iter(folder("", *entries)), lambda path, _: warned.append(path))
    extractor.extract(tmp_path, "out")
    files = {each.name: each.read_bytes() for each in out.rglob("*") if each.is_file()}
    return [each.removeprefix(f"{out}/") for each in warned], files


def test_names_that_differ_in_case_are_both_copied_on_linux(tmp_path):
    # The second copy finds both names in place.
    for data in (b"2", b"3"):
        copied = extract(tmp_path, file("X.npy", b"1"), file("x.npy", data))
        assert copied == ([], {"X.npy": b"1", "x.npy": data})


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("x.npy", file("X.npy", b"2")),
        ("caf\u00e9", file("cafe\u0301", b"2")),
        ("data", folder("Data", file("a", b"2"), folder("b", file("c", b"2")))),
    ],
)
def test_name_that_macos_takes_for_an_earlier_one_is_reported_and_skipped(
    tmp_path, monkeypatch, first, second
):
    real_stat = os.stat

    def stat_as_on_macos(name, **options):
        if isinstance(name, bytes):
            name = unicodedata.normalize("NFC", name.decode()).lower()
        return real_stat(name, **options)

    monkeypatch.setattr(os, "stat", stat_as_on_macos)
    copied = extract(tmp_path, file(first, b"1"), second, file("last", b"3"))
    assert copied == ([second[0].name.decode()], {first: b"1", "last": b"3"})

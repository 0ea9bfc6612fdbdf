"""Extraction over the result of an earlier copy."""

from mesos_py.cli.copying.extractor import Extractor
from mesos_py.model.sandbox_archive import Kind, Record


def test_read_only_folder_of_an_earlier_copy_is_writable_only_during_the_next(tmp_path):
    (folder := tmp_path / "out").mkdir(0o500)

    def records():
        yield Record(Kind.DIRECTORY, mode=0o500)
        # Root could write anyway, so check the mode.
        assert folder.stat().st_mode & 0o777 == 0o700
        yield Record(Kind.END)

    Extractor(records(), print).extract(tmp_path, "out")
    assert folder.stat().st_mode & 0o777 == 0o500

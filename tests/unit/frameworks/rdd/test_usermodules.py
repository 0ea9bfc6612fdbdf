import zipfile

from frameworks.rdd import usermodules


def test_user_module_bundle_contains_only_imported_sources(tmp_path):
    (tmp_path / "package").mkdir()
    files = {
        "main.py": "import os\ndef task():\n    from package.inner import x",
        "package/inner.py": "import broken, package",
        "broken.py": "(",
        "unused.py": "",
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    assert usermodules.bundle(tmp_path / "main.py", tmp_path / "zip")
    with zipfile.ZipFile(tmp_path / "zip") as archive:
        assert sorted(archive.namelist()) == ["broken.py", "package/", "package/inner.py"]
    assert not usermodules.bundle(tmp_path / "unused.py", tmp_path / "zip")

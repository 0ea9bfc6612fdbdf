"""Run the examples in the guide to projects."""

from tests.kit.manual import follow


def test_projects_guide_prints_the_documented_output(tmp_path, monkeypatch):
    monkeypatch.setenv("UV_NO_CACHE", "1")
    (tmp_path / ".git/info").mkdir(parents=True)
    # The test's own terminal and cluster keep their files in this folder.
    (tmp_path / ".git/info/exclude").write_text(".*\nmesos-*")
    follow("docs/guides/projects.md", tmp_path)

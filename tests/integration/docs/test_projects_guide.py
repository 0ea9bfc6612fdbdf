"""Run the examples in the guide to projects."""

from tests.kit.manual import follow


def test_projects_guide_prints_the_documented_output(project_directory):
    follow("docs/guides/projects.md", project_directory)

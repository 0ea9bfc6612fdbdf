"""Templates that `job apply` reads from local files."""

import pytest

from frameworks.jobs.cli.job_file import read_requests
from mesos_py.errors import InvalidValue

JOB = 'name = "a"\ntype = "service"\ncommand = "x"\n[[templates]]\npath = "f"\n'


def test_source_becomes_text_and_is_not_taken_for_a_job_file(tmp_path):
    (tmp_path / "job.toml").write_text(JOB + 'source = "app.toml"')
    (tmp_path / "app.toml").write_text("host = {{ host | tojson }}\n")

    [request] = read_requests(str(tmp_path))

    assert request.body["job"]["templates"] == [
        {"path": "f", "text": "host = {{ host | tojson }}\n"}
    ]


@pytest.mark.parametrize(
    ("lines", "field"),
    [
        ('source = "missing"', "source"),
        ("source = []", "source"),
        ('source = "a"\ntext = "b"', "text"),
    ],
)
def test_unusable_source_is_refused_by_field(tmp_path, lines, field):
    (tmp_path / "job.toml").write_text(JOB + lines)

    with pytest.raises(InvalidValue) as caught:
        read_requests(str(tmp_path / "job.toml"))

    assert caught.value.field == f"templates[0].{field}"


def test_syntax_error_names_the_local_file_and_its_line(tmp_path):
    (tmp_path / "job.toml").write_text(JOB + 'source = "t.j2"')
    (tmp_path / "t.j2").write_text("\n{% if %}")

    with pytest.raises(InvalidValue, match=r"'t\.j2': line 2"):
        read_requests(str(tmp_path / "job.toml"))


@pytest.mark.parametrize(("read_by_b", "order"), [("b", ["b", "a"]), ("a", ["a", "b"])])
def test_job_is_applied_after_those_that_it_reads_unless_they_form_a_cycle(
    tmp_path, read_by_b, order
):
    for name, read in {"a": "b", "b": read_by_b}.items():
        text = f"""text = '{{{{ endpoints("{read}") }}}}'"""
        (tmp_path / f"{name}.toml").write_text(JOB.replace('"a"', f'"{name}"') + text)

    assert [each.body["job"]["name"] for each in read_requests(str(tmp_path))] == order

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

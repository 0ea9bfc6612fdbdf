"""A check of a job's `files` in an image, for both container runtimes."""

JOB = """
name = "files"
type = "batch"
command = "cat app /etc/new/a.conf /srv/site/b /srv/site/c; echo problem >&2"
files = [
  "app",
  { source = "app", path = "/etc/new/a.conf" },
  { source = "site", path = "/srv/site" },
  { source = "app", path = "/srv/site/c" },
]
"""


def assert_files_reach_image(cluster, image, user="root"):
    job = f"{JOB}image = '{image}'\nuser = '{user}'"
    (cluster.directory / "site").mkdir()
    for name, text in {"app": "A", "site/b": "B", "job.toml": job}.items():
        (cluster.directory / name).write_text(text)
    ended = cluster.cli("job", "apply", "--wait", "job.toml")
    assert ended.code == 0, ended
    logs = cluster.cli("job", "logs", "files")
    assert (logs.out, logs.err.splitlines()[-1]) == (b"AABA", "problem")

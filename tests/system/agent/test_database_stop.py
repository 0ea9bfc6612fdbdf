"""A real PostgreSQL server with a client, through a drain of its agent."""

import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.kit.cluster import Cluster

pytestmark = pytest.mark.needs("root", "psql")

# The script neither traps a signal nor uses `exec`.
JOB = """
name = "db"
type = "service"
user = "nobody"
command = '''
cd /
{bin}/initdb -U admin --no-sync -D {data} >/dev/null
{bin}/postgres -D {data} -h 127.0.0.1 -p $PORT -k ''
echo the server has exited
'''
ports = [{{ name = "sql" }}]
health = {{ command = "{bin}/pg_isready -h 127.0.0.1 -p $PORT", interval = "200ms", grace = "5m" }}
kill_signal = "SIGINT"
kill_grace = "5m"
drain = "0s"
update = {{ stable_for = "0s", surge = 0, unavailable = 1 }}
"""


@pytest.fixture
def data():
    """Provide a data directory that `nobody` can reach, unlike those of pytest."""
    with tempfile.TemporaryDirectory(prefix="postgresql-") as made:
        shutil.chown(made, "nobody")
        yield made


@pytest.mark.extended
def test_postgresql_with_a_connected_client_shuts_down_cleanly_on_a_drain(tmp_path, data, lacking):
    programs = max(Path("/usr/lib/postgresql").glob("*/bin/postgres"), default=None)
    if programs is None:
        lacking("postgresql")
    programs = programs.parent
    (tmp_path / "db.toml").write_text(JOB.format(bin=programs, data=data))
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", "cpus:2;mem:1024;ports:[25432-25432]")
        applied = cluster.cli("job", "apply", "db.toml", "--wait")
        assert applied.code == 0, applied
        psql = ["psql", "-XAtq", "-h", "127.0.0.1", "-p", "25432", "-U", "admin", "postgres"]
        with subprocess.Popen(psql, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
            client.stdin.write(b"create table t as select 1; select * from t;\n")
            client.stdin.flush()
            assert client.stdout.readline() == b"1\n"

            # No other agent could take the server, so it is stopped at the deadline.
            drained = cluster.cli("drain", "a", "--deadline", "2s", "--wait")

            assert drained.code == 0, drained
    state = subprocess.check_output([programs / "pg_controldata", data], text=True, env={})
    assert re.search(r"cluster state: +(.*)", state)[1] == "shut down"

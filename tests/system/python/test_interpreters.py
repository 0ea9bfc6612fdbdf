"""Real daemons on portable builds of Python, which lack some functions of `os` and `signal`."""

import subprocess
import sys
import zipfile
from contextlib import suppress
from pathlib import Path

import pytest

from mesos_py.model.task_states import TASK_FINISHED, TASK_RUNNING
from tests.kit import missing_names, stripped_python
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework
from tests.kit.local import LIMIT_S, environment
from tests.kit.waiting import Deadline
from tests.kit.wheels import ROOT, SOURCES, build_wheel

CONDA = ("3.14", "3.15")
EXTENDED = [pytest.param(version, marks=pytest.mark.extended) for version in CONDA]
CLI = ("-P", "-m", "mesos_py.cli")
RDD_JOB = """
from pyspark import SparkContext
with SparkContext() as sc:
    pairs = sc.parallelize(range(100), 2).map(lambda n: (n % 2, n))
    print(sorted(pairs.foldByKey(0, max).collect()))
"""


def run(*argv, cwd=None):
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    # pip can take minutes on a busy machine, so a fixed timeout would not do.
    deadline = Deadline(LIMIT_S)
    with subprocess.Popen(argv, cwd=cwd, env=environment(), text=True, **pipes) as process:
        while not deadline.expired():
            with suppress(subprocess.TimeoutExpired):
                out, err = process.communicate(timeout=1)
                assert process.returncode == 0, err
                return out
        process.kill()
    raise AssertionError(f"did not finish: {argv}")


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    return build_wheel(tmp_path_factory.mktemp("wheel"))


def test_wheel_has_the_units_and_other_files_that_setup_installs(wheel):
    shipped = ROOT.glob("mesos_py/cli/commands/setup/files/*")
    files = {str(each.relative_to(ROOT)) for each in shipped if each.is_file()}
    assert sum(name.endswith(".service") for name in files) == 3
    with zipfile.ZipFile(wheel) as archive:
        assert files <= set(archive.namelist())


@pytest.fixture
def python(request, tmp_path, lacking):
    """Return an interpreter that has mesos-py: conda-forge's, or this one stripped."""
    if request.param == "stripped":
        program = tmp_path / "python"
        program.write_text(f"#!{sys.executable} -P\n{Path(stripped_python.__file__).read_text()}")
        program.chmod(0o755)
        return str(program)
    prefix, venv = ROOT / ".cache/conda" / request.param, tmp_path / "venv"
    if not (prefix / "requirements.txt").exists():
        lacking(f"conda-forge's Python {request.param}: run tools/conda_python.sh with micromamba")
    run(prefix / "bin/python", "-m", "venv", "--system-site-packages", "--without-pip", venv)
    wheel = request.getfixturevalue("wheel")
    run(venv / "bin/python", "-m", "pip", "install", "--no-index", wheel, cwd=tmp_path)
    return str(venv / "bin/python")


@pytest.mark.parametrize("python", EXTENDED, indirect=True)
def test_the_first_command_of_the_readme_runs_from_a_wheel(python, tmp_path):
    program = Path(python).with_name("mesos-py")
    task = "echo hello from task $MESOS_PY_INSTANCE"
    out = run(
        program, "local", "--agents", "3", "--", program, "run", "-n", "3", task, cwd=tmp_path
    )
    assert out.count("hello from task") == 3
    assert list(tmp_path.glob("venv/lib/*/site-packages/mesos_py/proto/mesos_py/v1/types.proto"))


@pytest.mark.parametrize("python", EXTENDED, indirect=True)
def test_only_the_syscalls_module_uses_os_names_missing_from_portable_builds(python):
    found = run(python, "-P", missing_names.__file__, *SOURCES, cwd=ROOT).split()
    assert [each for each in found if not each.startswith("mesos_py/base/syscalls.py:")] == []


@pytest.mark.parametrize("python", ["stripped", *EXTENDED], indirect=True)
def test_on_portable_python_a_task_survives_an_agent_restart_and_an_rdd_job_runs(python, tmp_path):
    with Cluster(tmp_path) as cluster:
        agent = cluster.agent("a", tasks_on_exit="keep")
        arguments = agent.argv()[agent.argv().index("agent") :]
        agent.argv = lambda: [python, *CLI, *arguments]
        agent.start()
        with Framework(cluster.address) as framework:
            task_id = framework.launch(f"until [ -e {tmp_path}/gate ]; do sleep 0.05; done")
            framework.status(task_id, TASK_RUNNING)
            agent.kill()
            agent.start()
            (tmp_path / "gate").touch()
            assert framework.status(task_id, TASK_FINISHED).task_id.value == task_id

        (tmp_path / "job.py").write_text(RDD_JOB)
        submit = ("rdd", "submit", "--master", cluster.address, "-c", "spark.ui.enabled=false")
        assert run(python, *CLI, *submit, "job.py", cwd=tmp_path) == "[(0, 98), (1, 99)]\n"

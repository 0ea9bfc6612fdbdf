"""submitit on Slurm's commands. `make test-slurm` tests more of it, and the other clients."""

from tests.kit.slurm.site import running_site

PROGRAM = """
import submitit
executor = submitit.AutoExecutor("logs")
jobs = executor.map_array(pow, [2, 3], [5, 2])
print(executor.cluster, [job.result() for job in jobs])
"""


def test_submitit_detects_slurm_and_maps_a_function(tmp_path):
    with running_site(tmp_path, nodes=["n1"]) as site:
        output = site.shell(tmp_path.owner()).run(f"python -c '{PROGRAM}'")

    assert output.endswith("slurm [32, 9]")

"""`mesos-py simulate figures`, which starts worker processes."""

import json

import pytest

from tests.kit.forkserver import MESOS_PY, run_command
from tests.kit.local import environment


@pytest.mark.extended
def test_simulate_figures_writes_plots_and_a_comparison_report(tmp_path):
    argv = [*MESOS_PY, "simulate", "figures", "shared", "--days", "0.01", "--jobs", "1"]
    done = run_command(argv, tmp_path, {**environment(), "MPLCONFIGDIR": str(tmp_path / "mpl")})
    assert done.returncode == 0, done.stderr
    assert b"simulating: 15 of 15" in done.stderr
    assert b"Assumed inputs" in done.stdout
    assert (tmp_path / "figures/shared.png").read_bytes().startswith(b"\x89PNG")
    results = json.loads((tmp_path / "figures/results.json").read_text())
    assert len(results["comparison"]) == 9
    assert results["comparison"][0]["subject"] in (tmp_path / "figures/comparison.md").read_text()

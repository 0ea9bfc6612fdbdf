"""What sbatch says when the master does not answer its submission."""

from unittest.mock import Mock

import pytest

from frameworks.slurm.commands import cluster, submitting
from frameworks.slurm.core.allocation import allocate
from frameworks.slurm.core.errors import SlurmError
from mesos_py.errors import Unavailable
from tests.unit.frameworks.slurm.test_submitting import CLUSTER, options_of


@pytest.mark.parametrize(("line", "confirmed"), [("-t 5", 0), ("-t 5 -N 2 --array 0-1", 1)])
def test_unconfirmed_submission_is_not_reported_as_failed(monkeypatch, line, confirmed):
    monkeypatch.setattr(cluster, "allocation", lambda _, options: allocate(options, CLUSTER))
    client, lost = Mock(), Unavailable("no reply")
    receipt = Mock(number=7, **{"warnings_except.return_value": []})
    client.submit.side_effect, client.cancel.side_effect = [receipt] * confirmed + [lost], lost
    with pytest.raises(SlurmError, match="the job may be queued"):
        submitting.Draft(client, options_of(line), {}, "sbatch").submit()

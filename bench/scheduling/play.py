"""Replay a trace with whichever mesos-py is on `PYTHONPATH`, and print its starts and kills.

The GPU benchmark runs this file as a script. It can therefore measure another checkout with the
same input and the same arithmetic.
"""

from __future__ import annotations

import gc
import json
import sys
from collections.abc import Sequence
from pathlib import Path

from master.simulator.replay import job_player
from master.simulator.replay.formats import read_trace
from master.simulator.replay.scenario import Scenario
from master.simulator.replay.trace import TraceJob
from mesos_py.base.gc_tuning import THRESHOLDS
from mesos_py.resources import Resources


class _Player(job_player._Player):
    """A trace player that records when tasks are killed."""

    def __init__(self, jobs: Sequence[TraceJob], scenario: Scenario) -> None:
        super().__init__(jobs, scenario, lambda _: None)
        self.kill_times_s: list[float] = []

    def kill(self, task_id: str) -> bool:
        is_killed = super().kill(task_id)
        if len(self.outcome.kills) > len(self.kill_times_s):
            self.kill_times_s.append(self._loop.now_s)
        return is_killed


def main(path: str, agents: str, each: str) -> None:
    gc.set_threshold(*THRESHOLDS)
    player = _Player(read_trace(Path(path)).jobs, Scenario(int(agents), Resources.parse(each)))
    player.run()
    starts = [(start.job.name, start.wait_s) for start in player.outcome.starts]
    timed = zip(player.outcome.kills, player.kill_times_s, strict=True)
    kills = [(kill.job.name, kill.lost_s, at_s) for kill, at_s in timed]
    json.dump({"starts": starts, "kills": kills}, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])

"""The layout of `mesos-py run --help`."""

from __future__ import annotations

from typing import Final

SECTIONS: Final = {
    "Task": "--name --instances --role --user --shell --chdir --env",
    "Resources": "--cpus --mem --disk --gpus --resource --ports --rlimit",
    "Files and secrets": "--project --upload --upload-exclude --uri --output --secret-env "
    "--secret-file",
    "Input and output": "--interactive --tty --prefix --pipe --quiet",
    "Running in the background": "--detach --after --hold --start-at --front "
    "--max-failures --preemption-signal --notify --notify-on --notify-via",
    "Retries and time": (
        "--retry --retry-delay --time-limit --time-limit-notice --timeout --kill-signal "
        "--kill-mode --kill-grace --rerun --failover-timeout"
    ),
    "Container and network": (
        "--image --pull --registry-config --volume --containerizer --network --own-network"
    ),
    "Scheduling": "--priority --precedence --preemptible --pausable --host --spread --scheduling",
    "Gangs": "--gang --together --torch --per-agent --until-leader-exits --same --prefer-same",
    "Health checks": (
        "--health-cmd --health-delay --health-interval --health-timeout --health-grace "
        "--health-failures"
    ),
}

SIMILAR_OPTIONS: Final = """\b
Options that are easy to confuse:
  --time-limit   limits how long each instance runs, and can shorten its wait.
  --timeout      limits the whole command, including the wait for resources.

\b
  --gang         starts the instances at once; each then ends independently.
  --together     also stops and retries all instances when one fails.

\b
  --own-network  gives a task without an image a private network namespace.
  --network      selects the network of a task that has an --image.

\b
  --priority     orders only your own work.
  --precedence   can preempt the tasks of other users.
"""

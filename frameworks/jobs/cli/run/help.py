"""The layout of `mesos-py run --help`, which fits on one screen, and of `--help-all`."""

from __future__ import annotations

from typing import Final

BRIEF: Final = """Run COMMAND on the cluster and stream its output.

\b
Examples:
  mesos-py run --gpus 1 --project -- python train.py
  mesos-py run --detach -n 8 ./sweep.sh
"""
# One line for each option of an ordinary day.
EVERYDAY: Final = {
    "-d, --detach": "Print the run's name and return at once.",
    "--name TEXT": "Name of the run.  [default: the program's]",
    "-n, --instances N": "Run N instances in parallel.",
    "--grid NAME=A,B": "Run once for each value, which replaces {NAME}.",
    "--cpus N": "CPU cores per instance.  [default: 1]",
    "--mem SIZE": "Memory per instance, such as 8GB.",
    "--gpus [MODEL:]N": "GPUs per instance, such as 2 or a100:2.",
    "--time-limit TIME": "Stop an instance after this long, such as 2h.",
    "--retry N": "Run a failed instance again, up to N times.",
    "--project": "Send this project, and install its packages.",
    "--upload PATH": "Copy a local file or folder into the sandbox.",
    "--output PATH": "Pass a file or folder on to retries, and copy it back.",
    "-e, --env NAME=VALUE": "Set an environment variable.",
    "--image IMAGE": "Run in a container image.",
    "--help-all": "Show all options, and the exit codes.",
}

SECTIONS: Final = {
    "Task": "--name --instances --grid --parallel --role --user --shell --chdir --env --pipe",
    "Resources": "--cpus --mem --disk --gpus --resource --ports --rlimit",
    "Files and secrets": "--project --here --upload --upload-exclude --uri --volume --output "
    "--from --secret-env --secret-file",
    "This terminal": "--detach --interactive --tty --prefix --failover-timeout --quiet",
    "Queue": "--after --hold --start-at --front --priority --preemptible --pausable",
    "Retries and time": (
        "--retry --retry-delay --max-failures --rerun --time-limit --time-limit-notice --timeout"
    ),
    "Stopping": "--kill-signal --kill-mode --kill-grace --preemption-signal",
    "Notifications": "--notify --notify-on --notify-via",
    "Container and network": (
        "--image --pull --registry-config --containerizer --network --own-network"
    ),
    "Placement": "--host --spread",
    "Gangs": "--gang --together --torch --per-agent --until-leader-exits --same --prefer-same",
    "Health checks": (
        "--health-cmd --health-delay --health-interval --health-timeout --health-grace "
        "--health-failures"
    ),
}

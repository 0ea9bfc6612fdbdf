"""Subcommand summaries, kept here so that `mesos-py --help` need not import the commands."""

from __future__ import annotations

from typing import Final

SECTIONS: Final[dict[str, dict[str, str]]] = {
    "Commands, services and batch jobs": {
        "run": "Run a command on the cluster and stream its output.",
        "job": "Manage services, batch jobs and schedules.",
        "logs": "Print the output of a run, job or task.",
        "cp": "Copy a file or folder from the sandbox of a task.",
        "rm": "Delete the results and logs of ended runs.",
        "exec": "Run a command in the container of a task.",
        "signal": "Send a signal to the programs of a run, job or task.",
        "kill": "Kill a task.",
        "teardown": "Remove a framework and kill all its tasks.",
    },
    "Interactive work": {
        "shell": "Start a shell that outlives your terminal, or return to one.",
        "ssh": "Let ssh, rsync and editors reach running work by name.",
        "forward": "Make the ports of a task local.",
    },
    "Inspection": {
        "login": "Log in with your Unix account, from any machine with SSH access.",
        "logout": "Remove the login from this machine.",
        "console": "Open the web console, already logged in.",
        "queue": "List running and waiting work, and what is free.",
        "tasks": "List active tasks, or all tasks with --all.",
        "top": "Show the CPU, memory, disk and network usage of containers.",
        "agents": "List agents and their resources.",
        "frameworks": "List frameworks.",
        "offers": "List outstanding offers.",
        "roles": "List roles or change their weights, guarantees and limits.",
        "explain": "Explain why a framework, task or role is waiting.",
        "usage": "Report allocated CPU, memory and GPU hours.",
        "doctor": "Check a host or cluster and say what to fix.",
    },
    "Frameworks": {
        "flow": "Run and queue jobs that are placed by min-cost flow.",
        "mapreduce": "Run MapReduce jobs: Hadoop Streaming, Python, mrjob.",
        "mpi": "Run MPI programs built with MPICH or Open MPI.",
        "rdd": "Run PySpark RDD programs or an interactive shell.",
        "spark": "Run Apache Spark applications on elastic workers.",
        "slurm": "Use Slurm's commands on this cluster.",
        "torque": "Run a PBS batch system (qsub, qstat, qdel) on elastic nodes.",
        "webfarm": "Run an autoscaling web farm behind HAProxy.",
    },
    "Cluster": {
        "local": "Run a master and agents on this machine.",
        "setup": "Install masters and agents as systemd services.",
        "master": "Run a master.",
        "agent": "Run an agent.",
        "plan": "Check, apply and inspect resource plans.",
        "security": "Manage certificates, tokens and the access policy.",
    },
    "Maintenance": {
        "drain": "Move services off an agent and wait for its batch work.",
        "deactivate": "Stop offering the resources of an agent.",
        "reactivate": "Resume offers for a deactivated or drained agent.",
        "gone": "Mark an agent as permanently gone.",
        "maintenance": "Schedule, start and stop machine maintenance.",
        "registry": "Back up and restore jobs, secrets and policies.",
        "calendar": "Book hosts or resources for a role in advance.",
    },
    "Reservations and volumes": {
        "reserve": "Reserve resources on an agent for a role.",
        "unreserve": "Release a dynamic reservation.",
        "volume": "Create, resize, destroy and list persistent volumes.",
        "reservations": "List reservations.",
    },
    "Other": {
        "simulate": "Compare scheduler architectures or replay a trace in virtual time.",
        "version": "Show the version.",
        "completion": "Print the completion script for a shell.",
    },
}

SUMMARIES: Final = {name: text for part in SECTIONS.values() for name, text in part.items()}

"""The `mesos-py mapreduce hadoop-home` command, which creates a stand-in HADOOP_HOME."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

import click

from frameworks.mapreduce.cli.options import tracker_option
from frameworks.mapreduce.client import Target


@click.command(short_help="Create a HADOOP_HOME for tools that call `hadoop`.")
@click.option(
    "--fs", metavar="URL", default="", help="Directory that hdfs:/// maps to.  [default: DIR/fs]"
)
@click.option(
    "--local", type=click.IntRange(1, 1000), metavar="N", help="Run jobs in N local processes."
)
@click.option("--master", metavar="HOST:PORT[,...]|zk://...", help="Run jobs on this cluster.")
@tracker_option
@click.argument("directory", type=click.Path(path_type=Path, file_okay=False), metavar="DIR")
def command(directory: Path, fs: str, **where: Any) -> None:
    """Set up DIR as a $HADOOP_HOME, with bin/hadoop and a placeholder streaming jar.

    Tools that call `hadoop`, such as mrjob, then run their jobs on mesos-py:

    \b
    mesos-py mapreduce hadoop-home --local 2 ~/hadoop
    HADOOP_HOME=~/hadoop python wordcount.py -r hadoop book.txt

    Environment variables set when `hadoop` runs override the options given here. On a cluster,
    hdfs:/// must map to a file system shared by all agents.
    """
    from frameworks.mapreduce.hadoop import home

    Target(**where)
    home.make(directory, fs=fs, **where)
    click.echo(f"export HADOOP_HOME={shlex.quote(str(directory.absolute()))}")

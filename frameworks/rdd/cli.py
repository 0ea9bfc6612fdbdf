"""`mesos-py rdd`: submit PySpark programs or start an interactive shell."""

from __future__ import annotations

import importlib.util
import os
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import click

from frameworks.common.spark_types import size_option, split_list
from frameworks.runtime.java_properties import read_properties
from mesos_py.cli.options import MASTER_VARIABLE, expand_file_uri
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.security.defaults import Defaults
from mesos_py.version import VERSION

# -P keeps the working directory off sys.path while our modules load.
_LAUNCHER: Final = ("-P", "-m", "frameworks.rdd.launcher")
# (option, property, metavar, help)
_PROPERTY_OPTIONS: Final = (
    ("--name", "spark.app.name", "TEXT", "Application name."),
    (
        "--executor-cores",
        "spark.executor.cores",
        "N",
        "Concurrent tasks per executor.  [default: 1]",
    ),
    ("--executor-memory", "spark.executor.memory", "SIZE", "Memory per executor.  [default: 1g]"),
    ("--total-executor-cores", "spark.cores.max", "N", "Maximum CPUs across all executors."),
    (
        "--role",
        "spark.mesos.role",
        "ROLE",
        "Role to request resources for.  [default: the identity's, or *]",
    ),
    ("--image", "spark.mesos.executor.docker.image", "IMAGE", "Docker image for executors."),
    (
        "--python",
        "spark.pyspark.python",
        "PATH",
        "Python interpreter on the agents.  [default: the driver's path]",
    ),
)
_FILE_LISTS: Final = {
    "--py-files": "spark.submit.pyFiles",
    "--files": "spark.files",
    "--archives": "spark.archives",
}
# Other spark-submit options that set a property, which validation.py reports or refuses.
_SPARK_PROPERTIES: Final = {
    "--deploy-mode": "spark.submit.deployMode",
    "--driver-class-path": "spark.driver.extraClassPath",
    "--driver-cores": "spark.driver.cores",
    "--driver-java-options": "spark.driver.extraJavaOptions",
    "--driver-library-path": "spark.driver.extraLibraryPath",
    "--driver-memory": "spark.driver.memory",
    "--exclude-packages": "spark.jars.excludes",
    "--jars": "spark.jars",
    "--keytab": "spark.kerberos.keytab",
    "--packages": "spark.jars.packages",
    "--principal": "spark.kerberos.principal",
    "--queue": "spark.yarn.queue",
    "--remote": "spark.remote",
    "--repositories": "spark.jars.repositories",
}
_SPARK_REFUSED: Final = {
    "--class": "only Python programs can be submitted",
    "--kill": "use `mesos-py teardown`",
    "--proxy-user": "spark.mesos_py.user sets the user of executors",
    "--status": "use `mesos-py frameworks`",
}


def _refuse(ctx: click.Context, option: click.Parameter, value: str | None) -> None:
    if value is not None:
        name = option.opts[0]
        raise InvalidValue(name, value, f"is not supported: {_SPARK_REFUSED[name]}")


def _options[F: Callable[..., Any]](function: F) -> F:
    """Add the options shared by `submit` and `shell`."""
    decorators = [
        click.option(
            "--master",
            metavar="local[N]|HOST:PORT[,...]|zk://...",
            envvar=MASTER_VARIABLE,
            callback=expand_file_uri,
            help="Where to run: on this machine in N processes, or on a cluster.  "
            f"[environment: {MASTER_VARIABLE}; default: the identity's, or local[*]]",
        ),
        *(
            click.option(option, metavar=metavar, help=text)
            for option, _, metavar, text in _PROPERTY_OPTIONS
        ),
        click.option(
            "--num-executors",
            type=click.IntRange(1),
            metavar="N",
            help="Fixed number of executors.",
        ),
        click.option(
            "--py-files",
            multiple=True,
            metavar="PATH[,...]",
            help="Modules (.py) and packages (.zip, .egg) that tasks import.  Repeatable.",
        ),
        click.option(
            "--files",
            multiple=True,
            metavar="PATH[,...]",
            help="Files for SparkFiles.get.  Repeatable.",
        ),
        click.option(
            "--archives",
            multiple=True,
            metavar="PATH[#NAME][,...]",
            help="Zip or tar files that SparkFiles.get extracts.  Repeatable.",
        ),
        click.option(
            "--conf",
            "-c",
            multiple=True,
            metavar="NAME=VALUE",
            help="Set a property (see docs/reference/configuration.md).  Repeatable.",
        ),
        click.option(
            "--properties-file",
            type=click.Path(exists=True, dir_okay=False, path_type=Path),
            help="Properties file with one name and value per line.",
        ),
        click.option(
            "--load-spark-defaults",
            is_flag=True,
            help="Also read spark-defaults.conf in $SPARK_CONF_DIR or $SPARK_HOME/conf.",
        ),
        click.option("--verbose", "-v", is_flag=True, help="Log the driver's activity."),
        click.version_option(VERSION, message="mesos-py %(version)s"),
        click.option("--supervise", is_flag=True, hidden=True),
        *(click.option(option, hidden=True) for option in _SPARK_PROPERTIES),
        *(click.option(option, hidden=True, callback=_refuse) for option in _SPARK_REFUSED),
    ]
    for decorator in reversed(decorators):
        function = decorator(function)
    return function


@click.group(short_help=SUMMARIES["rdd"])
def command() -> None:
    """Data sets that stay in the cluster's memory, for programs written for PySpark.

    \b
    from pyspark import SparkContext
    sc = SparkContext()
    print(sc.textFile("books/*.txt").flatMap(str.split).countByValue())
    """


@command.command("submit", context_settings={"allow_interspersed_args": False})
@_options
@click.argument("script", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def submit(script: Path, arguments: Sequence[str], **options: Any) -> None:
    """Run the Python program SCRIPT here as the driver, its tasks in executors.

    \b
    mesos-py rdd submit --master local[4] pagerank.py links.txt
    mesos-py rdd submit --master zk://z1,z2/mesos_py --executor-cores 4 \\
        --executor-memory 8g --conf spark.speculation=true pagerank.py links.txt

    In the program, `import pyspark` resolves to this engine.  Properties that it sets override
    those given here.  Other spark-submit options are reported or refused
    (docs/reference/engines/rdd.md).  The exit code is the program's.
    """
    if script.suffix in (".jar", ".R"):
        raise InvalidValue("SCRIPT", str(script), _SPARK_REFUSED["--class"])
    conf = {"spark.app.name": script.name} | _settings(options)
    _exec_driver([sys.executable, *_LAUNCHER, str(script), *arguments], conf)


@command.command("shell")
@_options
def shell(**options: Any) -> None:
    """Start a Python shell with a context `sc` and a session `spark`.

    Ctrl-C cancels the running job; Ctrl-D exits.
    """
    _exec_driver(
        [sys.executable, "-i", *_LAUNCHER], {"spark.app.name": "shell"} | _settings(options)
    )


def _settings(options: dict[str, Any]) -> dict[str, str]:
    """Merge and check the properties of files, options and --conf.  Raises MesosPyError."""
    if importlib.util.find_spec("cloudpickle") is None:
        raise MesosPyError("cloudpickle is not installed: pip install 'mesos-py[rdd]'")
    from frameworks.rdd import submission
    from frameworks.rdd.api import master_url
    from frameworks.rdd.driver import scheduler_config

    conf = _spark_defaults(options["load_spark_defaults"])
    if options["properties_file"] is not None:
        conf |= read_properties(options["properties_file"])
    conf |= _option_properties(options)
    for text in options["conf"]:
        name, equals, value = text.partition("=")
        if not equals or not name.strip():
            raise InvalidValue("--conf", text, "must be NAME=VALUE")
        conf[name.strip()] = value.strip()
    for option, name in _FILE_LISTS.items():
        if paths := _paths(option, options[_key(option)]):
            conf[name] = ",".join(paths)
    if "spark.master" not in conf and (master := Defaults.from_environment().master):
        conf["spark.master"] = master
    submission.check_conf(conf)
    master_url.check(conf.get("spark.master", "local"))
    scheduler_config.scheduler_options(conf)
    for variable in ("PYSPARK_PYTHON", "PYSPARK_DRIVER_PYTHON"):
        if os.environ.get(variable, sys.executable) != sys.executable:
            _warn(f"{variable} has no effect; --python selects the interpreter on agents")
    return conf


def _spark_defaults(load: bool) -> dict[str, str]:

    home = os.environ.get("SPARK_HOME")
    directory = os.environ.get("SPARK_CONF_DIR") or (home and f"{home}/conf")
    if not directory or not (path := Path(directory, "spark-defaults.conf")).exists():
        if load:
            _warn("--load-spark-defaults: no such file in $SPARK_CONF_DIR or $SPARK_HOME/conf")
    elif load:
        return read_properties(path)
    else:
        _warn(f"{path} is read only with --load-spark-defaults")
    return {}


def _option_properties(options: dict[str, Any]) -> dict[str, str]:
    names = {option: name for option, name, _, _ in _PROPERTY_OPTIONS} | _SPARK_PROPERTIES
    conf = {name: options[_key(option)] for option, name in names.items()} | {
        "spark.master": options["master"] or None,
        "spark.dynamicAllocation.minExecutors": options["num_executors"],
        "spark.dynamicAllocation.maxExecutors": options["num_executors"],
        "spark.driver.supervise": "true" if options["supervise"] else None,
        "spark.log.level": "INFO" if options["verbose"] else None,
    }
    if memory := options["executor_memory"]:
        conf["spark.executor.memory"] = size_option("--executor-memory", memory)
    return {name: str(value) for name, value in conf.items() if value is not None}


def _key(option: str) -> str:
    return option.removeprefix("--").replace("-", "_")


def _warn(text: str) -> None:
    click.echo(f"mesos-py: warning: {text}", err=True)


def _paths(option: str, given: Sequence[str]) -> list[str]:
    from frameworks.rdd import submission

    paths = list(split_list(",".join(given)))
    for path in paths:
        local = submission.local_path(path.partition("#")[0] if option == "--archives" else path)
        if local is not None and not local.is_file():
            raise InvalidValue(
                option, path, "is not a file" if local.exists() else "does not exist"
            )
    return paths


def _exec_driver(argv: Sequence[str], conf: dict[str, str]) -> None:
    """Replace this process with the driver, which then owns signals, terminal and exit code."""
    from frameworks.rdd import submission

    sys.stdout.flush()
    sys.stderr.flush()
    os.execve(argv[0], list(argv), submission.environment(os.environ, conf))

"""`mesos-py spark`: run Apache Spark applications on elastic workers."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click
from click.core import ParameterSource

from frameworks.common.spark_types import size_option
from mesos_py.cli.options import DURATION, json_option, master_option
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.cli.upload_option import upload_options, uploaded
from mesos_py.config.help_sections import SectionedCommand
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.telemetry import logs

if TYPE_CHECKING:
    from frameworks.spark.installation import Installation


# Option -> (property, metavar, help)
_PROPERTY_OPTIONS: Final = {
    "--executor-cores": ("spark.executor.cores", "N", "CPUs per worker.  [default: 1]"),
    "--executor-memory": ("spark.executor.memory", "SIZE", "Heap per executor.  [default: 1g]"),
    "--executor-gpus": ("spark.executor.resource.gpu.amount", "[MODEL:]N", "GPUs per worker."),
    "--image": ("spark.mesos_py.image", "IMAGE", "Container image of the workers."),
    "--num-executors": (
        "spark.executor.instances",
        "N",
        "Fixed number of executors, or the initial one if you enable dynamic allocation.",
    ),
    "--total-executor-cores": ("spark.cores.max", "N", "Maximum CPUs of an application."),
    "--role": (
        "spark.mesos.role",
        "ROLE",
        "Role to request resources for.  [default: the identity's, or *]",
    ),
    "--user": (
        "spark.mesos_py.user",
        "USER",
        "Unix user of the workers.  [default: the identity's, or yours]",
    ),
    "--python": (
        "spark.mesos_py.python",
        "PATH",
        "Python on the agents.  [default: this one, or an image's python3]",
    ),
}
_SIZE_OPTIONS: Final = ("--driver-memory", "--executor-memory")
# Options that are passed through to spark-submit.
_PASSED: Final = (
    *("--archives", "--class", "--driver-class-path", "--driver-cores", "--driver-java-options"),
    *("--driver-library-path", "--driver-memory", "--exclude-packages", "--files", "--jars"),
    *("--keytab", "--name", "--packages", "--principal", "--proxy-user", "--py-files"),
    "--repositories",
)
_REFUSED: Final = {
    "--kill": "interrupt the driver instead",
    "--queue": "use --role",
    "--remote": "use spark-submit for a Spark Connect server",
    "--status": "use `mesos-py spark status`",
    "--supervise": "the driver runs here, not on the cluster",
}
_SPARK_MASTERS: Final = ("spark://", "k8s://", "local[", "local-cluster[")
_PORT: Final = click.IntRange(0, 65535)

_state_dir_option: Final = click.option(
    "--state-dir",
    type=click.Path(path_type=Path, file_okay=False, resolve_path=True),
    envvar="MESOS_PY_SPARK_STATE_DIR",
    help="State directory of the shared cluster.  [environment: MESOS_PY_SPARK_STATE_DIR; "
    "default: ~/.local/state/mesos-py/spark]",
)


def _key(option: str) -> str:
    return option.removeprefix("--").replace("-", "_")


def _decorate[F: Callable[..., Any]](function: F, decorators: Sequence[Callable[[F], F]]) -> F:
    for decorator in reversed(decorators):
        function = decorator(function)
    return function


def _property_options[F: Callable[..., Any]](function: F) -> F:
    """Add the options that `submit` and `up` share."""
    file = click.Path(exists=True, dir_okay=False, path_type=Path)
    return _decorate(
        function,
        [
            master_option,
            _state_dir_option,
            click.option(
                "--host",
                default="",
                metavar="ADDRESS",
                help="Address at which agents reach this machine.  "
                "[default: the one on the route to the master]",
            ),
            *(
                click.option(option, metavar=metavar, help=text)
                for option, (_, metavar, text) in _PROPERTY_OPTIONS.items()
            ),
            click.option(
                "--conf", "-c", multiple=True, metavar="NAME=VALUE", help="Spark property."
            ),
            upload_options,
            click.option("--properties-file", type=file, help="Replaces spark-defaults.conf."),
            click.option("--extra-properties-file", type=file, multiple=True, hidden=True),
            click.option("--load-spark-defaults", is_flag=True, hidden=True),
        ],
    )


def _submit_options[F: Callable[..., Any]](function: F) -> F:
    passed = [click.option(option, hidden=True) for option in (*_PASSED, "--deploy-mode")]
    refused = [click.option(each, hidden=True, is_flag=each == "--supervise") for each in _REFUSED]
    return _decorate(function, [*passed, *refused])


def _print_version(ctx: click.Context, param: click.Parameter, given: bool) -> None:
    if given:
        spark = _installation()
        click.echo(f"Spark {spark.version} in {spark.home}")
        ctx.exit()


_SECTIONS = {
    "Workers": "--executor-cores --executor-memory --executor-gpus --role --user",
    "Scaling": "--num-executors --total-executor-cores --min-workers --max-workers --idle",
    "Software and files": "--image --python --upload --upload-exclude --conf --properties-file",
}


@click.group(short_help=SUMMARIES["spark"])
def command() -> None:
    """Run unmodified Apache Spark in standalone mode, with workers that follow demand.

    \b
    Examples:
      mesos-py spark submit --executor-memory 4g job.py
      mesos-py spark up --max-workers 20 &

    Spark comes from SPARK_HOME or the pyspark package, and needs Java.
    """


@command.command(
    cls=SectionedCommand, sections=_SECTIONS, context_settings={"allow_interspersed_args": False}
)
@_property_options
@_submit_options
@click.option("--verbose", "-v", is_flag=True, help="Log the workers' starts and exits.")
@click.option(
    "--version",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_print_version,
    help="Show Spark's version.",
)
@click.argument("application")
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def submit(application: str, arguments: Sequence[str], **options: Any) -> int:
    """Run a Python file or JAR with spark-submit.

    \b
    Examples:
      mesos-py spark submit --executor-memory 4g job.py
      mesos-py spark submit --upload mylib --upload rates.csv job.py

    The driver runs here. The application uses the cluster of `spark up` if one is running for the
    same master. Otherwise, or with --upload, it gets a cluster of its own. Other spark-submit
    options, such as --class, --jars and --py-files, work as usual. The exit code is the
    application's.
    """
    from frameworks.spark import submit as submission

    logs.setup("info" if options["verbose"] else "warning")
    for option, advice in _REFUSED.items():
        if value := options[_key(option)]:
            raise InvalidValue(option, value, f"is not supported: {advice}")
    master = _master(options["master"])
    spark = _installation()
    state_dir = _shared_cluster(options["state_dir"], master, spark, options["uploads"])
    # The shared cluster's properties already include spark-defaults.conf.
    conf = _properties(spark, options, use_defaults=state_dir is None)
    passed = ["--verbose"] if options["verbose"] else []
    for option in _PASSED:
        if (value := options[_key(option)]) is not None:
            passed += [option, _for_spark(option, value)]
    passed += [application, *arguments]
    host, python = options["host"], not application.endswith(".jar")
    if state_dir is not None and host:
        raise InvalidValue("--host", host, "must be given to `spark up` instead")
    name = options["name"] or conf.get("spark.app.name") or Path(application).name
    with _uploaded(options, master, conf) as uris:
        if state_dir is not None:
            return submission.run_shared(spark, conf, passed, state_dir, python=python)
        return submission.run_alone(
            spark, conf, passed, master=master, name=name, host=host, python=python, uris=uris
        )


@command.command(cls=SectionedCommand, sections=_SECTIONS)
@_property_options
@click.option("--name", default="spark", show_default=True, help="Name of the framework.")
@click.option("--min-workers", default=0, show_default=True, help="Workers to keep when idle.")
@click.option("--max-workers", default=100, show_default=True, help="Maximum number of workers.")
@click.option(
    "--idle",
    type=DURATION,
    default="10s",
    show_default=True,
    help="How long a worker without executors stays.",
)
@click.option("--port", type=_PORT, default=0, help="Spark master port.  [default: any]")
@click.option(
    "--ui-port",
    type=_PORT,
    default=0,
    help="Open its web UI to all accounts, on this port. Not on a secure cluster.",
)
def up(min_workers: int, max_workers: int, idle: float, **options: Any) -> None:
    """Run a cluster that applications share, until `down` or Ctrl-C.

    \b
    Examples:
      mesos-py spark up --executor-cores 2 --max-workers 20

    Prints `ready ENV_FILE` once it accepts applications. Source that file (`. ENV_FILE`) to point
    pyspark, spark-sql and notebooks at it. The Spark properties become the applications' defaults.
    """
    from frameworks.common.worker_pool import MAX_WORKERS
    from frameworks.spark import shared
    from frameworks.spark.cluster import ClusterOptions
    from frameworks.spark.core.scaling import Limits

    logs.setup()
    if not 1 <= max_workers <= MAX_WORKERS:
        raise InvalidValue("--max-workers", max_workers, f"must be from 1 to {MAX_WORKERS}")
    if not 0 <= min_workers <= max_workers:
        reason = f"must be from 0 to {max_workers} (--max-workers)"
        raise InvalidValue("--min-workers", min_workers, reason)
    spark = _installation()
    conf = _properties(spark, options, use_defaults=True)
    master = _master(options["master"])
    with _uploaded(options, master, conf) as uris:
        cluster = ClusterOptions(
            master=master,
            name=options["name"],
            directory=options["state_dir"] or shared.default_directory(),
            limits=Limits(min_workers=min_workers, max_workers=max_workers, idle_s=idle),
            host=options["host"],
            port=options["port"],
            ui_port=options["ui_port"],
            uris=uris,
        )
        shared.serve(spark, conf, cluster, ready=lambda path: click.echo(f"ready {path}"))


@command.command()
@_state_dir_option
@json_option
def status(state_dir: Path | None, as_json: bool) -> None:
    """Show the shared cluster's applications and workers."""
    from frameworks.spark import shared
    from mesos_py.cli.output import Column, show, show_json

    directory = state_dir or shared.default_directory()
    if (found := shared.read_status(directory)) is None:
        raise MesosPyError(f"no Spark cluster is running in {directory}")
    if as_json:
        show_json([{key: found[key] for key in found if key != "master"}])
        return
    click.echo(f"Spark {found['version']} at {found['url']}, framework {found['framework_id']}")
    if found["ui"]:
        click.echo(f"web UI: {found['ui']}")
    if found["waiting"]:
        click.echo(f"waiting: {found['waiting']}")

    def column(key: str) -> Column:
        return Column(key, lambda row: str(row[key]) or "-")

    for table, keys in (("applications", "id name cores problem"), ("workers", "name host state")):
        show(found[table], [*map(column, keys.split())], as_json=False, empty=f"no {table}")


@command.command()
@_state_dir_option
@click.option("--force", is_flag=True, help="Stop even if applications are running.")
def down(state_dir: Path | None, force: bool) -> None:
    """Stop the shared cluster and release its workers."""
    from frameworks.spark import shared

    directory = state_dir or shared.default_directory()
    if not shared.shut_down(directory, force=force):
        raise MesosPyError(f"no Spark cluster is running in {directory}")
    click.echo("down")


def _installation() -> Installation:
    from frameworks.spark.installation import find_installation

    return find_installation(os.environ)


def _master(given: str | None) -> str:
    from frameworks.runtime.elastic_workers import resolve_master

    if given and (given.startswith(_SPARK_MASTERS) or given in ("local", "yarn")):
        raise InvalidValue("--master", given, "must be a mesos-py master; use spark-submit instead")
    return resolve_master(given).removeprefix("mesos://")


def _uploaded(
    options: dict[str, Any], master: str, conf: dict[str, str]
) -> AbstractContextManager[list[str]]:
    from frameworks.spark.core.settings import USER

    paths, exclude = options["uploads"], options["upload_exclude"]
    return uploaded(paths, exclude, master, user=USER.of(conf) or None, program="mesos-py")


def _for_spark(option: str, value: str) -> str:
    return size_option(option, value) if value and option in _SIZE_OPTIONS else value


def _properties(
    spark: Installation, options: dict[str, Any], *, use_defaults: bool
) -> dict[str, str]:
    """Merge Spark properties from the environment, files and options, as spark-submit does."""
    from frameworks.runtime.java_properties import read_properties
    from frameworks.spark import shared
    from frameworks.spark.core.settings import environment_conf, ignored_properties

    files = [*filter(None, [options["properties_file"]]), *options["extra_properties_file"]]
    defaults = shared.user_conf_dir(spark) / shared.DEFAULTS_FILE
    conf = environment_conf({**os.environ, **spark.site}) if use_defaults else {}
    use_defaults &= options["load_spark_defaults"] or not options["properties_file"]
    if use_defaults and defaults.is_file():
        files.insert(0, defaults)
    for path in files:
        conf |= read_properties(path)
    for text in options["conf"]:
        name, equals, value = text.partition("=")
        if not name or not equals:
            raise InvalidValue("--conf", text, "must be NAME=VALUE")
        if name == "spark.master":
            raise InvalidValue("--conf", text, "is set by this command; use --master")
        conf[name] = value
    names = {option: each[0] for option, each in _PROPERTY_OPTIONS.items()}
    for option, name in (names | {"--deploy-mode": "spark.submit.deployMode"}).items():
        if (value := options.get(_key(option))) is not None:
            conf[name] = _for_spark(option, value)
    if ":" in (gpus := options.get(_key("--executor-gpus")) or ""):
        conf["spark.mesos_py.gpuModel"], _, conf[names["--executor-gpus"]] = gpus.rpartition(":")
    for name in ignored_properties(conf):
        logs.get("spark").warning("property has no effect", name=name)
    return conf


def _shared_cluster(
    state_dir: Path | None, master: str, spark: Installation, uploads: Sequence[str]
) -> Path | None:
    """Return the state directory of the running cluster that `submit` should use, if any."""
    from frameworks.spark import shared

    directory = state_dir or shared.default_directory()
    found = shared.read_status(directory)
    same_master = found is not None and found["master"] == shared.fingerprint(master)
    if state_dir is None and not same_master:
        return None
    if found is None:
        raise InvalidValue("--state-dir", str(directory), "has no running cluster; see `spark up`")
    # A running cluster cannot take new uploads, because workers fetch uploads only at startup.
    if uploads and state_dir is not None:
        reason = "must be given to `spark up` instead; on its cluster, use --py-files or --files"
        raise InvalidValue("--upload", uploads[0], reason)
    if uploads:
        click.echo(f"mesos-py: --upload: not using the Spark cluster in {directory}", err=True)
        return None
    source = click.get_current_context().get_parameter_source("master")
    if source is ParameterSource.COMMANDLINE and not same_master:
        raise InvalidValue("--state-dir", str(directory), "has a cluster on another --master")
    if found["version"] != spark.version:
        raise MesosPyError(
            f"the cluster in {directory} runs Spark {found['version']}, not {spark.version}"
        )
    click.echo(f"mesos-py: using the Spark cluster in {directory}", err=True)
    return directory

"""Job properties (`-D name=value`) with their types and defaults.

Properties use Hadoop's current names and accept its deprecated ones. Extensions start with
`mesos.`. As in Hadoop, unknown properties are passed to programs in the environment.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from frameworks.common.properties import Property
from mesos_py.base.spelling import did_you_mean
from mesos_py.config.types import Kind, megabytes
from mesos_py.errors import InvalidValue

# Bound the length, because int() rejects very long strings with its own error.
_INTEGER: Final = re.compile(r"-?[0-9]{1,25}")
# Hadoop users give Java's largest long for "unlimited".
_LONG_MAX: Final = 2**63 - 1


def _text(name: str, text: str) -> str:
    return text


def _flag(name: str, text: str) -> bool:
    if text.strip().lower() not in ("true", "false"):
        raise InvalidValue(name, text, "must be true or false")
    return text.strip().lower() == "true"


def _integer(minimum: int, maximum: int = 2**62) -> Callable[[str, str], int]:
    def parse(name: str, text: str) -> int:
        if not _INTEGER.fullmatch(text.strip()) or not minimum <= int(text) <= maximum:
            raise InvalidValue(name, text, f"must be an integer from {minimum} to {maximum}")
        return int(text)

    return parse


def _megabytes(maximum: int = 2**62) -> Callable[[str, str], int]:
    def parse(name: str, text: str) -> int:
        size = math.ceil(megabytes.read_field(name, text))
        if not 1 <= size <= maximum:
            raise InvalidValue(name, text, f"must be from 1 to {maximum} MB, such as 512 or 2GB")
        return size

    return parse


def _number(minimum: float, maximum: float) -> Callable[[str, str], float]:
    def parse(name: str, text: str) -> float:
        try:
            value = float(text)
        except ValueError:
            value = float("nan")
        if not minimum <= value <= maximum:
            raise InvalidValue(name, text, f"must be a number from {minimum:g} to {maximum:g}")
        return value

    return parse


def _one_of(*choices: str) -> Callable[[str, str], str]:
    def parse(name: str, text: str) -> str:
        if text.lower() not in choices:
            hint = did_you_mean(text.lower(), choices, show=str)
            raise InvalidValue(name, text, f"must be one of {', '.join(choices)}{hint}")
        return text.lower()

    return parse


ALL: Final[dict[str, Property[Any]]] = {}
DEPRECATED: Final[dict[str, str]] = {}


def _declare[T](
    name: str, parse: Callable[[str, str], T], default: T, help: str, *old: str
) -> Property[T]:
    kind: Kind[T] = Kind(name, "VALUE", help, partial(parse, name), str, ())
    found = Property(name, kind, default, help, old=old)
    ALL[name] = found
    DEPRECATED.update(dict.fromkeys(old, name))
    return found


# --- The job -------------------------------------------------------------------------------------

JOB_NAME = _declare("mapreduce.job.name", _text, "", "Display name of the job.", "mapred.job.name")
PRIORITY = _declare(
    "mapreduce.job.priority",
    _one_of("very_high", "high", "normal", "low", "very_low"),
    "normal",
    "Priority relative to the tracker's other jobs.",
    "mapred.job.priority",
)
# Bounded because a map's segment index must fit in a 1 MB status update.
REDUCES = _declare(
    "mapreduce.job.reduces",
    _integer(0, 30_000),
    1,
    "Number of reduces; 0 for a map-only job.",
    "mapred.reduce.tasks",
)
MAPS_HINT = _declare(
    "mapreduce.job.maps",
    _integer(1, 1_000_000),
    1,
    "Minimum number of maps, if the input can be split that far.",
    "mapred.map.tasks",
)
SLOWSTART = _declare(
    "mapreduce.job.reduce.slowstart.completedmaps",
    _number(0, 1),
    1.0,
    "Fraction of maps that must finish before reduces start.",
    "mapred.reduce.slowstart.completed.maps",
)
MAX_MAP_FAILURES_PERCENT = _declare(
    "mapreduce.map.failures.maxpercent",
    _integer(0, 100),
    0,
    "Percentage of maps that may fail without failing the job.",
    "mapred.max.map.failures.percent",
)
FAILURES_PER_AGENT = _declare(
    "mapreduce.job.maxtaskfailures.per.tracker",
    _integer(1),
    3,
    "Number of failed attempts after which the job temporarily excludes an agent.",
    "mapred.max.tracker.failures",
)

# --- Tasks ---------------------------------------------------------------------------------------

MAP_MEMORY_MB = _declare(
    "mapreduce.map.memory.mb",
    _megabytes(),
    256,
    "Memory per map, in MB.",
    "mapred.job.map.memory.mb",
)
REDUCE_MEMORY_MB = _declare(
    "mapreduce.reduce.memory.mb",
    _megabytes(),
    256,
    "Memory per reduce, in MB.",
    "mapred.job.reduce.memory.mb",
)
MAP_CPUS = _declare("mapreduce.map.cpu.vcores", _number(0.01, 1024), 1.0, "CPUs per map.")
REDUCE_CPUS = _declare("mapreduce.reduce.cpu.vcores", _number(0.01, 1024), 1.0, "CPUs per reduce.")
MAP_ATTEMPTS = _declare(
    "mapreduce.map.maxattempts",
    _integer(1, 1000),
    4,
    "Number of failed attempts of one map that fails the job.",
    "mapred.map.max.attempts",
)
REDUCE_ATTEMPTS = _declare(
    "mapreduce.reduce.maxattempts",
    _integer(1, 1000),
    4,
    "Number of failed attempts of one reduce that fails the job.",
    "mapred.reduce.max.attempts",
)
MAP_SPECULATIVE = _declare(
    "mapreduce.map.speculative",
    _flag,
    True,
    "Launch speculative attempts for slow maps.",
    "mapred.map.tasks.speculative.execution",
)
REDUCE_SPECULATIVE = _declare(
    "mapreduce.reduce.speculative",
    _flag,
    True,
    "Launch speculative attempts for slow reduces.",
    "mapred.reduce.tasks.speculative.execution",
)
TIMEOUT_MS = _declare(
    "mapreduce.task.timeout",
    _integer(0, _LONG_MAX),
    600_000,
    "Milliseconds without input, output or reports before an attempt fails; 0 disables.",
    "mapred.task.timeout",
)
SORT_MB = _declare(
    "mapreduce.task.io.sort.mb",
    _megabytes(100_000),
    64,
    "Sort buffer size in MB, taken from the task's memory. Excess data spills to disk.",
    "io.sort.mb",
)
PARALLEL_COPIES = _declare(
    "mapreduce.reduce.shuffle.parallelcopies",
    _integer(1, 100),
    5,
    "Number of map outputs that a reduce fetches concurrently.",
    "mapred.reduce.parallel.copies",
)
SHUFFLE_TIMEOUT_MS = _declare(
    "mapreduce.reduce.shuffle.read.timeout",
    _integer(1, 86_400_000),
    30_000,
    "Connect and read timeout for fetching map output, in milliseconds.",
    "mapred.shuffle.read.timeout",
)
TASK_ENV = _declare("mapred.child.env", _text, "", "Variables for all programs: A=1,B=$B:2.")
MAP_ENV = _declare(
    "mapreduce.map.env", _text, "", "Replaces mapred.child.env for maps.", "mapred.map.child.env"
)
REDUCE_ENV = _declare(
    "mapreduce.reduce.env",
    _text,
    "",
    "Replaces mapred.child.env for reduces.",
    "mapred.reduce.child.env",
)

# --- Input and output ----------------------------------------------------------------------------

SPLIT_MIN = _declare(
    "mapreduce.input.fileinputformat.split.minsize",
    _integer(0, _LONG_MAX),
    1,
    "Minimum split size in bytes.",
    "mapred.min.split.size",
)
SPLIT_MAX = _declare(
    "mapreduce.input.fileinputformat.split.maxsize",
    _integer(1, _LONG_MAX),
    64 * 1024 * 1024,
    "Maximum split size in bytes.",
    "mapred.max.split.size",
)
LINES_PER_MAP = _declare(
    "mapreduce.input.lineinputformat.linespermap",
    _integer(1),
    1,
    "With NLineInputFormat: number of lines per map.",
    "mapred.line.input.format.linespermap",
)
IGNORE_KEY = _declare(
    "stream.map.input.ignoreKey",
    _flag,
    False,
    "The mapper reads values without their keys.  Defaults to true for TextInputFormat.",
)
MAP_INPUT_SEPARATOR = _declare(
    "stream.map.input.field.separator", _text, "\t", "Joins key and value in the mapper's input."
)
KEY_VALUE_SEPARATOR = _declare(
    "mapreduce.input.keyvaluelinerecordreader.key.value.separator",
    _text,
    "\t",
    "With KeyValueTextInputFormat: the character that ends the key.",
    "key.value.separator.in.input.line",
)
RECORD_DELIMITER = _declare(
    "textinputformat.record.delimiter",
    _text,
    "",
    "With TextInputFormat: ends input records instead of line ends.  Files are not split.",
)
OUTPUT_SEPARATOR = _declare(
    "mapreduce.output.textoutputformat.separator",
    _text,
    "\t",
    "Joins key and value in the output.",
    "mapred.textoutputformat.separator",
)
MARK_SUCCESS = _declare(
    "mapreduce.fileoutputcommitter.marksuccessfuljobs",
    # Like Hadoop, treat any other value as the default.
    lambda _name, text: text.strip().lower() != "false",
    True,
    "Write _SUCCESS into the output.",
)
COMBINE_FILES = _declare(
    "mesos.input.combine",
    _one_of("auto", "true", "false"),
    "auto",
    "Combine small files into one split; auto does so above 1,000 files.",
)
RECURSIVE = _declare(
    "mapreduce.input.fileinputformat.input.dir.recursive",
    _flag,
    False,
    "Read subdirectories of input directories.",
    "mapred.input.dir.recursive",
)
DEFAULT_FS = _declare(
    "fs.defaultFS",
    _text,
    "",
    "URL or path that hdfs:/// maps to. Defaults to $MESOS_PY_MAPREDUCE_FS.",
    "fs.default.name",
)
COMPRESS_OUTPUT = _declare(
    "mapreduce.output.fileoutputformat.compress",
    _flag,
    False,
    "Compress the output.",
    "mapred.output.compress",
)
OUTPUT_CODEC = _declare(
    "mapreduce.output.fileoutputformat.compress.codec",
    _text,
    "gzip",
    "Output codec: gzip, bzip2, zstd, deflate or the Hadoop class name.",
    "mapred.output.compression.codec",
)
OUTPUT_TIMEOUT_S = _declare(
    "mesos.output.patience",
    _number(0, 30 * 24 * 3600),
    600.0,
    "Seconds to retry a failing output commit before the job fails.",
)
COMPRESS_MAP = _declare(
    "mapreduce.map.output.compress",
    _flag,
    False,
    "Compress intermediate map output.",
    "mapred.compress.map.output",
)
MAP_CODEC = _declare(
    "mapreduce.map.output.compress.codec",
    _text,
    "zstd",
    "Map output codec: gzip, bzip2, zstd, deflate or the Hadoop class name.",
    "mapred.map.output.compression.codec",
)

# --- Keys ----------------------------------------------------------------------------------------

MAP_SEPARATOR = _declare(
    "stream.map.output.field.separator", _text, "\t", "Field separator in mapper output."
)
MAP_KEY_FIELDS = _declare(
    "stream.num.map.output.key.fields", _integer(1), 1, "Number of key fields in mapper output."
)
REDUCE_SEPARATOR = _declare(
    "stream.reduce.output.field.separator", _text, "\t", "Field separator in reducer output."
)
REDUCE_KEY_FIELDS = _declare(
    "stream.num.reduce.output.key.fields", _integer(1), 1, "Number of key fields in reducer output."
)
REDUCE_INPUT_SEPARATOR = _declare(
    "stream.reduce.input.field.separator",
    _text,
    "\t",
    "Joins key and value in the reducer's input.",
)
KEY_SEPARATOR = _declare(
    "mapreduce.map.output.key.field.separator",
    _text,
    "\t",
    "Field separator within a key, for the key-field partitioner and comparator.",
    "map.output.key.field.separator",
)
PARTITIONER = _declare(
    "mapreduce.job.partitioner.class",
    _text,
    "",
    "Used if -partitioner is not given.",
    "mapred.partitioner.class",
    "mapreduce.partitioner.class",
)
PARTITION_FIELDS = _declare(
    "mapreduce.partition.keypartitioner.options",
    _text,
    "",
    "Key fields to partition by, such as -k1,2.",
    "mapred.text.key.partitioner.options",
)
PARTITION_KEY_FIELDS = _declare(
    "num.key.fields.for.partition",
    _integer(0, 1000),
    0,
    "The same as mapreduce.partition.keypartitioner.options=-k1,N; 0: not set.",
)
COMPARATOR = _declare(
    "mapreduce.job.output.key.comparator.class",
    _text,
    "",
    "KeyFieldBasedComparator: keys are ordered by mapreduce.partition.keycomparator.options.",
    "mapred.output.key.comparator.class",
)
ORDER_FIELDS = _declare(
    "mapreduce.partition.keycomparator.options",
    _text,
    "",
    "Key order in sort(1) syntax, such as -k1,1 -k2,2nr.",
    "mapred.text.key.comparator.options",
)

# --- Streaming -----------------------------------------------------------------------------------

HADOOP: Final = "hadoop"
RAW: Final = "raw"
# Submission always stores this property. A stored job without it runs as raw.
RECORDS = _declare(
    "mesos.streaming.records",
    _one_of("lines", HADOOP, RAW),
    "lines",
    "lines: LF, CRLF and CR end lines; hadoop: also append the separator to a line that has only"
    " a key; raw: pass lines byte for byte.",
)
NOT_WITH_RAW: Final = f"cannot be used with {RECORDS.name}={RAW}"
IDENTITY_REDUCER: Final = "org.apache.hadoop.mapred.lib.IdentityReducer"
AGGREGATE_REDUCER: Final = "org.apache.hadoop.mapred.lib.aggregate.ValueAggregatorReducer"
REDUCER_CLASS = _declare(
    "mapred.reducer.class", _text, "", "A built-in reducer, used if -reducer is not given."
)
EXIT_IS_FAILURE = _declare(
    "stream.non.zero.exit.is.failure",
    _flag,
    True,
    "Treat a non-zero exit code as a failure.",
)

# --- Locality and the cluster --------------------------------------------------------------------

WAIT_HOST_S = _declare(
    "mesos.locality.wait.host",
    _number(0, 3600),
    1.0,
    "Seconds to wait for a host that stores a map's input.",
)
WAIT_RACK_S = _declare(
    "mesos.locality.wait.rack",
    _number(0, 3600),
    1.0,
    "Further seconds to wait for a host in the same rack.",
)
LOCATIONS = _declare(
    "mesos.locations",
    _text,
    "",
    "Source of input locations: auto, webhdfs://host:port, or the URL of a manifest.",
)
SLOTS = _declare(
    "mesos.slots", _integer(0, 1_000_000), 0, "Number of tasks to run at once; 0 means no limit."
)
OPPORTUNISTIC = _declare(
    "mesos.opportunistic.policy",
    _one_of("none", "max-parallelism", "global-cap", "relative-job-size"),
    "none",
    "How far the job may exceed mesos.slots while the cluster has idle resources.",
)
TARGET_UTILIZATION = _declare(
    "mesos.opportunistic.utilization",
    _number(0, 1),
    0.6,
    "With global-cap: the cluster utilization from which no slots are added.",
)
SIZE_FACTOR = _declare(
    "mesos.opportunistic.factor",
    _number(1, 1_000_000),
    4.0,
    "With relative-job-size: the maximum as a multiple of mesos.slots.",
)


def normalize(given: Mapping[str, str]) -> dict[str, str]:
    """Validate properties and return them under their current names.

    Raises InvalidValue for an invalid value, or for aliases with conflicting values.
    """
    found: dict[str, str] = {}
    for name, text in given.items():
        present = DEPRECATED.get(name, name)
        if found.setdefault(present, text) != text:
            raise InvalidValue(name, text, f"contradicts {present}={found[present]}")
    for name, text in found.items():
        if name in ALL:
            ALL[name].parse(name, text)
    return found


def check_slots(conf: Mapping[str, str]) -> None:
    """Raise InvalidValue for an opportunistic property that would have no effect."""
    policy = OPPORTUNISTIC.of(conf)
    if policy != "none" and not SLOTS.of(conf):
        raise InvalidValue(OPPORTUNISTIC.name, policy, f"requires {SLOTS.name}")
    for setting, needed in ((TARGET_UTILIZATION, "global-cap"), (SIZE_FACTOR, "relative-job-size")):
        if setting.name in conf and policy != needed:
            reason = f"requires {OPPORTUNISTIC.name}={needed}"
            raise InvalidValue(setting.name, conf[setting.name], reason)


def task_variables(conf: Mapping[str, str], kind: str) -> dict[str, str]:
    """Return the variables that properties set for a "map" or "reduce" task, unexpanded.

    Raises InvalidValue.
    """
    own = MAP_ENV if kind == "map" else REDUCE_ENV
    listed = own if own.name in conf else TASK_ENV
    found = {}
    for item in filter(str.strip, re.split(r",(?=\s*\w+=|$)", listed.of(conf))):
        name, equals, value = item.lstrip().partition("=")
        if not equals or not name.isidentifier():
            raise InvalidValue(listed.name, item, "must be NAME=VALUE[,NAME=VALUE...]")
        found[name] = value
    for key, value in conf.items():
        prefix, _, name = key.rpartition(".")
        if prefix == own.name and name:
            found[name] = value
    return found

"""Submission-time checks of Hadoop properties: each takes effect, is reported or is refused."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from frameworks.mapreduce import conf as properties
from mesos_py.base.spelling import did_you_mean
from mesos_py.errors import InvalidValue

# Names outside these prefixes belong to the user's programs.
_PREFIXES: Final = (
    *("mapreduce.", "mapred.", "stream.", "yarn.", "hadoop.", "mesos.", "dfs.", "fs.", "io."),
    *("ipc.", "net.topology.", "topology.", "security.", "textinputformat.", "sequencefile."),
    *("map.input.", "map.output.", "map.sort.", "reduce.output.", "job.end.", "job.local."),
    *("jobclient.", "keep.failed.", "keep.task.", "key.value.", "num.key.", "min.num.spills."),
    *("aggregate.max.", "aggregator.", "total.order.", "zlib.", "bzip2.", "user.name"),
    *("tasktracker.", "tmpjars", "create.empty.dir."),
)
_JAVA: Final = "Java classes cannot be loaded"
_TEXT: Final = "programs read and write lines of text"
_STAGES: Final = r"stream\.(map|reduce)\.(input|output)"
# Pattern of names, pattern of the values that match our behaviour, reason for refusing others.
_UNSUPPORTED: Final = (
    (_STAGES, "text", _TEXT),
    (rf"{_STAGES}\.(writer|reader)\.class", r".*\.Text(InputWriter|OutputReader)", _TEXT),
    (r"stream\.(recordreader|io\.identifier\.resolver)\.class", "", _JAVA),
    (r"stream\.(map|combine|reduce)\.streamprocessor", "", "use -mapper, -combiner or -reducer"),
    (r"mapred\.(mapper|combiner|map\.runner)\.class", "", _JAVA),
    (r"mapreduce\.(job\.)?(map|combine|reduce)\.class", "", _JAVA),
    (
        r"mapred\.(in|out)put\.format\.class|mapreduce\.(job\.)?(in|out)putformat\.class",
        r"(.*\.)?Text(In|Out)putFormat",
        "use -inputformat or -outputformat",
    ),
    (r"mapreduce\.job\.(output|combiner)\.group\.comparator\.class", "", _JAVA),
    (r"mapred\.output\.value\.groupfn\.class", "", _JAVA),
    (r"mapred(uce)?\.input\.pathFilter\.class", "", "select files with a glob in -input"),
    (r"mapred\.input\.dir|mapreduce\.input\.fileinputformat\.inputdir", "", "use -input"),
    (r"mapred\.working\.dir|mapreduce\.job\.working\.dir", "", "use absolute paths"),
    (r"(mapred\.cache\.|mapreduce\.job\.cache\.|tmp)files", "", "use -files"),
    (r"(mapred\.cache\.|mapreduce\.job\.cache\.|tmp)archives", "", "use -archives"),
    (
        r"(mapred\.linerecordreader|mapreduce\.input\.linerecordreader\.line)\.maxlength",
        str(2**31 - 1),
        "skip long lines in the mapper",
    ),
    (r"stream\.stderr\.reporter\.prefix", "reporter:", "the prefix is always 'reporter:'"),
    (
        r"mapreduce\.(job\.encrypted-intermediate-data|shuffle\.ssl\.enabled)",
        "false",
        "intermediate data is not encrypted",
    ),
    (r"(mapred|mapreduce\.cluster)\.acls\.enabled", "false", "job ACLs are not enforced"),
    (r"hadoop\.security\.authentication", "simple", "the tracker has no authentication"),
)
# Hadoop accepts more values for these than we do, such as -1 for "automatic".
_TUNING: Final = frozenset(
    each.name
    for each in (
        *(properties.PRIORITY, properties.MAPS_HINT, properties.SLOWSTART, properties.SORT_MB),
        *(properties.MAP_MEMORY_MB, properties.REDUCE_MEMORY_MB, properties.FAILURES_PER_AGENT),
        *(properties.MAP_CPUS, properties.REDUCE_CPUS, properties.COMPRESS_MAP),
        *(properties.MAP_ATTEMPTS, properties.REDUCE_ATTEMPTS, properties.PARALLEL_COPIES),
        *(properties.MAP_SPECULATIVE, properties.REDUCE_SPECULATIVE, properties.TIMEOUT_MS),
        *(properties.SHUFFLE_TIMEOUT_MS, properties.SPLIT_MIN, properties.SPLIT_MAX),
    )
)
_HADOOP_VALUE: Final = re.compile(
    r"[-+]?(\d{1,19}|0x[0-9a-f]+|[\d.]+f)|default|yes|no|on|off", re.I
)
_NOT_RAW: Final = (
    *(properties.OUTPUT_SEPARATOR, properties.REDUCE_SEPARATOR, properties.REDUCE_KEY_FIELDS),
    *(properties.RECORD_DELIMITER, properties.MAP_INPUT_SEPARATOR),
)


def review(given: Mapping[str, str]) -> tuple[dict[str, str], list[str]]:
    """Return the validated properties under their current names, and warnings for the user.

    Raises InvalidValue for invalid values and for unsupported properties that affect results.
    """
    kept = {}
    warnings: list[str] = []
    for name, text in given.items():
        current = properties.DEPRECATED.get(name, name)
        if current not in properties.ALL:
            warnings += _check_unknown(name, text)
        elif reason := _unusable_tuning(current, text):
            warnings.append(f"{name}={text} is ignored: {reason}")
            continue
        kept[name] = text
    conf = properties.normalize(kept)
    if conf.get(properties.RECORDS.name, "").lower() == properties.RAW:
        for each in _NOT_RAW:
            if each.name in conf:
                raise InvalidValue(each.name, conf[each.name], properties.NOT_WITH_RAW)
    return conf, warnings


def inactive(conf: Mapping[str, str], partitioner: str, input_format: str) -> Iterator[str]:
    """Yield a warning for each property that depends on a setting which the job lacks."""
    by_fields = (partitioner == "key-field", "-partitioner KeyFieldBasedPartitioner")
    dependencies = (
        (properties.PARTITION_FIELDS, *by_fields),
        (properties.PARTITION_KEY_FIELDS, *by_fields),
        (properties.ORDER_FIELDS, properties.COMPARATOR.of(conf), properties.COMPARATOR.name),
        (properties.LINES_PER_MAP, input_format == "nline", "NLineInputFormat"),
        (properties.KEY_VALUE_SEPARATOR, input_format == "key-value", "KeyValueTextInputFormat"),
        (properties.RECORD_DELIMITER, input_format == "text", "TextInputFormat"),
        (
            properties.OUTPUT_CODEC,
            properties.COMPRESS_OUTPUT.of(conf),
            f"{properties.COMPRESS_OUTPUT.name}=true",
        ),
    )
    for each, active, needed in dependencies:
        if each.name in conf and not active:
            yield f"{each.name} has no effect without {needed}"


def _unusable_tuning(name: str, text: str) -> str:
    """Return why a valid Hadoop tuning value cannot be applied, or an empty string."""
    try:
        if name == properties.MAP_CODEC.name:
            # Imported late: `-help` should not load the file systems.
            from frameworks.mapreduce.data import codecs

            codecs.by_name(name, text)
        elif name in _TUNING and _HADOOP_VALUE.fullmatch(text.strip()):
            properties.ALL[name].parse(name, text)
    except InvalidValue as error:
        return f"it {error.reason}; using {str(properties.ALL[name].default).lower()}"
    return ""


def _check_unknown(name: str, text: str) -> Iterator[str]:
    for names, harmless, reason in _UNSUPPORTED:
        if re.fullmatch(names, name) and not re.fullmatch(harmless, text.strip(), re.I):
            raise InvalidValue(name, text, f"is not supported: {reason}")
    if name.rpartition(".")[0] in (properties.MAP_ENV.name, properties.REDUCE_ENV.name):
        return
    hint = did_you_mean(name, [*properties.ALL, *properties.DEPRECATED], cutoff=0.93, show=str)
    if hint or name.startswith(_PREFIXES):
        # The value is left out because it may be a credential.
        yield f"{name} has no effect except in the programs' environment{hint}"

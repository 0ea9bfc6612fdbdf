"""Parser for Hadoop Streaming options (`-input DIR -mapper CMD ...`), in any order.

The `submission` module turns the resulting `Options` into a job. Unsupported options are rejected
with a reason, and unknown ones with the closest valid name.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from frameworks.mapreduce import compatibility
from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.conffiles import read_properties
from mesos_py.base.spelling import did_you_mean
from mesos_py.errors import InvalidValue

_ENV_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_JAVA_CLASS: Final = re.compile(r"(?:[a-z_]\w*\.){2,}[A-Z][\w$]*")
NO_REDUCER: Final = "NONE"
# The identity reducer, which is Hadoop's default.
IDENTITY: Final = "cat"
_IDENTITY_MAPPER: Final = "org.apache.hadoop.mapred.lib.IdentityMapper"
_AGGREGATE_COMBINER: Final = "org.apache.hadoop.mapred.lib.aggregate.ValueAggregatorCombiner"
_BUILT_IN: Final = {
    "-mapper": (_IDENTITY_MAPPER,),
    "-combiner": (properties.IDENTITY_REDUCER, _AGGREGATE_COMBINER),
    "-reducer": (properties.IDENTITY_REDUCER, properties.AGGREGATE_REDUCER),
}


@dataclass(frozen=True, slots=True)
class FileToShip:
    """A file or archive to ship from `source` to `name` in the tasks' working directory.

    `option` is the command-line option to cite in error messages.
    """

    option: str
    source: str
    name: str
    archive: bool = False


@dataclass(slots=True)
class Options:
    """Parsed job options. `conf` uses Hadoop's current property names."""

    inputs: list[str] = field(default_factory=list)
    output: str = ""
    mapper: str = ""
    reducer: str | None = None
    combiner: str | None = None
    reduces: int = 1
    partitioner: str = "hash"
    input_format: str = "text"
    output_format: str = "text"
    lazy_output: bool = False
    shipped: list[FileToShip] = field(default_factory=list)
    env: dict[str, str] = field(default_factory=dict)
    conf: dict[str, str] = field(default_factory=dict)
    verbose: bool = False
    background: bool = False
    warnings: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Option:
    """A streaming option. `value` is its argument's placeholder in help, or "" for a switch."""

    name: str
    value: str
    help: str


OPTIONS: Final = {
    each.name: each
    for each in (
        Option("-input", "PATH[,PATH...]", "Input files, directories or globs. Repeatable."),
        Option("-output", "PATH", "Output directory to create."),
        Option("-mapper", "COMMAND", "Program that reads lines and writes key-TAB-value."),
        Option(
            "-reducer", "COMMAND|aggregate|NONE", "Program that reads map output sorted by key."
        ),
        Option("-combiner", "COMMAND", "Reducer applied to the output of each map."),
        Option("-file", "PATH", "File to copy to the tasks' directory. Repeatable."),
        Option("-files", "PATH[#NAME][,...]", "Files to copy, optionally renamed."),
        Option("-archives", "PATH[#NAME][,...]", "Archives to extract in the tasks' directory."),
        Option("-cacheFile", "PATH#NAME", "Like -files, for one file."),
        Option("-cacheArchive", "PATH#NAME", "Like -archives, for one archive."),
        Option("-numReduceTasks", "N", "Number of reduces; 0 for a map-only job."),
        Option("-partitioner", "CLASS", "HashPartitioner or KeyFieldBasedPartitioner."),
        Option("-inputformat", "CLASS", "Text-, KeyValueText- or NLineInputFormat."),
        Option("-outputformat", "CLASS", "Only TextOutputFormat is supported."),
        Option("-lazyOutput", "", "Do not create empty part files."),
        Option("-cmdenv", "NAME=VALUE", "Environment variable for tasks. Repeatable."),
        Option("-D", "NAME=VALUE", "Job property. Repeatable."),
        Option("-jobconf", "NAME=VALUE", "Same as -D."),
        Option("-conf", "FILE", "A Hadoop XML file of properties; -D overrides it."),
        Option("-fs", "URL", "Same as -D fs.defaultFS=URL."),
        Option("-io", "text", "Only text is supported."),
        Option("-background", "", "Submit the job and do not wait for it."),
        Option("-verbose", "", "Enable verbose logging."),
        Option("-info", "", "Show these options and the properties."),
        Option("-help", "", "Show these options."),
    )
}

# REFUSED maps each unsupported Hadoop option to (takes a value, reason).
_NO_JAVA: Final = "Java classes cannot be loaded"
REFUSED: Final[Mapping[str, tuple[bool, str]]] = {
    "-inputreader": (True, f"is not supported: {_NO_JAVA}"),
    "-tokenCacheFile": (True, "is not supported: Hadoop delegation tokens are not used"),
}
# These cannot change a job's result, so they only cause a warning.
IGNORED: Final[Mapping[str, str]] = {
    "-mapdebug": "debug scripts are not run; the log of a failed attempt is shown",
    "-reducedebug": "debug scripts are not run; the log of a failed attempt is shown",
    "-libjars": "Java classes cannot be loaded",
    "-jt": "choose the cluster with --master, --tracker or --local",
}
_ALIASES: Final = {"-dfs": "-fs", "-additionalconfspec": "-conf", "-debug": "-verbose"}

_FLAGS: Final = {"-lazyOutput": "lazy_output"}
_PARTITIONERS: Final = {"HashPartitioner": "hash", "KeyFieldBasedPartitioner": "key-field"}
_INPUT_FORMATS: Final = {
    "TextInputFormat": "text",
    "NLineInputFormat": "nline",
    "KeyValueTextInputFormat": "key-value",
}
_OUTPUT_FORMATS: Final = {"TextOutputFormat": "text"}


class HelpRequested(Exception):
    """Exception that carries the help text when -help or -info is given."""


def parse(argv: Sequence[str]) -> Options:
    """Parse streaming arguments. Raises InvalidValue or HelpRequested."""
    reader = _Parser()
    rest = list(argv)
    while rest:
        name, value = _pop_option(rest)
        reader.take(name, value)
        # The shell may have expanded a glob.
        while name in ("-input", "-file") and rest and not rest[0].startswith("-"):
            reader.take(name, rest.pop(0))
    return reader.finish()


def usage(*, with_properties: bool = False) -> str:
    """Format help for the options and, if requested, the job properties."""
    width = max(len(each.name) + len(each.value) + 1 for each in OPTIONS.values()) + 2
    lines = ["Job options:"]
    for each in OPTIONS.values():
        lines.append(f"  {f'{each.name} {each.value}':<{width}}{each.help}")
    if with_properties:
        lines += ["", "Properties (-D NAME=VALUE):"]
        for known in properties.ALL.values():
            default = known.default if known.default != "" else "(none)"
            lines.append(f"  {known.name}  [default: {_format_default(default)}]")
            lines.append(f"      {known.help}")
    return "\n".join(lines)


def _format_default(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    return repr(value) if value == "\t" else str(value)


def _pop_option(rest: list[str]) -> tuple[str, str]:
    """Pop the next option and its value. Raises InvalidValue."""
    arg = rest.pop(0)
    # Java-style -Dname=value in a single argument.
    if arg.startswith("-D") and len(arg) > 2 and "=" in arg:
        return "-D", arg[2:]
    name = _single_dash(arg)
    if name in REFUSED:
        takes, why = REFUSED[name]
        raise InvalidValue(arg, rest[0] if takes and rest else "", why)
    option = Option(name, "VALUE", "") if name in IGNORED else OPTIONS.get(_ALIASES.get(name, name))
    if option is None:
        raise _unknown(arg)
    if not option.value:
        return option.name, ""
    if not rest:
        raise InvalidValue(arg, "", f"needs a value: {option.value}")
    return option.name, rest.pop(0)


def _single_dash(arg: str) -> str:
    return arg[1:] if arg.startswith("--") else arg


def _unknown(arg: str) -> InvalidValue:
    if not arg.startswith("-"):
        return InvalidValue("options", arg, "is an unexpected argument")
    hint = did_you_mean(arg, [*OPTIONS, *REFUSED, *IGNORED], cutoff=0.0, show=str)
    return InvalidValue("options", arg, f"is not a known option{hint}")


class _Parser:
    """A parser that accumulates options and validates them together in `finish`."""

    def __init__(self) -> None:
        self._options = Options()
        self._conf: dict[str, str] = {}
        self._file_conf: dict[str, str] = {}
        self._once: set[str] = set()
        self._reduces: str | None = None
        self._partitioner: str | None = None

    def take(self, name: str, value: str) -> None:
        self._actions()[name](name, value)

    def _actions(self) -> Mapping[str, Callable[[str, str], None]]:
        return {
            "-input": self._input,
            "-output": self._text,
            "-mapper": self._text,
            "-reducer": self._text,
            "-combiner": self._text,
            "-file": self._file,
            "-files": self._files,
            "-archives": self._files,
            "-cacheFile": self._cached,
            "-cacheArchive": self._cached,
            "-numReduceTasks": self._number,
            "-partitioner": self._class,
            "-inputformat": self._format,
            "-outputformat": self._format,
            "-cmdenv": self._variable,
            "-D": self._property,
            "-jobconf": self._property,
            "-conf": self._conf_file,
            "-fs": self._file_system,
            "-io": self._io,
            **dict.fromkeys(IGNORED, self._ignore),
            "-lazyOutput": self._flag,
            "-background": self._flag,
            "-verbose": self._flag,
            "-info": self._help,
            "-help": self._help,
        }

    def _input(self, name: str, value: str) -> None:
        found = [path for path in split_paths(value) if path]
        if not found:
            raise InvalidValue(name, value, "must not be empty")
        self._options.inputs += found

    def _text(self, name: str, value: str) -> None:
        self._only_once(name, value)
        if not value.strip():
            raise InvalidValue(name, value, "must not be empty")
        if name == "-reducer" and value.lower() == "aggregate":
            value = properties.AGGREGATE_REDUCER
        is_class = _JAVA_CLASS.fullmatch(value) or value == "aggregate"
        if name != "-output" and is_class and value not in _BUILT_IN[name]:
            raise InvalidValue(name, value, f"must be a command: {_NO_JAVA}")
        setattr(self._options, name[1:], value)

    def _only_once(self, name: str, value: str) -> None:
        if name in self._once:
            raise InvalidValue(name, value, "is given twice")
        self._once.add(name)

    def _file(self, name: str, value: str) -> None:
        # As in Hadoop, -file treats "#" as part of the path.
        self._ship(FileToShip(name, value, _base_name(value)))

    def _files(self, name: str, value: str) -> None:
        for item in value.split(","):
            if item:
                self._ship(parse_shipped(name, item, archive=name == "-archives"))

    def _cached(self, name: str, value: str) -> None:
        self._ship(parse_shipped(name, value, archive=name == "-cacheArchive"))

    def _ship(self, item: FileToShip) -> None:
        self._options.shipped = check_names([*self._options.shipped, item])

    def _number(self, name: str, value: str) -> None:
        properties.REDUCES.parse(name, value)
        self._reduces = value.strip()

    def _class(self, name: str, value: str) -> None:
        self._partitioner = value

    def _format(self, name: str, value: str) -> None:
        if name == "-inputformat":
            self._options.input_format = _lookup_class(name, value, _INPUT_FORMATS)
        else:
            self._options.output_format = _lookup_class(name, value, _OUTPUT_FORMATS)

    def _variable(self, name: str, value: str) -> None:
        key, equals, text = value.partition("=")
        if not equals or not _ENV_NAME.fullmatch(key) or "\0" in text:
            raise InvalidValue(name, value, "must be NAME=VALUE")
        self._options.env[key] = text

    def _property(self, name: str, value: str) -> None:
        key, equals, text = value.partition("=")
        if not equals or not key.strip():
            raise InvalidValue(name, value, "must be NAME=VALUE")
        # The last value wins, whether it uses the current or a deprecated name.
        key = key.strip()
        present = properties.DEPRECATED.get(key, key)
        self._conf[present] = text

    def _conf_file(self, name: str, value: str) -> None:
        for key, text in read_properties(name, value).items():
            self._file_conf[properties.DEPRECATED.get(key, key)] = text

    def _file_system(self, name: str, value: str) -> None:
        self._conf[properties.DEFAULT_FS.name] = "file:///" if value == "local" else value

    def _io(self, name: str, value: str) -> None:
        if value.lower() != "text":
            raise InvalidValue(name, value, "is not supported: programs read and write text")

    def _ignore(self, name: str, value: str) -> None:
        self._options.warnings.append(f"{name} has no effect: {IGNORED[name]}")

    def given_conf(self) -> dict[str, str]:
        """Return the properties given so far."""
        return self._file_conf | self._conf

    def _flag(self, name: str, value: str) -> None:
        setattr(self._options, _FLAGS.get(name, name[1:]), True)

    def _help(self, name: str, value: str) -> None:
        raise HelpRequested(usage(with_properties=name == "-info"))

    def finish(self) -> Options:
        """Validate and return the collected options. Raises InvalidValue."""
        options = self._options
        if self._reduces is not None:
            self._conf[properties.REDUCES.name] = self._reduces
        options.conf, warnings = compatibility.review(self.given_conf())
        options.warnings += warnings
        options.reduces = properties.REDUCES.of(options.conf)
        for name, value, hint in (
            ("-input", options.inputs, "PATH"),
            ("-output", options.output, "PATH"),
            ("-mapper", options.mapper, "COMMAND; use cat for an identity mapper"),
        ):
            if not value:
                raise InvalidValue(name, "", f"is required: {name} {hint}")
        options.partitioner = chosen_partitioner(options.conf, self._partitioner)
        options.warnings += compatibility.inactive(
            options.conf, options.partitioner, options.input_format
        )
        _check_raw(options)
        _resolve_reducer(options)
        if options.mapper == _IDENTITY_MAPPER:
            _use_identity_mapper(options)
        return options


def take_generic_options(argv: list[str]) -> dict[str, str]:
    """Remove leading -D, -conf, -fs and -jt options and return their properties.

    Raises InvalidValue.
    """
    reader = _Parser()
    while argv and (argv[0].startswith("-D") or argv[0] in ("-conf", "-fs", "-jt")):
        name, value = _pop_option(argv)
        if name == "-jt":
            name, value = "-D", f"yarn.resourcemanager.address={value}"
        reader.take(name, value)
    return reader.given_conf()


def chosen_partitioner(conf: Mapping[str, str], option: str | None = None) -> str:
    """Return the partitioner that -partitioner or the property names. Raises InvalidValue."""
    if option is not None:
        return _lookup_class("-partitioner", option, _PARTITIONERS)
    text = properties.PARTITIONER.of(conf)
    return _lookup_class(properties.PARTITIONER.name, text, _PARTITIONERS) if text else "hash"


def _check_raw(options: Options) -> None:
    if properties.RECORDS.of(options.conf) != properties.RAW:
        return
    reducer = options.reducer or properties.REDUCER_CLASS.of(options.conf)
    for name, value, refused in (
        ("-inputformat", options.input_format, "key-value"),
        ("-mapper", options.mapper, _IDENTITY_MAPPER),
        ("-reducer", reducer, properties.AGGREGATE_REDUCER),
    ):
        if value == refused:
            raise InvalidValue(name, value, properties.NOT_WITH_RAW)


def _resolve_reducer(options: Options) -> None:
    name = properties.REDUCER_CLASS.name
    default = options.conf.pop(name, "")
    if default and options.reducer is not None:
        options.warnings.append(f"{name} has no effect: -reducer overrides it")
    elif default and default not in _BUILT_IN["-reducer"]:
        raise InvalidValue(name, default, f"is not supported: {_NO_JAVA}")
    reducer = options.reducer or default or properties.IDENTITY_REDUCER
    if reducer == NO_REDUCER:
        options.reduces = 0
    options.conf[properties.REDUCES.name] = str(options.reduces)
    if options.combiner is not None and (
        options.reduces == 0
        or reducer == properties.AGGREGATE_REDUCER
        or options.combiner in _BUILT_IN["-combiner"]
    ):
        options.warnings.append(f"-combiner {options.combiner} is not run in this job")
        options.combiner = None
    if options.reduces == 0:
        options.reducer = None
    elif reducer in _BUILT_IN["-reducer"]:
        # The attempt applies the built-in reducer to the input of `cat`.
        options.conf[name] = reducer
        options.reducer = IDENTITY


def _use_identity_mapper(options: Options) -> None:
    """Replace IdentityMapper with `cat`, configured to keep the input format's keys."""
    conf = options.conf
    by_offset = options.input_format != "key-value"
    between = "\t" if by_offset else properties.KEY_VALUE_SEPARATOR.of(conf)[:1]
    forced = {
        properties.IGNORE_KEY.name: "false",
        properties.MAP_INPUT_SEPARATOR.name: between,
        properties.MAP_SEPARATOR.name: between,
        properties.MAP_KEY_FIELDS.name: "1",
    }
    if by_offset:
        forced[properties.COMPARATOR.name] = "KeyFieldBasedComparator"
        forced[properties.ORDER_FIELDS.name] = "-n"
    for name, value in forced.items():
        if conf.get(name, value) != value:
            options.warnings.append(f"{name} has no effect with IdentityMapper; use -mapper cat")
    conf.update(forced)
    options.mapper = IDENTITY


def parse_shipped(option: str, text: str, *, archive: bool = False) -> FileToShip:
    """Parse `PATH#NAME`. The name defaults to the path's base name."""
    source, mark, name = text.partition("#")
    if not source:
        raise InvalidValue(option, text, "must not be empty")
    if mark and (not name or "/" in name):
        raise InvalidValue(
            option, text, "the name after # must be non-empty and contain no slashes"
        )
    return FileToShip(option, source, name if mark else _base_name(source), archive)


def check_names(shipped: Sequence[FileToShip]) -> list[FileToShip]:
    """Drop duplicate files. Raises InvalidValue if different files share a name."""
    kept: dict[str, FileToShip] = {}
    for item in shipped:
        if not item.name or item.name in (".", ".."):
            raise InvalidValue(item.option, item.source, "has no usable file name")
        other = kept.setdefault(item.name, item)
        if other.source != item.source or other.archive != item.archive:
            raise InvalidValue(
                item.option,
                item.source,
                f"shares the name {item.name!r} with {other.source!r} from {other.option}; rename "
                "one with -files PATH#NAME",
            )
    return list(kept.values())


def split_paths(text: str) -> list[str]:
    """Split a path list at unescaped commas outside braces: `a,b{c,d}` gives `a` and `b{c,d}`."""
    parts, depth, begin, escaped = [], 0, 0, False
    for index, char in enumerate(text):
        if escaped or char == "\\":
            escaped = not escaped
        elif char == "{":
            depth += 1
        elif char == "}":
            depth = max(0, depth - 1)
        elif char == "," and depth == 0:
            parts.append(text[begin:index])
            begin = index + 1
    parts.append(text[begin:])
    return [part.strip() for part in parts]


def _base_name(path: str) -> str:
    return path.rstrip("/").rpartition("/")[2]


def _lookup_class(name: str, text: str, known: Mapping[str, str]) -> str:
    """Look up a Java class by its qualified or simple name. Raises InvalidValue."""
    short = text.rpartition(".")[2]
    found = known.get(short)
    if found is None:
        raise InvalidValue(name, text, f"must be {_alternatives(known)}")
    return found


def _alternatives(argv: Iterable[str]) -> str:
    return " or ".join(argv)

"""Construction of job specifications and staging of shipped files.

Local files are copied to the staging directory before submission, so later edits do not affect the
job. Files already on a cluster file system, such as `hdfs:///a`, are used in place.
"""

from __future__ import annotations

import secrets
import shlex
import shutil
import tarfile
import time
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any, Final

import msgspec

from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.client.streaming_options import FileToShip, Options
from frameworks.mapreduce.data import files, formats
from frameworks.mapreduce.data.parts import output_codec
from frameworks.mapreduce.data.shuffle.partitions import Partitioner
from frameworks.mapreduce.data.shuffle.segments import codec_of
from frameworks.mapreduce.data.sort.keys import separator
from frameworks.mapreduce.model import ids
from frameworks.mapreduce.model.job import JobSpec, Program, Shipped
from mesos_py.errors import InvalidValue, MesosPyError, NotFound

_CHUNK: Final = 1 << 20
_FILES: Final = "files"


@dataclass(frozen=True, slots=True)
class Programs:
    """A job's mapper, and its optional combiner and reducer."""

    mapper: Program
    combiner: Program | None
    reducer: Program | None


def commands(options: Options) -> Programs:
    """Build the job's programs from the command lines in `options`."""
    shipped = {each.name for each in options.shipped}
    combiner, reducer = options.combiner, options.reducer
    return Programs(
        command("-mapper", options.mapper, shipped),
        command("-combiner", combiner, shipped) if combiner is not None else None,
        command("-reducer", reducer, shipped) if reducer is not None else None,
    )


def command(option: str, text: str, shipped: Set[str]) -> Program:
    """Build a program from a command line.

    Raises InvalidValue if it cannot be parsed, or runs a file in the current directory whose name
    is not in `shipped`.
    """
    try:
        argv = shlex.split(text)
    except ValueError as error:
        raise InvalidValue(option, text, f"is not a valid command line: {error}") from None
    if not argv or not PurePosixPath(argv[0]).parts:
        raise InvalidValue(option, text, "must not be empty")
    path = PurePosixPath(argv[0])
    here = "/" in argv[0] or shutil.which(argv[0]) is None
    if here and not path.is_absolute() and path.parts[0] not in shipped and Path(path).is_file():
        raise InvalidValue(
            option,
            text,
            f"is a local file that tasks will not have: ship it (-file {shlex.quote(argv[0])}) "
            f"and run it as {path.name}",
        )
    return Program(command=text)


def new_job_id(now_s: float | None = None) -> str:
    """Generate a job id from the current time and a random number."""
    at = time.gmtime(time.time() if now_s is None else now_s)
    return ids.job_id(f"{time.strftime('%Y%m%d%H%M%S', at)}{secrets.randbelow(10**6):06}", 1)


def build_spec(
    options: Options,
    programs: Programs,
    *,
    job_id: str,
    user: str,
    staging: str,
    now_s: float,
) -> JobSpec:
    """Build and validate a job specification without writing any files.

    Raises InvalidValue for invalid paths, unusable file systems and conflicting properties.
    """
    conf = {properties.RECORDS.name: properties.RECORDS.default, **options.conf}
    inputs = tuple(files.absolute(each, conf, "-input") for each in options.inputs)
    output = files.absolute(options.output, conf, "-output").rstrip("/")
    for field, url in [*(("-input", each) for each in inputs), ("-output", output)]:
        files.resolve(url, conf, field)
    name = properties.JOB_NAME.of(conf) or _default_name(options, programs)
    spec = JobSpec(
        job_id=job_id,
        name=name,
        user=user,
        inputs=inputs,
        output=output,
        mapper=programs.mapper,
        combiner=programs.combiner,
        reducer=programs.reducer,
        reduces=options.reduces,
        partitioner=options.partitioner,
        input_format=options.input_format,
        output_format=options.output_format,
        lazy_output=options.lazy_output,
        env=dict(options.env),
        conf=conf,
        staging=files.absolute(staging, conf, "staging"),
        submitted_s=now_s,
    )
    # Validate task-side settings now, instead of letting every task fail.
    Partitioner.of(spec)
    separator(properties.REDUCE_INPUT_SEPARATOR, conf)
    formats.reducer_keys(conf)
    formats.InputFormat.of(spec.input_format, conf)
    for kind in ("map", "reduce"):
        properties.task_variables(conf, kind)
    output_codec(conf)
    codec_of(spec)
    return spec


def _default_name(options: Options, programs: Programs) -> str:
    if not programs.mapper.command:
        return "mapreduce"
    argv = shlex.split(programs.mapper.command)
    shipped = {each.name for each in options.shipped}
    # Name `python3 wc.py --mapper` after wc.py.
    named = next((word for word in argv if word in shipped), argv[0])
    return PurePosixPath(named).name or "mapreduce"


# --- Shipping ------------------------------------------------------------------------------------


def ship(spec: JobSpec, to_ship: Sequence[FileToShip]) -> JobSpec:
    """Copy files to `spec.staging` and return the spec updated with their URLs.

    Safe to retry. Raises NotFound, InvalidValue or, for file system errors, MesosPyError.
    """
    if not to_ship:
        return spec
    shipped = tuple(_ship_file(each, spec, number) for number, each in enumerate(to_ship))
    return msgspec.structs.replace(spec, shipped=shipped)


def remove_staging(spec: JobSpec) -> None:
    """Remove the staging directory of a rejected or finished job."""
    fs, path = files.resolve(spec.staging, spec.conf, "staging")
    if fs.exists(path):
        fs.rm(path, recursive=True)


def _ship_file(each: FileToShip, spec: JobSpec, number: int) -> Shipped:
    source, kind = _resolve_source(each, spec.conf)
    directory = kind == "directory"
    if directory and each.archive:
        raise InvalidValue(each.option, each.source, "is a directory, not an archive")
    # Hadoop makes every shipped file executable, and programs rely on that.
    archive = each.archive or directory
    if _is_shared(each.source) and not directory:
        url = files.absolute(each.source, spec.conf, each.option)
    else:
        # Use a numbered directory for each file, so that equal base names do not collide.
        base = PurePosixPath(each.source.rstrip("/")).name + (".tar" if directory else "")
        url = f"{spec.staging}/{_FILES}/{number}/{base}"
        try:
            _copy(source, url, spec.conf, directory=directory)
        except MesosPyError:
            raise
        except Exception as error:
            raise MesosPyError(
                f"{each.option}: {each.source}: cannot be shipped to {url}: "
                f"{files.describe_error(error)}"
            ) from error
    return Shipped(url=url, name=each.name, archive=archive, executable=not archive)


def _resolve_source(each: FileToShip, conf: Mapping[str, str]) -> tuple[tuple[Any, str], str]:
    fs, path = files.resolve(each.source, conf, each.option)
    try:
        entry = files.entry(fs, path)
    except Exception as error:
        raise MesosPyError(
            f"{each.option}: {each.source}: cannot be read: {files.describe_error(error)}"
        ) from error
    if entry is None:
        raise NotFound(f"file of {each.option}", each.source, "does not exist")
    if entry.kind == "other":
        raise InvalidValue(each.option, each.source, "is neither a file nor a directory")
    return (fs, path), entry.kind


def _is_shared(source: str) -> bool:
    """Return whether the URL's scheme names a cluster file system."""
    return files.scheme_of(source) != "file"


def _copy(source: tuple[Any, str], url: str, conf: Mapping[str, str], *, directory: bool) -> None:
    fs, path = files.resolve(url, conf, "staging")
    fs.makedirs(fs._parent(path), exist_ok=True)
    with fs.open(path, "wb") as target:
        if directory:
            _write_tar(*source, target)
            return
        with source[0].open(source[1], "rb") as file:
            for chunk in _chunks(file):
                target.write(chunk)


def _chunks(file: Any) -> Iterator[bytes]:
    while chunk := file.read(_CHUNK):
        yield chunk


def _write_tar(fs: Any, path: str, target: Any) -> None:
    """Write a directory's contents to `target` as a tar archive."""
    root = path.rstrip("/")
    with tarfile.open(fileobj=target, mode="w|") as tar:
        for name in sorted(fs.find(root)):
            info = tarfile.TarInfo(str(name)[len(root) :].lstrip("/"))
            info.size = int(fs.info(name).get("size") or 0)
            info.mode = 0o755
            with fs.open(name, "rb") as file:
                tar.addfile(info, file)

"""Load stored pickles that name a module which has since moved.

A pickle refers to each class and function by its module's path. For example, an RDD file of
release 0.1.0 names `mesos_py.address.Address`, which is now in `mesos_py.base.address`. Pickles
that outlive a run are therefore read with `load` or `loads` from this module.

A function that was pickled by value holds bytecode, which no migration can convert for another
version of Python. Running it would crash the interpreter, so loading it is refused.
"""

from __future__ import annotations

import importlib
import io
import opcode
import pickle
import types
from typing import IO, Any, Final

# The current path for each former path. Add an entry when you move a module whose classes or
# functions a user can pickle. Never remove one, because the pickles are in users' own directories.
MOVED: Final = {
    "frameworks.common.demand": "mesos_py.pools.core.demand",
    "frameworks.common.executor_pool": "mesos_py.pools.core.executor_pool",
    "frameworks.common.pool": "mesos_py.pools.core.pool",
    "frameworks.common.task_outcomes": "mesos_py.scheduler.outcomes",
    "frameworks.mapreduce.data.inputs": "frameworks.mapreduce.data.input.listing",
    "frameworks.rdd.approximate": "frameworks.rdd.api.approximate",
    "frameworks.rdd.context": "frameworks.rdd.api.context",
    "frameworks.rdd.hashing": "frameworks.rdd.compute.hashing",
    "frameworks.rdd.partitioners": "frameworks.rdd.compute.partitioners",
    "frameworks.rdd.rdd": "frameworks.rdd.api.rdd",
    "frameworks.rdd.status": "frameworks.rdd.api.status",
    "frameworks.rdd.threads": "frameworks.rdd.api.threads",
    "frameworks.runtime.core_thread": "mesos_py.pools.core_thread",
    "frameworks.runtime.exit_status": "mesos_py.pools.exit_status",
    "frameworks.runtime.job_certificate": "mesos_py.pools.job_certificate",
    "frameworks.runtime.pool_scheduler": "mesos_py.pools.pool_scheduler",
    "frameworks.runtime.task_secrets": "mesos_py.pools.task_secrets",
    "mesos_py.address": "mesos_py.base.address",
    "mesos_py.amounts": "mesos_py.resources.scalars",
    "mesos_py.clock": "mesos_py.base.clock",
    "mesos_py.config_kinds": "mesos_py.config.types",
    "mesos_py.containers": "mesos_py.builders.containers",
    "mesos_py.conversation": "mesos_py.transport.exchange",
    "mesos_py.conversions": "mesos_py.resources.conversions",
    "mesos_py.descriptions": "mesos_py.model.executor_equality",
    "mesos_py.drivers": "mesos_py.transport.driver_threads",
    "mesos_py.enums": "mesos_py.base.enums",
    "mesos_py.executor.lines": "mesos_py.executor.transports",
    "mesos_py.exposition": "mesos_py.telemetry.prometheus",
    "mesos_py.files": "mesos_py.base.atomic_files",
    "mesos_py.garbage": "mesos_py.base.gc_tuning",
    "mesos_py.health": "mesos_py.model.check_specs",
    "mesos_py.http.answers": "mesos_py.http.error_responses",
    "mesos_py.http.conversation": "mesos_py.http.exchange",
    "mesos_py.http.numbers": "mesos_py.http.system_metrics",
    "mesos_py.http.shapes": "mesos_py.http.json_models",
    "mesos_py.http.silence": "mesos_py.http.keepalive",
    "mesos_py.http.toggling": "mesos_py.http.log_toggle",
    "mesos_py.ids": "mesos_py.base.ids",
    "mesos_py.inbox": "mesos_py.transport.inbox",
    "mesos_py.logs": "mesos_py.telemetry.logs",
    "mesos_py.matching": "mesos_py.builders.offer_matching",
    "mesos_py.mesos_flags": "mesos_py.config.mesos_compat",
    "mesos_py.metrics": "mesos_py.telemetry.metrics",
    "mesos_py.operations": "mesos_py.model.operation_listing",
    "mesos_py.outbox": "mesos_py.transport.outbox",
    "mesos_py.persistent": "mesos_py.resources.volume_info",
    "mesos_py.plain_containers": "mesos_py.builders.containers",
    "mesos_py.plugins": "mesos_py.base.plugins",
    "mesos_py.ranges": "mesos_py.resources.ranges",
    "mesos_py.recent": "mesos_py.base.bounded_set",
    "mesos_py.reservations": "mesos_py.builders.reservations",
    "mesos_py.reserved": "mesos_py.resources.reservation_keys",
    "mesos_py.resources_text": "mesos_py.resources.parser",
    "mesos_py.rpc": "mesos_py.transport.rpc",
    "mesos_py.scheduler.answers": "mesos_py.scheduler.local_updates",
    "mesos_py.scheduler.checks": "mesos_py.scheduler.validation",
    "mesos_py.scheduler.lines": "mesos_py.scheduler.transports",
    "mesos_py.scheduler.wants": "mesos_py.scheduler.preferences",
    "mesos_py.scheduler.written": "mesos_py.scheduler.unconfirmed_calls",
    "mesos_py.slices": "mesos_py.base.time_slicing",
    "mesos_py.states": "mesos_py.model.task_states",
    "mesos_py.stream": "mesos_py.transport.grpc_stream",
    "mesos_py.tasks": "mesos_py.builders.tasks",
    "mesos_py.verbosity": "mesos_py.telemetry.log_level",
    "mesos_py.volumes": "mesos_py.builders.volumes",
}
# Only these instructions can precede the RESUME with which every function begins.
_PROLOGUE: Final = {
    opcode.opmap[name]
    for name in ("COPY_FREE_VARS", "EXTENDED_ARG", "MAKE_CELL", "POP_TOP", "RETURN_GENERATOR")
}


class Unpickler(pickle.Unpickler):
    """An unpickler that finds a module by its former path, too."""

    def find_class(self, module: str, name: str) -> Any:
        # If a function uses a whole module, cloudpickle stores the call `subimport(PATH)`.
        if (module, name) == ("cloudpickle.cloudpickle", "subimport"):
            return _import_module
        if (module, name) == ("cloudpickle.cloudpickle", "_builtin_type"):
            return _builtin_type
        return super().find_class(MOVED.get(module, module), name)


def _import_module(path: str) -> types.ModuleType:
    return importlib.import_module(MOVED.get(path, path))


def _builtin_type(name: str) -> Any:
    return _code if name == "CodeType" else getattr(types, name)


def _code(*parts: Any) -> types.CodeType:
    """Build a code object, unless its instructions have another Python's numbers."""
    instructions = next(part for part in parts if isinstance(part, bytes))[::2]
    if next((each for each in instructions if each not in _PROLOGUE), 0) != opcode.opmap["RESUME"]:
        raise pickle.UnpicklingError(
            "the function was stored by another version of Python; submit the job again"
        )
    return types.CodeType(*parts)


def load(file: IO[bytes]) -> Any:
    """Read the next pickle in a file, like `pickle.load`."""
    return Unpickler(file).load()


def loads(data: bytes) -> Any:
    """Read a pickle from bytes, like `pickle.loads`."""
    return load(io.BytesIO(data))

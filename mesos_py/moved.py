"""Aliases that keep the module paths of earlier releases importable."""

from __future__ import annotations

import importlib
import sys
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType
from typing import Final

# Old path -> current path. Programs and stored pickles use these, so never remove an entry.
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
    "mesos_py.cli.agents": "mesos_py.cli.commands.cluster.agents",
    "mesos_py.cli.completing": "mesos_py.cli.completers",
    "mesos_py.cli.completion": "mesos_py.cli.commands.completion",
    "mesos_py.cli.deactivate": "mesos_py.cli.commands.maintenance.deactivate",
    "mesos_py.cli.drain": "mesos_py.cli.commands.maintenance.drain",
    "mesos_py.cli.exec": "mesos_py.cli.commands.tasks.exec",
    "mesos_py.cli.exit_codes": "mesos_py.base.exit_codes",
    "mesos_py.cli.exits": "mesos_py.base.exit_codes",
    "mesos_py.cli.explain": "mesos_py.cli.commands.cluster.explain",
    "mesos_py.cli.frameworks": "mesos_py.cli.commands.cluster.frameworks",
    "mesos_py.cli.gone": "mesos_py.cli.commands.maintenance.gone",
    "mesos_py.cli.keeper": "mesos_py.cli.commands.local.supervisor",
    "mesos_py.cli.kept": "mesos_py.cli.commands.resources.lookup",
    "mesos_py.cli.kept_rows": "mesos_py.cli.commands.resources.rows",
    "mesos_py.cli.kill": "mesos_py.cli.commands.tasks.kill",
    "mesos_py.cli.local": "mesos_py.cli.commands.local.command",
    "mesos_py.cli.logs": "mesos_py.cli.commands.tasks.logs",
    "mesos_py.cli.maintenance": "mesos_py.cli.commands.maintenance.maintenance",
    "mesos_py.cli.offers": "mesos_py.cli.commands.cluster.offers",
    "mesos_py.cli.reactivate": "mesos_py.cli.commands.maintenance.reactivate",
    "mesos_py.cli.reservations": "mesos_py.cli.commands.resources.reservations",
    "mesos_py.cli.reserve": "mesos_py.cli.commands.resources.reserve",
    "mesos_py.cli.roles": "mesos_py.cli.commands.resources.roles",
    "mesos_py.cli.run": "mesos_py.cli.commands.tasks.run",
    "mesos_py.cli.running.copies": "mesos_py.output.copies",
    "mesos_py.cli.running.deadline": "mesos_py.cli.deadline",
    "mesos_py.cli.running.multiplexer": "mesos_py.output.multiplexer",
    "mesos_py.cli.running.relay": "mesos_py.output.relay",
    "mesos_py.cli.running.signals": "mesos_py.base.signals",
    "mesos_py.cli.running.sink": "mesos_py.output.sink",
    "mesos_py.cli.session": "mesos_py.cli.commands.tasks.exec_session",
    "mesos_py.cli.shares": "mesos_py.cli.commands.local.resource_split",
    "mesos_py.cli.tasks": "mesos_py.cli.commands.tasks.tasks",
    "mesos_py.cli.teardown": "mesos_py.cli.commands.cluster.teardown",
    "mesos_py.cli.terminal": "mesos_py.cli.commands.tasks.terminal",
    "mesos_py.cli.top": "mesos_py.cli.commands.cluster.top",
    "mesos_py.cli.unreserve": "mesos_py.cli.commands.resources.unreserve",
    "mesos_py.cli.variables": "mesos_py.cli.env_option",
    "mesos_py.cli.version": "mesos_py.cli.commands.version",
    "mesos_py.cli.volume": "mesos_py.cli.commands.resources.volume",
    "mesos_py.cli.windows": "mesos_py.cli.commands.maintenance.windows",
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
_OLD_PACKAGE: Final = {new: old.rpartition(".")[0] for old, new in MOVED.items()}


class _PackageAttributes:
    """A package's `__getattr__`, extended with the old names of its moved modules."""

    def __init__(self, package: ModuleType) -> None:
        self._package = package.__name__
        self._fallback = vars(package).get("__getattr__")

    def __call__(self, name: str) -> object:
        if (path := f"{self._package}.{name}") in MOVED:
            return importlib.import_module(path)
        if self._fallback is None:
            raise AttributeError(f"module {self._package!r} has no attribute {name!r}")
        return self._fallback(name)


class _AliasImporter:
    """Finder and loader that resolves an old path to the same module object as the new one."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        # Loading a module, even indirectly, used to make it an attribute of its old package.
        package = sys.modules.get(_OLD_PACKAGE.get(name, ""))
        if package and not isinstance(vars(package).get("__getattr__"), _PackageAttributes):
            vars(package)["__getattr__"] = _PackageAttributes(package)
        # Not an importlib.abc.Loader: importing that module slows down every process start.
        return ModuleSpec(name, self) if name in MOVED else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        # Another thread can find this placeholder in sys.modules before it is replaced.
        target = importlib.import_module(MOVED[spec.name])
        placeholder = ModuleType(spec.name)
        vars(placeholder)["__getattr__"] = lambda name: getattr(target, name)
        return placeholder

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = sys.modules[MOVED[module.__name__]]

    def get_code(self, name: str) -> CodeType:
        """Return the code that `python -m OLD_PATH` runs."""
        source = f"import runpy; runpy.run_module({MOVED[name]!r}, None, '__main__', True)"
        return compile(source, f"<alias {name}>", "exec")


_IMPORTER: Final = _AliasImporter()


def install() -> None:
    """Register the aliases with the import system. Idempotent."""
    if _IMPORTER not in sys.meta_path:
        sys.meta_path.insert(0, _IMPORTER)

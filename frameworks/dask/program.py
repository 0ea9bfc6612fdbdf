"""The program that runs in each task of a Dask cluster."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from frameworks.dask import worker
from frameworks.runtime.elastic_workers import WorkerCommand, default_python
from mesos_py.builders.tasks import command_info


class WorkerProgram:
    """The command line, environment and files that all workers share."""

    def __init__(
        self, python: str | None, env: Mapping[str, str], uris: list[str], *, in_image: bool
    ) -> None:
        """Raise InvalidValue for a bad variable or URI, instead of failing at the first launch."""
        # -P: files in the sandbox must not shadow our modules.
        self._argv = [python or default_python(in_image=in_image), "-P", "-m", worker.MODULE]
        self.env = dict(env)
        self.uris = uris
        command_info(self._argv, env=self.env, uris=self.uris)

    def command(self, settings: Mapping[str, Any], *, secret: bool) -> WorkerCommand:
        """Return one task's command. Settings that hold TLS keys must be passed as a `secret`."""
        variable = {worker.SETTINGS_VARIABLE: json.dumps(settings)}
        if secret:
            return WorkerCommand(self._argv, self.env, variable, self.uris)
        return WorkerCommand(self._argv, self.env | variable, {}, self.uris)

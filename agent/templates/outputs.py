"""The rendered files and variables of one task.

Output may contain secrets, so the files are secret volumes. A state file next to them holds the
variables, and a digest of each output as the task last saw it. A restarted agent uses the digests
to tell whether an output has changed.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from agent.core.resources.sandbox_paths import SecretFile
from agent.core.state.effects import ContainerSpec
from agent.core.state.records import Task
from agent.templates.files import announce, rewrite
from agent.templates.workers import Rendered
from agent.volumes.secrets import SecretStore
from mesos_py.builders.secrets import secret_volume
from mesos_py.errors import Refused
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.model.images import has_image
from mesos_py.model.templates import NONE, RESTART
from mesos_py.v1 import types_pb2 as pb

FORMAT: Final = 1
MAX_VARIABLE_BYTES: Final = 64 * 1024
_RECORD: Final = SecretFile("templates", 0, "", b"")


class Outputs:
    """The rendered files and variables of one container. Methods block, and raise OSError.

    Attributes:
        owed: The indexes of changed templates whose `on_change` signal has not been sent yet.
    """

    def __init__(self, work_dir: str, task: Task) -> None:
        self._work_dir, self._store = work_dir, SecretStore(work_dir)
        self._container_id, self._sandbox = task.executor.container_id, task.executor.sandbox
        self._info, self._templates = task.info, task.info.templates.templates
        self._owner = self._container_id, "templates"
        self._known: list[str] = []
        self._latest: list[str] = []
        self.variables: dict[str, str] = {}
        self.owed: set[int] = set()

    @property
    def outdated(self) -> bool:
        """Whether the output has changed for a template whose `on_change` is a restart."""
        states = zip(self._templates, self._known, self._latest, strict=False)
        return any(each.on_change == RESTART and old != new for each, old, new in states)

    def add_to(self, spec: ContainerSpec, results: Sequence[Rendered]) -> ContainerSpec:
        """Return `spec` with the rendered files and variables added.

        Raises Refused if a template failed to render.
        """
        container = pb.ContainerInfo(type=pb.ContainerInfo.MESOS)
        if spec.container is not None:
            container.CopyFrom(spec.container)
        for template, result in zip(self._templates, results, strict=True):
            data = content_of(template, result)
            self._known.append(_digest(data))
            if template.path:
                container.volumes.append(secret_volume(template.path, data))
                # Let all users in the container read the file, because many images start as root
                # and then read their configuration as another user.
                container.volumes[-1].readable_by_all = has_image(container)
            else:
                self.variables[template.variable] = data.decode()
        self._latest = list(self._known)
        self._store.write(self._owner, replace(_RECORD, data=self._record()), -1, -1)
        environment = spec.command_environment | self.variables
        return replace(spec, container=container, command_environment=environment)

    def load(self) -> None:
        """Load the rendered variables and output digests that an earlier agent run saved."""
        record: dict[str, Any] = json.loads(self._store.path_of(self._owner, _RECORD).read_bytes())
        pop_format("the record of templates", record, FORMAT)
        self.variables, self._known = record["variables"], record["digests"]
        self._latest = list(self._known)

    def update(self, results: Sequence[Rendered]) -> str:
        """Store re-rendered outputs, skipping failed templates. Return the first error, or ""."""
        if not self._known:
            self.load()
        problem = ""
        for position, (template, result) in enumerate(zip(self._templates, results, strict=True)):
            if template.variable and template.on_change == NONE:
                continue
            try:
                data = content_of(template, result)
            except Refused as error:
                problem = problem or f"{error.message}; the last rendering stays"
                continue
            is_new = template.on_change != RESTART and rewrite(self._path(position), data)
            if is_new:
                announce(self._work_dir, self._sandbox, template.path)
            self._latest[position] = _digest(data)
            is_new |= self._latest[position] != self._known[position]
            if is_new and template.on_change not in (RESTART, NONE):
                self.owed.add(position)
        return problem

    def send_signals(self, send: Callable[[str, str], bool]) -> str:
        """Send the signals for changed templates, and return an error message or "".

        `send(signal, sidecar)` is called once for each distinct pair, and returns whether the
        signal was delivered.
        """
        problem, sent = "", dict[tuple[str, str], bool]()
        for position in sorted(self.owed):
            template = self._templates[position]
            key = name, sidecar = template.on_change, template.sidecar
            if key not in sent:
                sent[key] = send(name, sidecar)
            if sent[key]:
                self.owed.remove(position)
                self._known[position] = self._latest[position]
            else:
                problem = f"{_name(template)} has changed, but the program does not handle {name}"
        if any(sent.values()):
            rewrite(self._store.path_of(self._owner, _RECORD), self._record())
        return problem

    def _path(self, position: int) -> Path:
        earlier = sum(bool(each.path) for each in self._templates[:position])
        container = self._info.container
        file = SecretFile("", len(container.volumes) + earlier, "", b"", has_image(container))
        return self._store.path_of([self._container_id], file)

    def _record(self) -> bytes:
        record = {FORMAT_KEY: FORMAT, "digests": self._known, "variables": self.variables}
        return json.dumps(record).encode()


def _name(template: pb.TaskTemplates.Template) -> str:
    return f"template {template.path or template.variable!r}"


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def content_of(template: pb.TaskTemplates.Template, result: Rendered) -> bytes:
    """Return the bytes of a template's file or variable. Raises Refused."""
    if result.error:
        raise Refused(f"{_name(template)}: {result.error}")
    data = result.output.encode(errors="surrogateescape")
    if template.path:
        return data
    is_text = b"\0" not in data and data.decode(errors="replace") == result.output
    if len(data) > MAX_VARIABLE_BYTES or not is_text:
        limit = f"at most {MAX_VARIABLE_BYTES} bytes of UTF-8 without NUL"
        raise Refused(f"{_name(template)}: a variable must be {limit}")
    return data.removesuffix(b"\n")

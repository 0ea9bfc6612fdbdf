"""Render one task's templates. This runs tenants' code, so only the worker process may call it."""

from __future__ import annotations

import json
import traceback
from collections.abc import Generator, Mapping
from functools import lru_cache
from typing import Any, Final, cast

from jinja2 import Template, TemplateRuntimeError, TemplateSyntaxError

from mesos_py.base.human_units import format_size
from mesos_py.errors import shortened
from mesos_py.model.service_addresses import ADDRESSES, PROXY, proxied
from mesos_py.model.template_language import ENVIRONMENT

# The limit on the combined output of all templates of one task.
MAX_OUTPUT_BYTES: Final = 4 * 1024 * 1024
_MAX_ERROR: Final = 200


class _Endpoint(dict[str, Any]):
    def __str__(self) -> str:
        return str(self["address"])


class _Lookups:
    """Implements the `endpoints()` and `endpoint()` functions that templates can call."""

    def __init__(self, request: Mapping[str, Any]) -> None:
        self._listed = json.loads(request["endpoints"] or "{}")
        self._mode, self._unserved = request.get("forwarding"), request.get("unserved", {})

    def endpoints(self, job: str, port: str | None = None) -> list[_Endpoint]:
        return _select(job, self._listed[job], port)

    def endpoint(self, job: str, port: str | None = None) -> _Endpoint:
        if self._mode and (address := self._listed.get(ADDRESSES, {}).get(job)):
            if problem := self._unserved.get(address[0]):
                raise TemplateRuntimeError(f"this agent cannot forward to job {job!r}: {problem}")
            ip, ports = proxied(*address) if self._mode == PROXY else address
            return _select(job, [[0, ip, ports]], port)[0]
        if not (found := self.endpoints(job, port)):
            raise TemplateRuntimeError(f"job {job!r} has no ready endpoint")
        return found[0]


def _select(job: str, instances: list[list[Any]], port: str | None) -> list[_Endpoint]:
    found = []
    for index, host, ports in instances:
        if number := ports.get(port or next(iter(ports))):
            address = f"[{host}]:{number}" if ":" in host else f"{host}:{number}"
            found.append(
                _Endpoint(index=index, host=host, port=number, address=address, ports=dict(ports))
            )
    if instances and not found:
        known = ", ".join(instances[0][2])
        raise TemplateRuntimeError(f"job {job!r} has no port {port!r}, only {known}")
    return found


def render_all(request: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return the output and the error of each template. One of the two is empty."""
    results, room = [], MAX_OUTPUT_BYTES
    for text in request["texts"]:
        try:
            lookups = _Lookups(request)
            values = json.loads(request["constants"] or "{}") | {
                "env": dict(request["env"]),
                "secrets": dict(request["secrets"]),
                "endpoint": lookups.endpoint,
                "endpoints": lookups.endpoints,
            }
            output = _render(_compile(text), values, room)
        except Exception as error:
            results.append(("", _describe(error, request["secrets"])))
        else:
            room -= len(output)
            results.append((output.decode(errors="surrogateescape"), ""))
    return results


@lru_cache(maxsize=256)
def _compile(text: str) -> Template:
    return ENVIRONMENT.from_string(text)


def _render(template: Template, values: Mapping[str, object], room: int) -> bytearray:
    output, pieces = bytearray(), cast("Generator[str]", template.generate(values))
    try:
        for piece in pieces:
            output += piece.encode(errors="surrogateescape")
            if len(output) > room:
                raise TemplateRuntimeError(f"the output exceeds {format_size(MAX_OUTPUT_BYTES)}")
    except Exception as error:
        # Rethrow the error inside Jinja's generator, so that it gets a template line number.
        pieces.throw(error)
    return output


def _describe(error: Exception, secrets: Mapping[str, str]) -> str:
    frames = traceback.walk_tb(error.__traceback__)
    lines = [line for frame, line in frames if frame.f_code.co_filename == "<template>"]
    if isinstance(error, TemplateSyntaxError):
        lines, text = [error.lineno], str(error.message)
    elif isinstance(error, MemoryError):
        text = "needs more memory than a template may use"
    else:
        text = str(error).replace("_Lookups.", "")
    # Mask secrets, because anyone who may view the job can see the error.
    for value in sorted(filter(None, map(str.strip, secrets.values())), key=len, reverse=True):
        text = text.replace(value, "***").replace(repr(value)[1:-1], "***")
    text = "".join(each if each.isprintable() else " " for each in shortened(text, _MAX_ERROR))
    return f"line {lines[-1]}: {text}" if lines else text

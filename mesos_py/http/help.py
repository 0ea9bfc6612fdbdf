"""The `/help` endpoint, which lists a daemon's routes."""

from __future__ import annotations

from html import escape
from typing import Final

from aiohttp import web

from mesos_py.http.error_responses import HttpRefusal
from mesos_py.http.pages import json_answer
from mesos_py.http.server import Routes

PATH: Final = "/help"

# Path prefixes that Mesos lists as separate processes.
_GROUPS: Final = frozenset({"files", "help", "logging", "metrics", "system", "version"})


class Help:
    """Handler that lists the routes registered at the time of the request."""

    def __init__(self, routes: Routes) -> None:
        self._routes = routes

    async def answer(self, request: web.Request) -> web.Response:
        """Serve `/help`, `/help/PART` or `/help/PART/ENDPOINT`.

        `/help?format=json` returns the full list as JSON. Raises HttpRefusal for unknown names.
        """
        group, _, name = (
            request.rel_url.path.strip("/").removeprefix("help").strip("/").partition("/")
        )
        groups = self._groups()
        if not group:
            if request.query.get("format") == "json":
                return json_answer(request, {"processes": _to_json(groups)})
            return _html_page([path for paths in groups.values() for path in paths.values()])
        if group not in groups:
            raise HttpRefusal(404, f"path: {group[:200]!r}: unknown endpoint group")
        if not name:
            return _html_page(list(groups[group].values()))
        if f"/{name}" not in groups[group]:
            raise HttpRefusal(400, f"path: {name[:200]!r}: unknown endpoint in {group}")
        return _html_page([groups[group][f"/{name}"]])

    def _groups(self) -> dict[str, dict[str, str]]:
        """Return the endpoint paths, keyed by group and then by name within the group."""
        groups: dict[str, dict[str, str]] = {}
        for path in self._routes.paths():
            first, _, rest = path.strip("/").partition("/")
            group, name = (first, f"/{rest}") if first in _GROUPS else (self._routes.process, path)
            groups.setdefault(group, {})[name] = path
        return dict(sorted(groups.items()))


def _to_json(groups: dict[str, dict[str, str]]) -> list[dict[str, object]]:
    return [
        {
            "id": group,
            "endpoints": [{"name": name, "text": f"{path}\n"} for name, path in paths.items()],
        }
        for group, paths in groups.items()
    ]


def _html_page(paths: list[str]) -> web.Response:
    rows = "".join(f"<li><code>{escape(path)}</code></li>\n" for path in paths)
    page = (
        "<!DOCTYPE html>\n<html><head><title>Help</title></head><body>\n"
        "<p>The endpoints are documented in docs/reference/http-api.md.</p>\n"
        f"<ul>\n{rows}</ul>\n</body></html>\n"
    )
    headers = {"Content-Type": "text/html; charset=utf-8", "X-Content-Type-Options": "nosniff"}
    return web.Response(body=page.encode(), headers=headers)


__all__ = ["PATH", "Help"]

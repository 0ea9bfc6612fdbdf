"""Check channels and send messages with Apprise, which is imported on first use."""

from __future__ import annotations

import logging
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue
from mesos_py.notifications.channels import FLAG, HIDDEN, Channel, parse_channels

if TYPE_CHECKING:
    from apprise import NotifyBase

# Apprise gives a webhook only 4 s to answer. A slower one would get a duplicate at each retry.
_ANSWER_TIMEOUT_S: Final = 30.0


def read_checked(path: Path) -> str:
    """Return the text of a valid channels file, without sending anything. Raises InvalidValue."""
    text = textfiles.read_text(FLAG, path)
    for channel in parse_channels(text, str(path)).values():
        _service(channel, "")
    return text


def send(
    channel: Channel,
    address: str,
    title: str,
    body: str,
    on_problem: Callable[[str], None] = lambda text: None,
) -> bool:
    """Send plain text, and return whether the server accepted it. This blocks.

    `on_problem` gets Apprise's warnings, which may contain parts of the URL.
    """
    import apprise

    service = _service(channel, address)
    result = apprise.Apprise(service, asset=service.asset).notify(
        body, title, body_format="text", log_callback=lambda entry, _: on_problem(entry.message)
    )
    return bool(result)


def _service(channel: Channel, address: str) -> NotifyBase:
    try:
        import apprise
        from apprise.plugins import url_to_dict
    except ImportError:
        reason = "needs Apprise; run pip install 'mesos-py[notify]'"
        raise InvalidValue(FLAG, channel.name, reason) from None
    # These libraries log parts of URLs.
    for logger in map(logging.getLogger, ("apprise", "urllib3")):
        logger.propagate = False
    where, settings = f"channels.{channel.name}.url", url_to_dict(channel.url)
    if settings and channel.is_mail:
        if settings["targets"] or settings["qsd"].get("format", "text") != "text":
            reason = "must set no recipient or format, because each owner gets plain text"
            raise InvalidValue(where, HIDDEN, reason)
        settings |= {"targets": [address] if address else [], "format": "text"}
    if settings:
        settings.setdefault("rto", _ANSWER_TIMEOUT_S)
    # Stay in the caller's thread, because a hanging server could fill Apprise's shared pool.
    asset = apprise.AppriseAsset(app_id="mesos-py", async_mode=False, service_timeout=0)
    if not settings or (service := apprise.Apprise.instantiate(settings, asset)) is None:
        example = "mailtos://HOST?from=ADDRESS" if channel.is_mail else "jsons://HOST/PATH"
        raise InvalidValue(where, HIDDEN, f"must be an Apprise URL such as {example}")
    return service

"""Retries of registry requests."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable
from typing import Final

from mesos_py.errors import Unavailable

DELAYS_S: Final = (0.5, 2.0)
# skopeo reports errors only as text.
DENIED: Final = re.compile(r"(?i)unauthorized|denied|authentication required|forbidden| 40[13]\b")
_PERMANENT: Final = re.compile(
    r"(?i)(manifest|name|blob) unknown| 404\b|x509|to HTTPS client|blocked|rejected|corrupted"
)


async def with_retries[T](request: Callable[[], Awaitable[T]]) -> T:
    """Repeat a request that raises Unavailable, unless the error is known to be permanent."""
    for delay_s in DELAYS_S:
        try:
            return await request()
        except Unavailable as error:
            if DENIED.search(str(error)) or _PERMANENT.search(str(error)):
                raise
        await asyncio.sleep(delay_s)
    return await request()

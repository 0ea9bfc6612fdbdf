"""Track open streams, and close them when their credentials or permissions are revoked."""

from __future__ import annotations

from collections.abc import Callable

from mesos_py.errors import Forbidden, Refused, Unauthenticated
from mesos_py.security.caller import ANONYMOUS, Caller, Login

type Disconnect = Callable[[Refused], object]
# A callback that raises Forbidden if the stream is no longer allowed.
type Authorize = Callable[[], object]


class Sessions:
    """The open streams of one server, grouped by the credentials that opened them."""

    def __init__(self) -> None:
        self._open: dict[Login, dict[Disconnect, Authorize | None]] = {}

    def __bool__(self) -> bool:
        return bool(self._open)

    def track(
        self, caller: Caller, disconnect: Disconnect, authorize: Authorize | None = None
    ) -> Callable[[], None]:
        """Watch a stream, and return a function that stops watching it."""
        login = caller.login
        if login == ANONYMOUS and authorize is None:
            return lambda: None
        self._open.setdefault(login, {})[disconnect] = authorize
        return lambda: self._forget(login, disconnect)

    def end_invalid(self, why_invalid: Callable[[Login], str | None]) -> list[tuple[Login, str]]:
        """Close the streams with invalid credentials. Return each such `Login` with the reason."""
        ended = [(login, why) for login in self._open if (why := why_invalid(login)) is not None]
        for login, why in ended:
            for disconnect in self._open.pop(login, ()):
                disconnect(Unauthenticated(why))
        return ended

    def end_forbidden(self) -> None:
        """Disconnect the streams that the current ACLs do not allow."""
        for login, streams in list(self._open.items()):
            for disconnect, authorize in list(streams.items()):
                if authorize is None or disconnect not in streams:
                    continue
                try:
                    authorize()
                except Forbidden as error:
                    self._forget(login, disconnect)
                    disconnect(error)

    def _forget(self, login: Login, disconnect: Disconnect) -> None:
        streams = self._open.get(login)
        if streams is not None:
            streams.pop(disconnect, None)
            if not streams:
                del self._open[login]

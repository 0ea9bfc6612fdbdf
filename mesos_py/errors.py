"""The exception hierarchy.

```text
MesosPyError
├── InvalidValue
│   └── InvalidResources
├── NotFound
├── Conflict
│   ├── AlreadyExists
│   └── InsufficientResources
├── Refused
│   ├── Unauthenticated
│   ├── Forbidden
│   ├── FrameworkRemoved
│   ├── UnsupportedProtocol
│   └── Superseded
├── NotLeader
├── Unavailable
│   └── MasterUnreachable
│       └── MasterTimedOut
├── TooLarge
├── PortInUse
└── InternalError
```

`mesos_py.transport.rpc` maps these exceptions to gRPC status codes.
"""

from __future__ import annotations


class MesosPyError(Exception):
    """Base class of all mesos-py exceptions.

    Attributes:
        code: Stable, machine-readable identifier of the error type.
        message: Complete human-readable description.
        fields: Structured details that also appear in the message.
    """

    code = "error"

    def __init__(self, message: str, **fields: object) -> None:
        super().__init__(message)
        self.message = message
        self.fields = fields

    def __reduce__(self) -> tuple[object, ...]:
        # Default exception pickling does not support keyword arguments.
        return (_rebuild, (type(self), self.message, self.fields))

    def __repr__(self) -> str:
        inner = "".join(f", {name}={value!r}" for name, value in self.fields.items())
        return f"{type(self).__name__}({self.message!r}{inner})"


def _rebuild(cls: type[MesosPyError], message: str, fields: dict[str, object]) -> MesosPyError:
    error = cls.__new__(cls)
    MesosPyError.__init__(error, message, **fields)
    return error


def shown(value: object, limit: int = 200) -> str:
    """Format `value` for an error message, quoting strings and truncating to `limit`."""
    return shortened(repr(value) if isinstance(value, (str, bytes)) else value, limit)


def shortened(value: object, limit: int = 500) -> str:
    """Return `str(value)` truncated to at most `limit` characters."""
    text = str(value)
    return text if len(text) <= limit else text[: limit - 1] + "…"


class InvalidValue(MesosPyError):
    """An input failed validation.

    Attributes:
        field: Name or dotted path of the input.
        value: The rejected value.
        reason: The rule that the value violates.
    """

    code = "invalid-value"

    def __init__(self, field: str, value: object, reason: str) -> None:
        super().__init__(
            f"{field}: {shown(value)}: {reason}", field=field, value=value, reason=reason
        )
        self.field = field
        self.value = value
        self.reason = reason

    def __reduce__(self) -> tuple[object, ...]:
        return (type(self), (self.field, self.value, self.reason))

    def under(self, prefix: str) -> InvalidValue:
        """Return a copy of this error with `prefix` prepended to the field path."""
        return type(self)(f"{prefix}.{self.field}", self.value, self.reason)


class InvalidResources(InvalidValue):
    """A resource quantity, range or specification is invalid."""

    code = "invalid-resources"


class HostNotReady(InvalidValue):
    """A setting does not match the host's files, devices, addresses or clock.

    The mismatch may be temporary, so a later attempt can succeed.
    """

    code = "host-not-ready"


class NotFound(MesosPyError):
    """An object does not exist. `kind` is its type, such as "task", and `name` is its id."""

    code = "not-found"

    def __init__(self, kind: str, name: str, reason: str = "unknown") -> None:
        super().__init__(f"{kind} {shown(name)}: {reason}", kind=kind, name=name)
        self.kind = kind
        self.name = name
        self.reason = reason

    def __reduce__(self) -> tuple[object, ...]:
        return (type(self), (self.kind, self.name, self.reason))


class Conflict(MesosPyError):
    """The request conflicts with the current state."""

    code = "conflict"


class AlreadyExists(Conflict):
    """The id is already in use."""

    code = "already-exists"


class InsufficientResources(Conflict):
    """More resources were requested than are available."""

    code = "insufficient-resources"


class Refused(MesosPyError):
    """A well-formed request was rejected. The message gives the reason."""

    code = "refused"


class Unauthenticated(Refused):
    """The caller's credentials are missing, invalid, expired or revoked."""

    code = "unauthenticated"


class Forbidden(Refused):
    """The ACLs deny the request. The message names the principal, action and rule."""

    code = "forbidden"


class FrameworkRemoved(Refused):
    """The framework was torn down or its failover timeout expired. Subscribe with a new id.

    Its `code` is that of `Refused`.
    """


class UnsupportedProtocol(Refused):
    """The peer uses an unsupported protocol version."""

    code = "unsupported-protocol"


class Superseded(Refused):
    """The leader of `epoch` may no longer write, because the epoch `newer` has begun."""

    code = "superseded"

    def __init__(self, epoch: int, newer: int) -> None:
        super().__init__(
            f"leader epoch {epoch} was superseded by epoch {newer}",
            epoch=epoch,
            newer=newer,
        )
        self.epoch = epoch
        self.newer = newer

    def __reduce__(self) -> tuple[object, ...]:
        return (type(self), (self.epoch, self.newer))


class NotLeader(MesosPyError):
    """The contacted master is not the leader. `leader` is the leader's address, if known."""

    code = "not-leader"

    def __init__(self, leader: str | None) -> None:
        super().__init__(
            f"this master is not the leader; the leader is {leader or 'not known'}", leader=leader
        )
        self.leader = leader

    def __reduce__(self) -> tuple[object, ...]:
        return (type(self), (self.leader,))


class Unavailable(MesosPyError):
    """A peer could not be reached, or the connection was lost."""

    code = "unavailable"


class MasterUnreachable(Unavailable):
    """No leading master responded at any of the given addresses."""

    code = "master-unreachable"


class MasterTimedOut(MasterUnreachable):
    """A master did not respond in time, as opposed to refusing the connection.

    Its `code` is that of `MasterUnreachable`.
    """


class TooLarge(MesosPyError):
    """A message or value exceeds its size limit."""

    code = "too-large"


class PortInUse(MesosPyError):
    """A listening address could not be bound."""

    code = "port-in-use"


class InternalError(MesosPyError):
    """An internal invariant was violated, which indicates a bug in mesos-py."""

    code = "internal"

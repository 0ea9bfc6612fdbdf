"""Authentication and authorization of HTTP requests."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Final

from aiohttp import web

from mesos_py.errors import Unauthenticated
from mesos_py.http.error_responses import HttpRefusal
from mesos_py.http.rebinding import is_rebinding
from mesos_py.security.authorization import actions
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.security.guard import Guard, Realm, peer_chain, transport_uid

# aiohttp 3.14 warns about string keys, and earlier versions lack RequestKey.
_CALLER: Final[Any] = getattr(web, "RequestKey", str)("caller")
# The header, and its value, with which the web console marks its requests.
SCRIPT_HEADER: Final = "X-Requested-With"
CONSOLE: Final = "mesos-py-console"


@dataclass(frozen=True, slots=True)
class Access:
    """The authentication and permission that a route requires before its handler runs.

    Attributes:
        realm: The realm that decides whether callers must authenticate. None means never.
        action: A permission to require. Handlers check request-specific permissions.
        target: The object of `action`.
        write_realm: The realm for methods other than GET and HEAD, if it differs.
        identify: Replaces `Guard.caller` on routes that accept proxied requests or job tokens.
        for_tasks: Whether other accounts reach the handler of a server that is for its owner only.
            The handler must then limit them to their own tasks.
    """

    realm: Realm | None
    action: Action | None = None
    target: str | None = None
    write_realm: Realm | None = None
    identify: Callable[[web.Request, Realm | None], Caller] | None = None
    for_tasks: bool = False


PUBLIC: Final = Access(None)
READ: Final = Access(Realm.READ)
WRITE: Final = Access(Realm.WRITE)
OPERATOR: Final = Access(Realm.OPERATOR)
LOGS: Final = Access(Realm.READ, Action.ACCESS_MESOS_LOGS)
FLAGS: Final = Access(Realm.READ, Action.VIEW_FLAGS)
METRICS: Final = Access(Realm.READ, Action.GET_ENDPOINTS, actions.METRICS)


def endpoint(path: str, realm: Realm = Realm.READ) -> Access:
    """Require the get_endpoints permission for `path`."""
    return Access(realm, Action.GET_ENDPOINTS, path)


def admit(guard: Guard, request: web.Request, access: Access) -> Caller:
    """Check a request and remember its caller for `caller_of`.

    Raises HttpRefusal with status 401, or Forbidden.
    """
    if guard.is_owner_only and not access.for_tasks:
        uid = transport_uid(request.transport)
        if guard.is_stranger(uid):
            raise guard.refuse_stranger(request.remote or "", uid)
    is_change = request.method not in ("GET", "HEAD")
    if is_change and access.write_realm is not None:
        access = replace(access, realm=access.write_realm)
    header = request.headers.get("Authorization")
    certificate = peer_chain(request.transport) if guard.tls is not None else None
    try:
        if access.identify is not None:
            caller = access.identify(request, access.realm)
        else:
            caller = guard.caller(access.realm, header, certificate, request.remote or "")
    except Unauthenticated as error:
        realm = Realm.WRITE if access.realm in (None, Realm.OPERATOR) else access.realm
        assert realm is not None
        # A Basic challenge would make the browser show its own dialog over the console's form.
        scheme = "Bearer" if request.headers.get(SCRIPT_HEADER) == CONSOLE else "Basic"
        challenge = {"WWW-Authenticate": f'{scheme} realm="{guard.name}-{realm.value}"'}
        raise HttpRefusal(401, error.message, challenge) from None
    # Browsers attach certificates and saved passwords to requests from any page. Without logins,
    # any page could still make a visitor's browser send changes to a server that it can reach.
    is_sensitive = caller.principal is not None or is_change
    if is_sensitive and _is_cross_site(request):
        raise caller.denied("a cross-site request", None, "same origin")
    if access.realm is not None and access.realm not in guard.realms:
        check_host(guard, request)
    if access.action is not None:
        caller.require(access.action, access.target)
        caller.hold(access.action, access.target)
    request[_CALLER] = caller
    return caller


def check_host(guard: Guard, request: web.Request) -> None:
    """Raise Forbidden if an unauthenticated request may be a DNS rebinding attack."""
    # TLS requests are safe, because the browser has checked the host name against the certificate.
    if is_rebinding(request.headers, guard.browser_hosts) and not request.secure:
        caller = Caller(guard.policy, peer=request.remote or "")
        raise caller.denied("a browser request", request.host, "not in --http-allowed-hosts")


def caller_of(request: web.Request) -> Caller:
    """Return the caller of a request. One that no `HttpServer` admitted is unrestricted."""
    caller: Caller = request.get(_CALLER, UNRESTRICTED)
    return caller


def _is_cross_site(request: web.Request) -> bool:
    headers = request.headers
    site = headers.get("Sec-Fetch-Site")
    if site is not None:
        follows_link = request.method == "GET" and headers.get("Sec-Fetch-Dest") == "document"
        return site not in ("same-origin", "none") and not (follows_link and not request.query)
    origin = headers.get("Origin")
    return origin is not None and origin.partition("://")[2] != request.host

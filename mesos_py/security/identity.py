"""The credentials with which a client connects to masters and agents."""

from __future__ import annotations

import copy
import os
import time
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from mesos_py.config import textfiles
from mesos_py.errors import HostNotReady, InvalidValue, Refused, Unavailable
from mesos_py.security import identity_files
from mesos_py.security.defaults import IDENTITY_VARIABLE, Defaults
from mesos_py.security.logins import lookup
from mesos_py.security.reloading import Reloadable
from mesos_py.security.tls import libprocess
from mesos_py.security.tls.contexts import Tls, TlsFiles

if TYPE_CHECKING:
    import ssl

    from mesos_py.security.logins.store import StoredLogin


VARIABLE: Final = IDENTITY_VARIABLE
# Everything that `Identity.from_environment` reads, apart from LIBPROCESS_SSL_*.
VARIABLES: Final = lookup.CREDENTIAL_VARIABLES
# The files of an identity directory. Each is optional.
CA_FILE: Final = identity_files.CA_FILE
CERT_FILE: Final = identity_files.CERT_FILE
KEY_FILE: Final = identity_files.KEY_FILE
TOKEN_FILE: Final = "token"
CREDENTIAL_FILE: Final = "credential.json"


class Identity:
    """A client's TLS settings and credentials. `Identity()` is anonymous and does not use TLS.

    Certificate files are read again for new connections, so renewing them needs no restart.

    Args:
        ca_file: PEM authorities that verify servers. Enables TLS.
        cert_file: PEM client certificate, whose common name is the principal. Enables TLS.
        key_file: PEM key of the client certificate.
        token: A bearer token.
        credential: A principal and its secret, for Basic authentication.
        use_tls: Use TLS even without files, trusting the system's authorities.

    Attributes:
        defaults: The master, role and user from the identity's directory.

    Raises:
        InvalidValue: A file is unreadable or invalid, or the certificate has expired.
    """

    def __init__(
        self,
        *,
        ca_file: str | os.PathLike[str] | None = None,
        cert_file: str | os.PathLike[str] | None = None,
        key_file: str | os.PathLike[str] | None = None,
        token: str | None = None,
        credential: tuple[str, str] | None = None,
        use_tls: bool = False,
    ) -> None:
        paths = [None if each is None else Path(each) for each in (ca_file, cert_file, key_file)]
        ca, cert, key = (each and each.absolute() for each in paths)
        files = TlsFiles(ca, cert, key)
        self.defaults = Defaults()
        self._tls: Reloadable[Tls] | None = None
        self._login: StoredLogin | None = None
        # A server's guard reloads the files itself.
        self._reloads = True
        if use_tls or any(paths):
            watched = (files.ca, files.cert, files.key)
            self._tls = Reloadable("client certificate", watched, lambda: Tls(files))
        if token is not None and credential is not None:
            raise InvalidValue("token", "***", "cannot be combined with a credential")
        if token is not None and not (token and token.isascii() and token.isprintable()):
            raise InvalidValue("token", "***", "must be one line of ASCII text")
        self._authorization = None if token is None else f"Bearer {token}"
        if credential is not None:
            # Import lazily, so that short commands do not pay for loading the authorizer.
            from mesos_py.security.authenticator import basic_header

            self._authorization = basic_header(*credential)

    @classmethod
    def from_directory(cls, directory: str | os.PathLike[str]) -> Identity:
        """Load a directory that `mesos-py security issue` wrote. Raises InvalidValue."""
        identity = cls._from_files(_files_in(Path(directory)), None)
        identity.defaults = Defaults.from_directory(Path(directory))
        return identity

    @classmethod
    def from_environment(
        cls, environ: Mapping[str, str] | None = None, *, master: str | None = None
    ) -> Identity:
        """Load the identity that the environment describes, which may be anonymous.

        MESOS_PY_IDENTITY names a directory. MESOS_PY_CA_FILE, MESOS_PY_CERT_FILE,
        MESOS_PY_KEY_FILE, MESOS_PY_TOKEN and MESOS_PY_CREDENTIAL_FILE override its parts. Without
        any of them, the LIBPROCESS_SSL_* variables apply, or else the user's Unix login, unless
        `master` or MESOS_PY_MASTER names another cluster. Raises InvalidValue, or Refused or
        Unavailable if the login has expired and cannot be renewed.
        """
        environ = os.environ if environ is None else environ
        if (login := lookup.find(environ, master)) is not None:
            identity = cls.from_directory(login.directory)
            identity._login = login
            return identity
        files = _files_in(Path(environ[VARIABLE])) if environ.get(VARIABLE) else {}
        token = environ.get("MESOS_PY_TOKEN", "").strip() or None
        if token or environ.get("MESOS_PY_CREDENTIAL_FILE"):
            files.pop(TOKEN_FILE, None)
            files.pop(CREDENTIAL_FILE, None)
        for name in (CA_FILE, CERT_FILE, KEY_FILE, CREDENTIAL_FILE):
            if given := environ.get(f"MESOS_PY_{Path(name).stem.upper()}_FILE"):
                files[name] = Path(given)
        use_tls = False
        if files.keys().isdisjoint((CA_FILE, CERT_FILE)):
            flags = libprocess.tls_flags(environ, lambda why: _logger().debug("ignored", why=why))
            use_tls = flags is not None
            for name in (CA_FILE, CERT_FILE, KEY_FILE):
                if given := (flags or {}).get(f"tls-{Path(name).stem}-file"):
                    files[name] = Path(given)
        identity = cls._from_files(files, token, use_tls=use_tls)
        if environ.get(VARIABLE):
            identity.defaults = Defaults.from_environment(environ)
        return identity

    @classmethod
    def _from_files(
        cls, files: Mapping[str, Path], token: str | None, *, use_tls: bool = False
    ) -> Identity:
        credential = None
        if TOKEN_FILE in files:
            token = textfiles.read_text("token", files[TOKEN_FILE]).strip()
        if CREDENTIAL_FILE in files:
            path = files[CREDENTIAL_FILE]
            credential = parse_credential(textfiles.read_text("credential", path), str(path))
        return cls(
            ca_file=files.get(CA_FILE),
            cert_file=files.get(CERT_FILE),
            key_file=files.get(KEY_FILE),
            token=token,
            credential=credential,
            use_tls=use_tls,
        )

    @classmethod
    def of_server(cls, tls: Reloadable[Tls]) -> Identity:
        """Return the identity with which a server that owns `tls` calls others."""
        identity = cls()
        identity._tls, identity._reloads = tls, False
        return identity

    def with_authorization(self, authorization: str | None) -> Identity:
        """Return an identity with the same TLS settings and another Authorization value."""
        identity = copy.copy(self)
        identity._authorization = authorization
        return identity

    def with_tls(self) -> Identity:
        """Return an identity that uses TLS, with the system's authorities if it has no others."""
        if self.uses_tls:
            return self
        identity = Identity(use_tls=True).with_authorization(self._authorization)
        identity.defaults = self.defaults
        return identity

    @property
    def renews(self) -> bool:
        """Whether this is a Unix login, which renews its own certificate."""
        return self._login is not None

    @property
    def uses_tls(self) -> bool:
        return self._tls is not None

    @property
    def scheme(self) -> str:
        """The scheme for URLs of masters and agents."""
        return "https" if self.uses_tls else "http"

    def tls(self) -> Tls | None:
        """Return the current certificates, or None without TLS."""
        if self._tls is None:
            return None
        if self._login is not None:
            # A program that is reconnecting keeps trying, and recovers after `mesos-py login`.
            self._login.keep_current(must_succeed=False)
        if self._reloads:
            self._tls.refresh()
        return self._tls.value

    def why_expired(self) -> str | None:
        """Explain that the certificate has expired and was not renewed, or return None."""
        if self._login is not None:
            try:
                self._login.keep_current()
            except (Refused, Unavailable) as error:
                return f"your login has expired: {error.message}"
        if (tls := self.tls()) is not None and tls.expires_s <= time.time():
            return "your certificate has expired; ask the operator for a new one"
        return None

    def ssl_context(self) -> ssl.SSLContext | None:
        """Return the context for a new HTTPS connection, or None without TLS."""
        tls = self.tls()
        return None if tls is None else tls.client_context

    def headers(self) -> dict[str, str]:
        """Return the headers to add to HTTP requests."""
        return {} if self._authorization is None else {"Authorization": self._authorization}

    def metadata(self) -> tuple[tuple[str, str], ...]:
        """Return the metadata to add to gRPC calls."""
        return () if self._authorization is None else (("authorization", self._authorization),)


def _logger() -> Any:
    # Import lazily, because short commands log nothing.
    from mesos_py.telemetry import logs

    return logs.get("security")


def __getattr__(name: str) -> Any:
    if name == "log":
        return _logger()
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def _files_in(directory: Path) -> dict[str, Path]:
    try:
        names = {each.name for each in directory.expanduser().iterdir()}
    except OSError as error:
        raise InvalidValue(
            "identity", str(directory), f"cannot be read: {error.strerror}"
        ) from None
    known = (CA_FILE, CERT_FILE, KEY_FILE, TOKEN_FILE, CREDENTIAL_FILE)
    if names.isdisjoint(known):
        raise HostNotReady("identity", str(directory), f"contains none of {', '.join(known)}")
    return {name: directory.expanduser() / name for name in known if name in names}


def parse_credential(text: str, source: str) -> tuple[str, str]:
    """Parse `{"principal": "p", "secret": "s"}`. Errors never include the secret."""
    content = textfiles.parse_strict_json("credential", text, source=source)
    if isinstance(content, dict) and content.keys() == {"principal", "secret"}:
        principal, secret = content["principal"], content["secret"]
        if isinstance(principal, str) and isinstance(secret, str) and principal:
            if ":" in principal + secret or not (principal + secret).isprintable():
                reason = "the principal and secret must be printable and contain no colon"
                raise InvalidValue("credential", source, reason)
            return principal, secret
    raise InvalidValue("credential", source, 'must be {"principal": "NAME", "secret": "SECRET"}')

"""The web server interface and its Apache implementation.

Implement `Server` to run a different web server.
"""

from __future__ import annotations

import ipaddress
import shlex
from dataclasses import dataclass
from typing import Final, Protocol

from mesos_py import CommandInfo, HealthCheck, health_http, uri
from mesos_py.errors import InvalidValue

SITE: Final = ".served"
# How long to keep serving after SIGTERM, so that the farm can react to an external kill.
LINGER_S: Final = 3.0
# The exit code for a port conflict, equal to EADDRINUSE.
PORT_IN_USE: Final = 98
# Archive suffixes that the fetcher extracts. See docs/reference/tasks/fetcher.md.
_ARCHIVES: Final = (
    *(".tar", ".tar.gz", ".tgz", ".tar.bz2", ".tbz2", ".tar.xz", ".txz"),
    *(".tar.zst", ".tzst", ".zip"),
)


class Server(Protocol):
    """A web server that the farm can run as a task."""

    def command(self, address: str, port: int, site: str) -> tuple[str, list[CommandInfo.URI]]:
        """Return the shell command that serves `site` on `port`, and the URIs to fetch first.

        After SIGTERM, the command must keep serving for `LINGER_S` and then stop gracefully. It
        must exit with `PORT_IN_USE` on a port conflict. `address` is where the balancer reaches the
        agent. An empty `site` selects a default page. Raises InvalidValue for an invalid site.
        """

    def health(self, port: int) -> HealthCheck:
        """Return the agent's health check.  The farm decides when failures end an instance."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Apache:
    """The `Server` for Apache 2.4 with the event MPM.

    Attributes:
        check_path: The URL path of health checks.
        check_s: The interval between health checks.
        finish_s: The graceful shutdown timeout, which starts `LINGER_S` after SIGTERM.
    """

    check_path: str = "/"
    check_s: float = 2.0
    finish_s: float = 10.0

    def command(self, address: str, port: int, site: str) -> tuple[str, list[CommandInfo.URI]]:
        run = run_until_told('"$program" -DFOREGROUND -f "$PWD/.httpd.conf"', "WINCH")
        lines = [_FIND_APACHE, site_lines(site), _config(self, listen_at(address, port)), run]
        return "\n".join(line for line in lines if line), site_uris(site)

    def health(self, port: int) -> HealthCheck:
        return health_http(
            port,
            self.check_path,
            delay_s=0,
            interval_s=self.check_s,
            timeout_s=max(5.0, self.check_s),
            grace_s=30,
            failures=3,
        )


def listen_at(address: str, port: int) -> str:
    """Return the value of Apache's Listen directive.

    The agent checks health on loopback while the balancer uses `address`, so listen on all
    interfaces unless `address` is loopback too.
    """
    try:
        loopback = ipaddress.ip_address(address).is_loopback
    except ValueError:
        loopback = False
    return f"127.0.0.1:{port}" if loopback else str(port)


def site_uris(site: str) -> list[CommandInfo.URI]:
    """Return the fetcher URIs of a site: one for an archive and none for a directory.

    Archives are not cached because the content at a URI may change. Raises InvalidValue if the site
    is neither an archive nor a directory.
    """
    if not site or _is_directory(site):
        return []
    # Strip the query and the checksum fragment.
    name = site.partition("#")[0].partition("?")[0]
    if not name.endswith(_ARCHIVES):
        kinds = ", ".join(_ARCHIVES)
        raise InvalidValue("site", site, f"must be a directory (ends with /) or one of {kinds}")
    ending = next(each for each in _ARCHIVES if name.endswith(each))
    return [uri(site, output_file=f"{SITE}{ending}")]


def _is_directory(site: str) -> bool:
    return site.endswith("/")


def site_lines(site: str) -> str:
    """Return shell code that prepares the document root and stores its path in `$site`."""
    if not site:
        return f"""\
site=$PWD/{SITE}
mkdir -p "$site"
echo '<!DOCTYPE html><title>It serves</title><p>It serves, and has no site yet.' \\
  > "$site/index.html\""""
    if _is_directory(site):
        path = site.removeprefix("file://")
        if not path.startswith("/") or "\0" in path:
            raise InvalidValue("site", site, "a directory must be an absolute path on the agents")
        return f"site={shlex.quote(path.rstrip('/') or '/')}"
    # Separate the extracted files from the task's logs. If the archive holds a single directory,
    # serve that directory.
    return f"""\
site=$PWD/{SITE}
mkdir "$site"
for entry in *; do
  case $entry in stdout|stderr) ;; *) mv -- "$entry" "$site/" ;; esac
done
set -- "$site"/*
[ $# != 1 ] || [ ! -d "$1" ] || site=$1"""


_FIND_APACHE: Final = """\
umask 022
case $PWD in *[\\"\\\\*?[]* | *\\$\\{* | *[[:cntrl:]]*)
  printf 'Apache cannot run in %s: special characters in --work-dir\\n' "$PWD" >&2
  exit 1
esac
PATH=$PATH:/usr/sbin:/sbin
program=$(command -v apache2 || command -v httpd) || {
  echo 'no apache2 or httpd on this agent' >&2
  exit 127
}
for modules in /usr/lib/apache2/modules /usr/lib64/httpd/modules /usr/lib/httpd/modules; do
  [ -d "$modules" ] && break
done
types=/etc/mime.types
[ -f "$types" ] || { types=$PWD/.mime.types; : > "$types"; }"""


def _config(apache: Apache, listen: str) -> str:
    # Apache expands ${...} and wildcards even in quotes, so it sees the site through a link.
    return f"""\
cat > .httpd.conf <<END
ServerRoot "$PWD"
ServerName webfarm
Listen {listen}
PidFile "$PWD/.httpd.pid"
ErrorLog "||/bin/cat"
LoadModule mpm_event_module $modules/mod_mpm_event.so
LoadModule authz_core_module $modules/mod_authz_core.so
LoadModule dir_module $modules/mod_dir.so
LoadModule mime_module $modules/mod_mime.so
TypesConfig "$types"
DocumentRoot "$PWD/.docroot"
DirectoryIndex index.html
<Directory />
  AllowOverride None
  Options FollowSymLinks
  Require all denied
</Directory>
<Directory "$PWD/.docroot">
  Require all granted
</Directory>
<FilesMatch "^\\.">
  Require all denied
</FilesMatch>
StartServers 1
KeepAlive Off
GracefulShutdownTimeout {max(1, round(apache.finish_s))}
END
[ -d "$site" ] || {{ printf 'site %s is not a directory\\n' "$site" >&2; exit 1; }}
rm -rf .docroot
ln -s "$site" .docroot"""


def run_until_told(start: str, finish: str = "TERM") -> str:
    """Return shell code that gives a server the shutdown behaviour of `Server.command`.

    Args:
        start: A command that serves in the foreground and writes errors to stderr.
        finish: The signal that makes the server stop gracefully.
    """
    # setsid shields the server from the agent's SIGTERM, which could drop open connections. A
    # trapped signal interrupts `wait`, so repeat it until the server has exited.
    return f"""\
setsid {start} >&2 &
pid=$!
trap 'trap "" TERM; sleep {LINGER_S:g}; kill -{finish} $pid' TERM
wait $pid
code=$?
while kill -0 $pid 2>/dev/null; do
  wait $pid
  code=$?
done
[ $code = 0 ] || ! grep -qs 'Address already in use' stderr || code={PORT_IN_USE}
exit $code"""

"""Discovery of Spark and Java on this machine."""

from __future__ import annotations

import importlib.util
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from mesos_py.errors import InvalidValue, MesosPyError

MIN_SPARK: Final = (3, 5)
SITE_FILE: Final = "spark-env.sh"
# A shell variable that tells spark-env.sh that mesos-py is sourcing it.
OWN_LAUNCH: Final = "mesos_py_launch"
_LOAD_SITE: Final = f'{OWN_LAUNCH}=1; . "$SPARK_HOME/bin/load-spark-env.sh"'
_LOAD_S: Final = 60.0
_CORE_JAR: Final = re.compile(r"spark-core_[\d.]+-((\d+)\.(\d+).*)\.jar")
_JAVA_VERSION: Final = re.compile(r'^JAVA_VERSION="(?:1\.)?(\d+)', re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Installation:
    """A Spark distribution and the Java runtime for it."""

    home: Path
    version: str
    # The major and minor version.
    release: tuple[int, int]
    java_home: Path
    # The variables that spark-env.sh changes.
    site: Mapping[str, str] = field(default_factory=dict, repr=False)

    def program(self, name: str) -> str:
        return str(self.home / "bin" / name)

    def command(self, name: str, variables: Mapping[str, str]) -> list[str]:
        """Return a command that runs a Spark program, with `variables` overriding spark-env.sh.

        Run the command with the variables from `environment`. The values in `variables` are visible
        in the process list.
        """
        return [
            "bash",
            "-c",
            f'{_LOAD_SITE}\n{exports(variables)}exec "$0" "$@"',
            self.program(name),
        ]

    @property
    def environment(self) -> dict[str, str]:
        return {"SPARK_HOME": str(self.home), "JAVA_HOME": str(self.java_home)}

    @property
    def has_ui_login(self) -> bool:
        """Whether the web UIs can require a signed token, which Spark 4 added."""
        return any(self.home.glob("jars/jjwt-impl-*.jar"))


def exports(variables: Mapping[str, str]) -> str:
    """Format variables as shell commands."""
    return "".join(f"export {name}={shlex.quote(value)}\n" for name, value in variables.items())


def find_installation(environ: Mapping[str, str]) -> Installation:
    """Find Spark in SPARK_HOME or the pyspark package, and Java in JAVA_HOME or on the PATH.

    Raises MesosPyError with installation advice if either is missing or too old.
    """
    home = _spark_home(environ)
    jars = (_CORE_JAR.fullmatch(path.name) for path in home.glob("jars/spark-core_*.jar"))
    match = next(filter(None, jars), None)
    if match is None:
        raise InvalidValue("SPARK_HOME", str(home), "has no jars/spark-core_*.jar")
    release = int(match[2]), int(match[3])
    if release < MIN_SPARK:
        raise MesosPyError(
            f"Spark {match[1]} in {home} is not supported: install Spark "
            f"{MIN_SPARK[0]}.{MIN_SPARK[1]} or newer"
        )
    site = _site_variables(home, environ)
    java_home = _java_home({**environ, **site}, match[1], minimum=17 if release >= (4, 0) else 8)
    return Installation(home, match[1], release, java_home, site)


def _site_variables(home: Path, environ: Mapping[str, str]) -> dict[str, str]:
    path = Path(environ.get("SPARK_CONF_DIR") or home / "conf", SITE_FILE)
    if not path.is_file():
        return {}
    try:
        done = subprocess.run(
            ["bash", "-c", f"{_LOAD_SITE} >&2; command -p env -0"],
            env={**environ, "SPARK_HOME": str(home)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_LOAD_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise MesosPyError(f"cannot run {path}: {error}") from None
    if not done.stdout:
        output = done.stderr.decode(errors="replace").strip()[-1000:]
        raise MesosPyError(f"{path} exited with status {done.returncode}: {output}")
    entries = (os.fsdecode(each).partition("=") for each in done.stdout.split(b"\0") if each)
    return {name: value for name, _, value in entries if environ.get(name) != value}


def _spark_home(environ: Mapping[str, str]) -> Path:
    if home := environ.get("SPARK_HOME"):
        return Path(home).absolute()
    spec = importlib.util.find_spec("pyspark")
    if spec is None or spec.origin is None:
        raise MesosPyError(
            "Spark is not installed: pip install 'mesos-py[spark]', or set SPARK_HOME"
        )
    return Path(spec.origin).parent


def _java_home(environ: Mapping[str, str], spark: str, minimum: int) -> Path:
    advice = (
        f"Spark {spark} needs Java {minimum} or newer: install it (on Debian and Ubuntu, "
        "apt-get install default-jre-headless), or set JAVA_HOME"
    )
    if given := environ.get("JAVA_HOME"):
        home = Path(given).absolute()
        if not (home / "bin/java").is_file():
            raise InvalidValue("JAVA_HOME", given, f"has no bin/java. {advice}")
    elif java := shutil.which("java", path=environ.get("PATH", "")):
        home = Path(java).resolve().parent.parent
    else:
        raise MesosPyError(f"Java is not installed. {advice}")
    try:
        match = _JAVA_VERSION.search((home / "release").read_text(errors="replace"))
    except OSError:
        # A version manager's shim, for example. Spark reports an old version itself.
        return home
    if match is not None and int(match[1]) < minimum:
        raise MesosPyError(f"Java {match[1]} in {home} is too old. {advice}")
    return home

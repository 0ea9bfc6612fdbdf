"""Build the archive: `python -m tools.archive`. Needs micromamba, binutils and a C compiler."""

from __future__ import annotations

import json
import os
import platform
import shutil
import subprocess
import tempfile
import tomllib
from pathlib import Path
from typing import Final

import click
import uv

from master.compiled import manifest
from mesos_py.base.image_tools import BUNDLED_SKOPEO
from mesos_py.cli.commands.setup.hosts import release, snapshot
from mesos_py.version import VERSION
from tools.archive import binaries

_ROOT: Final = Path(__file__).parents[2]
_FILES: Final = Path(__file__).with_name("files")
_PROJECT: Final = tomllib.loads((_ROOT / "pyproject.toml").read_text())["project"]
_PYTHON: Final = (_ROOT / ".python-version").read_text().strip()
_LIB: Final = f"lib/python{_PYTHON}"
# Recent builds are statically linked, so they add no libraries to the archive.
_SKOPEO: Final = "skopeo>=1.22"
_EXTRAS: Final = ("docker", "notify", "futures")
# Hosts have their own CA store and GCC runtime. The other packages are unused, or under the GPL.
_OMITTED_PACKAGES: Final = (
    *("ca-certificates", "libgcc", "libgomp", "_openmp_mutex", "libstdcxx"),
    *("ld_impl", "readline", "tk"),
    # skopeo must follow the host's settings in /etc/containers.
    "containers-common",
)
_OMITTED_FILES: Final = (
    *("conda-meta", "etc", "share/doc", "share/man", "share/python_compiler_compat", "lib/*.a"),
    *(f"{_LIB}/{name}" for name in ("idlelib", "tkinter", "turtledemo", "test")),
    *(f"{_LIB}/lib-dynload/{name}.*" for name in ("_tkinter", "readline")),
    f"{_LIB}/site-packages/conda-site.pth",
)


@click.command()
@click.argument("extras", nargs=-1, type=click.Choice(list(_PROJECT["optional-dependencies"])))
@click.option("--output", type=click.Path(file_okay=False, path_type=Path), default="dist")
def main(extras: tuple[str, ...], output: Path) -> None:
    """Build the archive, with additional extras. MESOS_PY_COMPILED=0 skips the compiled master."""
    for tool in ("micromamba", "readelf", "strip"):
        if shutil.which(tool) is None:
            raise click.ClickException(f"{tool} is not on PATH; install micromamba and binutils")
    output.mkdir(parents=True, exist_ok=True)
    archive = output / f"mesos-py-{VERSION}-linux-{platform.machine()}.tar.gz"
    with tempfile.TemporaryDirectory(dir=output.absolute()) as scratch:
        root = Path(scratch, f"mesos-py-{VERSION}")
        click.echo(f"dist: installing Python {_PYTHON} and skopeo from conda-forge")
        _install_python(root)
        click.echo("dist: building and installing mesos-py")
        _install_package(root / "python", Path(scratch, "source"), (*_EXTRAS, *extras))
        _make_relocatable(root)
        if problems := binaries.problems(root):
            advice = "the archive would not run on Rocky Linux 9; build it on Debian 12 or older"
            raise click.ClickException("\n".join([advice, *problems]))
        click.echo("dist: packing")
        snapshot.write_manifest(root)
        # Users cannot write bytecode into an installed release, so each start would compile it.
        options = ("-qq", "-j0", "-s", root, "-x", "/site-packages/(pip|pygments/lexers)/")
        _run(root / "python/bin/python3", "-IBm", "compileall", *options, root / "python" / _LIB)
        _run(root / "bin/mesos-py", "--version")
        release.pack(root, Path(scratch, archive.name), level=4).replace(archive)
    click.echo(f"dist: wrote {archive} ({archive.stat().st_size / 2**20:.0f} MB)")


def _install_python(root: Path) -> None:
    prefix = root / "python"
    # OpenSSL loads its configuration from the prefix that is written into the library, so that
    # prefix must be a path that only root can create.
    _run(
        *("micromamba", "create", "--quiet", "--yes", "--always-copy", "--no-pyc"),
        *("--prefix", prefix, "--relocate-prefix", f"{release.CURRENT}/python"),
        *("--override-channels", "--channel", "conda-forge", f"python={_PYTHON}", _SKOPEO),
    )
    (prefix / BUNDLED_SKOPEO).parent.mkdir(exist_ok=True)
    (prefix / "bin/skopeo").rename(prefix / BUNDLED_SKOPEO)
    (root / "licenses").mkdir()
    index = [
        f"Each Python package has its license in python/{_LIB}/site-packages/*.dist-info.",
        "mesos-py has changed ssl.py and certifi/core.py to use the host's CA store.",
        "These packages come from conda-forge:\n",
    ]
    for record in sorted(prefix.glob("conda-meta/*.json")):
        package = json.loads(record.read_text())
        if package["name"].startswith(_OMITTED_PACKAGES):
            _remove(*(prefix / name for name in package["files"]))
            continue
        index.append(f"{package['name']} {package['version']}: {package['license']}")
        if (texts := Path(package["link"]["source"], "info/licenses")).is_dir():
            shutil.copytree(texts, root / "licenses" / package["name"])
    (root / "licenses/README").write_text("\n".join(index) + "\n")
    shutil.copy(_ROOT / "LICENSE", root)
    _remove(*(path for pattern in _OMITTED_FILES for path in prefix.glob(pattern)))
    _run("strip", "--strip-debug", prefix / f"bin/python{_PYTHON}", *prefix.glob("lib/libpy*.so.*"))


def _install_package(prefix: Path, source: Path, extras: tuple[str, ...]) -> None:
    # Build from a copy, because setuptools would also pack stale files from the checkout's build/.
    ignored = shutil.ignore_patterns("__pycache__", "node_modules", "*.so")
    for name in ("mesos_py", "master", "agent", "frameworks"):
        shutil.copytree(_ROOT / name, source / name, ignore=ignored)
    for name in ("pyproject.toml", "setup.py", "README.md", "LICENSE"):
        shutil.copy(_ROOT / name, source)
    wheels = "{}-manylinux_{}_{}".format(platform.machine(), *release.MIN_GLIBC)
    _run(
        *(uv.find_uv_bin(), "pip", "install", "--quiet", "--no-cache", "--link-mode=copy"),
        *("--python", prefix / "bin/python3", "--python-platform", wheels),
        *("--constraint", "constraints.txt", f"{source}[{','.join(extras)}]"),
        **{manifest.VARIABLE: "0" if manifest.setting() is False else "1"},
    )
    _remove(*prefix.glob(f"{_LIB}/site-packages/mesos_py-*/direct_url.json"))


def _make_relocatable(root: Path) -> None:
    prefix = root / "python"
    packages = prefix / _LIB / "site-packages"
    snapshot.add_launchers(root, _PROJECT["scripts"])
    for name, path in {
        "ssl": prefix / _LIB / "ssl.py",
        "certifi": packages / "certifi/core.py",
    }.items():
        path.write_bytes(path.read_bytes() + (_FILES / f"{name}.append").read_bytes())
    shutil.copy(_FILES / "own-packages-first.pth", packages)
    _remove(*root.rglob("__pycache__"))
    _remove(*(path for path in root.rglob("*") if not path.exists()))


def _remove(*paths: Path) -> None:
    for path in paths:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)


def _run(*command: str | Path, **variables: str) -> None:
    if status := subprocess.call(command, cwd=_ROOT, env=os.environ | variables):
        raise click.ClickException(f"{command[0]} exited with status {status}")


if __name__ == "__main__":
    main()

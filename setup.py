"""Compile the master into wheels where that is possible. All metadata is in pyproject.toml."""

import shutil
import subprocess
import sys
from pathlib import Path

from setuptools import Distribution, setup
from setuptools.command.build_py import build_py

sys.path.insert(0, str(Path(__file__).parent))
from master.compiled import build, manifest

SETTING = manifest.setting()
COMPILES = not build.missing_tool() if SETTING is None else SETTING


class BuildAndCompile(build_py):
    """Copy the source, and then compile the copy. A failure leaves the pure package."""

    def run(self) -> None:
        super().run()
        if self.editable_mode:
            return
        command = [sys.executable, "-B", "-m", "master.compiled.build"]
        if not COMPILES:
            shutil.rmtree(Path(self.build_lib, "master/compiled/lib"), ignore_errors=True)
        elif subprocess.call(command, cwd=self.build_lib):
            if SETTING:
                sys.exit(f"{manifest.VARIABLE} is 1, but the master could not be compiled")
            self.warn("the master could not be compiled, and will run as pure Python")


class PlatformDistribution(Distribution):
    """A distribution whose wheel is tagged for this Python and platform if it is compiled."""

    def has_ext_modules(self) -> bool:
        return COMPILES


setup(
    cmdclass={"build_py": BuildAndCompile},
    distclass=PlatformDistribution,
    setup_requires=[manifest.COMPILER] if COMPILES else [],
)

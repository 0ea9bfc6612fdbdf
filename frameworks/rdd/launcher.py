"""The driver process: `python -P -m frameworks.rdd.launcher [SCRIPT ARGUMENT...]`.

Without a script it prepares the namespace of the interactive shell.
"""

from __future__ import annotations

import builtins
import importlib
import os
import sys
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import ModuleType, TracebackType
from typing import Final

from frameworks.rdd import properties, submission, usermodules
from frameworks.rdd.compat import importer
from mesos_py.errors import InvalidValue, MesosPyError

# Imported before the user's directory is on sys.path, where a file could shadow a dependency.
_PRELOAD: Final = (
    "encodings.idna",
    "frameworks.rdd.compat.session",
    "frameworks.rdd.backends.mesos",
    "frameworks.rdd.ui.progress",
    "fsspec.implementations.local",
)


def main() -> None:
    for name in _PRELOAD:
        importlib.import_module(name)
    importer.install()
    sys.argv = sys.argv[1:] or [""]
    py_files = properties.PY_FILES.of(submission.defaults(os.environ))
    entries = submission.import_path(py_files)
    # The program gets a namespace of its own, which outlives it for atexit handlers and threads.
    program = sys.modules["__main__"] = ModuleType("__main__")
    vars(program)["__builtins__"] = builtins
    if sys.argv[0]:
        usermodules.script = Path(sys.argv[0]).resolve()
        usermodules.prepend([str(usermodules.script.parent), *entries])
        _run(program, Path(sys.argv[0]).absolute())
    else:
        usermodules.prepend(["", *entries])
        _start_shell(program)


def _run(program: ModuleType, script: Path) -> None:
    sys.excepthook = _report
    program.__file__ = str(script)
    program.__loader__ = SourceFileLoader("__main__", str(script))
    if script.suffix in (".zip", ".pyz", ".pyc"):
        import runpy

        runpy.run_path(str(script), run_name="__main__")
    else:
        exec(compile(script.read_bytes(), script, "exec", dont_inherit=True), vars(program))


def _start_shell(program: ModuleType) -> None:
    try:
        exec("from frameworks.rdd.shell import *", vars(program))
    except MesosPyError as error:
        _report(type(error), error, None)
        # With -i, SystemExit would lead to a prompt without a context.
        os._exit(2 if isinstance(error, InvalidValue) else 1)


def _report(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
    """Print the engine's errors as a message and the program's own with their traceback."""
    ours = (str(Path(__file__).parent) + os.sep, "<frozen runpy>")
    while trace is not None and trace.tb_frame.f_code.co_filename.startswith(ours):
        trace = trace.tb_next
    if not isinstance(error, MesosPyError) or os.environ.get("MESOS_PY_DEBUG", "") not in ("", "0"):
        sys.__excepthook__(kind, error.with_traceback(trace), trace)
        return
    where = ""
    while trace is not None and not trace.tb_frame.f_code.co_filename.startswith(ours):
        where = f"{Path(trace.tb_frame.f_code.co_filename).name}:{trace.tb_lineno}: "
        trace = trace.tb_next
    sys.stderr.write(f"mesos-py: error: {where}{kind.__name__}: {error.message}\n")
    sys.stderr.flush()


if __name__ == "__main__":
    main()

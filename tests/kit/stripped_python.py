"""A stand-in for the `python` command that lacks what portable builds of CPython lack.

It understands the options that mesos-py passes, and makes child interpreters use it too.
"""

import os
import runpy
import signal
import sys

MISSING = {
    os: ("copy_file_range", "memfd_create", "MFD_CLOEXEC", "pidfd_open", "P_PIDFD"),
    signal: ("pidfd_send_signal",),
}


def main():
    for module, names in MISSING.items():
        for name in names:
            vars(module).pop(name, None)
    spawn = os.posix_spawn

    def posix_spawn(*args, **options):
        if options.get("setsid"):
            raise NotImplementedError("posix_spawn: setsid unavailable on this platform")
        return spawn(*args, **options)

    os.posix_spawn = posix_spawn
    sys.executable, *words = sys.argv
    while words[0] in ("-I", "-P", "-S", "-s", "-X", "utf8"):
        del words[0]
    if words[0] == "-m":
        sys.argv = words[1:]
        runpy.run_module(words[1], run_name="__main__", alter_sys=True)
    else:
        sys.argv = words
        runpy.run_path(words[0], run_name="__main__")


if __name__ == "__main__":
    main()

"""Give the shells in a job its variables, and keep the Slurm commands on their PATH.

A login shell reads /etc/profile, which replaces PATH on Debian and other systems.
"""

import os

from frameworks.slurm.core.environment import Variables

# The file beside the commands that Bash reads after its profile.
PATH_FILE = ".slurm-path.sh"
_PROFILE = "slurm_profile"
# The agent runs the commands of `mesos-py exec` and SSH through a task's entry script too.
ENTRY = [
    *("/bin/sh", "-c"),
    f'shift; [ ! -r "$MESOS_SANDBOX/{_PROFILE}" ] || . "$MESOS_SANDBOX/{_PROFILE}"; exec "$@"',
    *("mesos-py-enter", "."),
]


def quoted(text: str) -> str:
    """Quote a word for the shell. Importing `shlex` would delay the start of every job."""
    return "'" + text.replace("'", "'\\''") + "'"


def path_code(commands: str) -> str:
    """Return shell code that adds the directory `commands` to PATH if it is missing."""
    return f"case :$PATH: in *:{quoted(commands)}:*) ;; *) PATH={quoted(commands)}:$PATH;; esac"


def with_commands(
    variables: Variables, commands: str, *, is_interactive: bool = False
) -> Variables:
    """Return an environment in which programs and Bash login shells find the Slurm commands."""
    found = {"PATH": os.defpath} | variables
    if commands not in found["PATH"].split(":"):
        found["PATH"] = f"{commands}:{found['PATH']}"
    # Bash expands the value of BASH_ENV.
    escaped = "".join(f"\\{c}" if c in '$`"\\' else c for c in commands)
    found.setdefault("BASH_ENV", f"{escaped}/{PATH_FILE}")
    if is_interactive:
        found.setdefault("PROMPT_COMMAND", path_code(commands))
    return found


def for_script(interpreter: list[str], commands: str) -> list[str]:
    """Return the words that go before a script's path, given the words of its shebang line.

    BASH_ENV is not enough for `#!/bin/bash -l`, because module systems replace that variable.
    """
    flags = "".join(interpreter[1:])
    is_login = flags == "--login" or (flags[:1] == "-" and flags[1:].isalpha() and "l" in flags)
    if is_login and os.path.basename(interpreter[0]) in ("sh", "bash", "dash", "ksh", "zsh"):
        return [*interpreter, "-c", f'{path_code(commands)}; . "$0"']
    return interpreter


def save_profile(sandbox: str, variables: Variables, directory: str) -> None:
    """Write the file that ENTRY reads. A variable that the command already has is kept."""
    lines = [f'[ "${{{name}+set}}" ] || export {name}={quoted(v)}' for name, v in variables.items()]
    lines += [f"PATH={quoted(variables['PATH'])}", f"cd {quoted(directory)} 2>/dev/null"]
    with open(draft := f"{sandbox}/{_PROFILE}.new", "wb") as file:
        file.write(os.fsencode("\n".join(lines)))
    os.replace(draft, f"{sandbox}/{_PROFILE}")

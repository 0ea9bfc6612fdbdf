"""The options of sbatch, from its command line, its environment and the `#SBATCH` lines."""

from __future__ import annotations

import re
from collections.abc import Iterator

from frameworks.slurm.core import defaults
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.job_options import MEMORY, SBATCH
from frameworks.slurm.core.options import Options, refuse_operands

# The limit for a job's script, arguments and compressed environment together. In base64 they take
# a third more, and the master stores 256 KB for a submission.
MAX_BYTES = 190 * 1024
_HERE_DOCUMENT = re.compile(r"""<<-? *['"\\]?(\w+)""")


def check(script: bytes) -> None:
    """Raise SlurmError for a script that is too large, or that Linux or a shell would misread."""
    if len(script) > MAX_BYTES:
        raise SlurmError(f"Batch script is larger than {MAX_BYTES // 1024} KB; keep data in files")
    if not script.strip():
        raise SlurmError("Batch script is empty!")
    if script.startswith((b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff")):
        raise SlurmError("Batch script starts with a byte order mark; save it as plain UTF-8")
    if not script.startswith(b"#!") or not script[2:].partition(b"\n")[0].strip():
        raise SlurmError(
            "This does not look like a batch script. The first line must start with #! "
            "followed by the path to an interpreter, such as #!/bin/sh"
        )
    if b"\0" in script:
        raise SlurmError("Batch script contains a NUL character")
    if b"\r\n" in script or b"\r" in script.partition(b"\n")[0]:
        raise SlurmError(r"Batch script contains DOS line breaks (\r\n) instead of UNIX ones (\n)")


def check_total(sizes: dict[str, int]) -> None:
    """Raise SlurmError if the named parts of a job, such as its script, exceed `MAX_BYTES`."""
    if sum(sizes.values()) > MAX_BYTES:
        parts = ", ".join(f"{name}: {size / 1024:.1f} KB" for name, size in sizes.items())
        raise SlurmError(f"The job is larger than {MAX_BYTES // 1024} KB ({parts})")


def without_here_documents(script: str) -> str:
    """Blank the lines of here-documents, which may be mere text or the script of another job."""
    lines, end_word = script.split("\n"), ""
    last_seen = {line.lstrip("\t"): at for at, line in enumerate(lines)}
    for at, line in enumerate(lines):
        if end_word:
            lines[at] = ""
            end_word = "" if line.lstrip("\t") == end_word else end_word
        else:
            # Without a line that ends it, `<<` is something else, such as a shift.
            words = _HERE_DOCUMENT.findall(line)
            end_word = next((word for word in words if last_seen.get(word, -1) > at), "")
            if end_word:
                lines[at] = line.partition("<<")[0]
    return "\n".join(lines)


def _words(line: str) -> list[str]:
    """Split an `#SBATCH` line into words, respecting quotes and stopping at a comment."""
    words: list[str] = []
    quote, in_word, chars = "", False, iter(line)
    for char in chars:
        if not quote and char == "#":
            break
        if not quote and char.isspace():
            in_word = False
            continue
        if not in_word:
            words.append("")
            in_word = True
        if char == quote or (not quote and char in "'\""):
            quote = "" if quote else char
        else:
            words[-1] += next(chars, "") if char == "\\" else char
    if quote:
        raise SlurmError(f"unmatched {quote}")
    return words


def directives(script: bytes) -> Options:
    """Return the options in the `#SBATCH` lines before the first command."""
    options: Options = {}
    for number, line in enumerate(script.decode(errors="surrogateescape").split("\n"), 1):
        if line.startswith("#SBATCH"):
            try:
                found, operands = SBATCH.parse(_words(line.removeprefix("#SBATCH")))
                refuse_operands(operands + [f"--{n}" for n in ("wrap", "help") if n in found])
            except SlurmError as error:
                raise SlurmError(f"line {number} of the script: {error}") from None
            if "mail-type" in found and "mail-type" in options:
                found["mail-type"] = f"{options['mail-type']},{found['mail-type']}"
            options = {k: v for k, v in options.items() if k not in found} | found
        elif line.strip() and not line.lstrip().startswith("#"):
            break
    return options


def ignored_directives(script: bytes) -> Iterator[str]:
    """Yield a warning for each kind of `#SBATCH` line that has no effect, as in Slurm."""
    lines = without_here_documents(script.decode(errors="replace")).split("\n")
    first_command = 0
    ignored: dict[str, list[int]] = {}
    for number, line in enumerate(lines, 1):
        if not line.lstrip().upper().startswith("#SBATCH"):
            if not first_command and line.strip() and not line.lstrip().startswith("#"):
                first_command = number
        elif first_command:
            remedy = f"move it above the first command, which is on line {first_command}"
            ignored.setdefault(remedy, []).append(number)
        elif not line.startswith("#SBATCH"):
            ignored.setdefault("start the line with #SBATCH in capitals", []).append(number)
    for remedy, (number, *others) in ignored.items():
        more = f" and {len(others)} more" if others else ""
        yield f"#SBATCH on line {number}{more} is ignored; {remedy}"


def combine(script: bytes, variables: dict[str, str], given: Options) -> Options:
    """Return a job's options. The command line overrides variables, which override the script."""
    options = directives(script)
    for layer in (defaults.read("SBATCH", variables), given):
        replaced = {*layer, *(MEMORY if layer.keys() & MEMORY else ())}
        options = {k: v for k, v in options.items() if k not in replaced} | layer
    return options

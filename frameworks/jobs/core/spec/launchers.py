"""Refuse a command with which each member of a PyTorch gang would train a model of its own.

A gang's variables are only defaults. The launchers here ignore or overwrite them, and some then
exit with 0.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Final

from frameworks.jobs.core.spec.job import JobSpec
from mesos_py.errors import InvalidValue
from mesos_py.model.task_devices import has_devices

_LAUNCHERS: Final = {
    ("torchrun",): "torchrun",
    ("torch.distributed.run",): "torchrun",
    ("torch.distributed.launch",): "torchrun",
    ("accelerate", "launch"): "accelerate launch",
    ("accelerate-launch",): "accelerate launch",
    ("accelerate.commands.launch",): "accelerate launch",
    ("fabric", "run"): "fabric run",
    ("deepspeed",): "deepspeed",
}
_COMMAND_END: Final = re.compile(r"[;&|\n]")
_WORD: Final = re.compile(r"""[^\s"'=()]+""")


def check(spec: JobSpec) -> None:
    """Raise InvalidValue if a launcher in the job's command would not form one world."""
    task = spec.task
    if task.gang is None or not task.gang.torch or spec.instances < 2 or task.command is None:
        return
    text = task.command if isinstance(task.command, str) else " ".join(task.command)
    for launcher, options in _launches(text):
        if advice := _advice(launcher, options, spec):
            reason = f"would not train one model on the gang's {spec.instances} members; {advice}"
            raise InvalidValue("command", launcher, reason)


def _launches(text: str) -> Iterator[tuple[str, list[str]]]:
    """Yield each launcher in a command line, with the words between it and its script."""
    for command in _COMMAND_END.split(text.replace("\\\n", " ")):
        words = _WORD.findall(command)
        names = [word.rpartition("/")[2] for word in words]
        for start in range(len(words)):
            for key, launcher in _LAUNCHERS.items():
                if tuple(names[start : start + len(key)]) == key:
                    options = _options(words, start + len(key))
                    # Elsewhere, "deepspeed" can be a package, a strategy or a folder.
                    if launcher != "deepspeed" or _is_program(words, start):
                        yield launcher, options


def _is_program(words: Sequence[str], position: int) -> bool:
    return position == 0 or words[position - 1] in ("exec", "run", "-c")


def _options(words: Sequence[str], start: int) -> list[str]:
    # No launcher takes that many words, and the limit keeps a huge command cheap to check.
    own = takewhile(lambda word: not word.endswith(".py"), words[start : start + 200])
    return [word.replace("_", "-") for word in own]


def _advice(launcher: str, options: list[str], spec: JobSpec) -> str:
    """Return how to correct a launcher's options, or "" if they suit the gang."""
    if launcher == "torchrun":
        nodes = _value(options, "--nnodes")
        if "--standalone" in options or (nodes.isdecimal() and nodes != str(spec.instances)):
            return "remove --standalone and --nnodes, because the gang tells torchrun its nodes"
    elif launcher == "deepspeed":
        if "--no-ssh" not in options:
            return "start the program with torchrun, which DeepSpeed supports"
    elif launcher == "fabric run":
        if "--num-nodes" not in options or "--node-rank" not in options:
            return (
                "use the shell command 'fabric run --num-nodes $WORLD_SIZE --node-rank $RANK ...'"
            )
    elif not has_devices(spec.task.size) and {"--cpu", "--config-file"}.isdisjoint(options):
        return "request GPUs, or use `accelerate launch --cpu`"
    return ""


def _value(options: list[str], name: str) -> str:
    return next(iter(options[options.index(name) + 1 :]), "") if name in options else ""

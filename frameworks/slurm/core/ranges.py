"""Lists of array task IDs, such as `1-9:2,20`, and of hosts, such as `node[01-04]`."""

from frameworks.slurm.core.errors import SlurmError, invalid

MAX_ARRAY_SIZE = 100_000
_MAX_HOSTS = 100_000


def _span(text: str) -> range:
    """Return the numbers in `LOW[-HIGH[:STEP]]`, or an empty range if the text is malformed."""
    span, has_step, step = text.strip().partition(":")
    low, has_high, high = span.partition("-")
    words = (low, high if has_high or has_step else low, step if has_step else "1")
    if not all(w.isascii() and w.isdigit() and len(w) < 16 for w in words) or not int(words[2]):
        return range(0)
    return range(int(low), int(words[1]) + 1, int(words[2]))


def parse_ids(text: str) -> range | list[int]:
    """Return array task IDs in ascending order, without duplicates."""
    spans = [_span(part) for part in text.removeprefix("[").removesuffix("]").split(",")]
    if not all(spans):
        raise invalid("array", text, "must be numbers and ascending ranges, as in 1,5,10-20:2")
    if any(span[-1] >= MAX_ARRAY_SIZE for span in spans):
        raise invalid("array", text, f"task IDs must be below MaxArraySize ({MAX_ARRAY_SIZE})")
    if len(spans) == 1:
        return spans[0]
    # Mark whole slices, which stays fast for thousands of overlapping ranges.
    is_listed = bytearray(max(span[-1] for span in spans) + 1)
    for span in spans:
        is_listed[span.start : span.stop : span.step] = b"\1" * len(span)
    return [each for each, mark in enumerate(is_listed) if mark]


def ids_text(ids: range | list[int]) -> str:
    """Format ascending IDs as ranges, without the `:STEP` syntax, which submitit cannot parse."""
    runs: list[list[int]] = []
    for each in ids:
        if runs and runs[-1][1] == each - 1:
            runs[-1][1] = each
        else:
            runs.append([each, each])
    return ",".join(str(low) if low == high else f"{low}-{high}" for low, high in runs)


def parse_hosts(text: str) -> list[str]:
    """Expand a host list, and keep its order."""
    hosts: list[str] = []
    names, at = [""], 0
    while at < len(text):
        if text[at] in ", \n":
            hosts += names
            names = [""]
        elif text[at] in "[]":
            end = text.find("]", at)
            parts = text[at + 1 : max(end, 0)].split(",")
            sizes = [len(_span(part)) for part in parts]
            if not all(sizes) or len(hosts) + len(names) * sum(sizes) > _MAX_HOSTS:
                raise SlurmError(f"Invalid hostlist {text!r}: write it as in a,node[01-04,07]")
            ends = [str(n).zfill(len(p.partition("-")[0])) for p in parts for n in _span(p)]
            names, at = [name + each for name in names for each in ends], end
        else:
            names = [name + text[at] for name in names]
        at += 1
    return [host for host in hosts + names if host]


def counts_text(counts: list[int]) -> str:
    """Format per-node counts in Slurm's compressed form, such as `2(x3),1` for [2, 2, 2, 1]."""
    runs: list[list[int]] = []
    for each in counts:
        if runs and runs[-1][0] == each:
            runs[-1][1] += 1
        else:
            runs.append([each, 1])
    return ",".join(f"{value}(x{times})" if times > 1 else str(value) for value, times in runs)

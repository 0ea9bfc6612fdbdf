"""Copy resource limits (`ulimit`) from a caller to its job or step."""

import resource


def own(names: list[str]) -> str:
    """Encode this process's soft limits."""
    return " ".join(f"{n}={resource.getrlimit(getattr(resource, f'RLIMIT_{n}'))[0]}" for n in names)


def _size(limit: int) -> float:
    return float("inf") if limit == resource.RLIM_INFINITY else limit


def apply(text: str) -> None:
    """Set the soft limits from `own`, as far as the hard limits allow."""
    for name, _, value in (each.partition("=") for each in text.split()):
        soft, hard = resource.getrlimit(kind := getattr(resource, f"RLIMIT_{name}"))
        # A login shell may lock little memory, but RDMA needs all that the agent allows.
        wanted = max(int(value), soft, key=_size) if name == "MEMLOCK" else int(value)
        resource.setrlimit(kind, (min(wanted, hard, key=_size), hard))

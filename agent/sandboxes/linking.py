"""Give an attempt the outputs of the one before it on the same agent, without copying them.

Hard links take no time and no space, so a checkpoint that fills half the disk can still resume. The
earlier sandbox keeps its names for the files only until the new attempt runs, in case that attempt
fails to start. After that, a write to a shared file would leave a mixed checkpoint there.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterable

from agent.os_level import sandbox
from agent.sandboxes.result_trees import Entry, Tree


def link_outputs(tree: Tree, entries: Iterable[Entry], destination: int) -> None:
    """Recreate the selected entries of `tree` in an open sandbox. Blocks; raises OSError."""
    folders = []
    for entry in entries:
        *above, name = entry.parts
        with sandbox.closing(sandbox.open_directory(destination, above)) as parent:
            if entry.is_entered:
                with contextlib.suppress(FileExistsError):
                    os.mkdir(name, 0o700, dir_fd=parent)
                folders.append(entry)
                continue
            is_file = stat.S_ISREG(entry.found.st_mode)
            # A link that leads out of the sandbox could redirect the mounts of a container.
            if is_file or (target := tree.relative_target(entry)):
                with contextlib.suppress(FileNotFoundError):
                    os.unlink(name, dir_fd=parent)
                if is_file:
                    source = entry.parent
                    os.link(name, name, src_dir_fd=source, dst_dir_fd=parent, follow_symlinks=False)
                else:
                    os.symlink(target, name, dir_fd=parent)
            elif stat.S_ISDIR(entry.found.st_mode):
                raise PermissionError(f"cannot read the folder {name!r}")
    # Adding an entry changes a folder's time, so finish the folders last.
    for entry in reversed(folders):
        with sandbox.closing(sandbox.open_directory(destination, entry.parts)) as fd:
            found = entry.found
            os.fchown(fd, found.st_uid, found.st_gid)
            os.fchmod(fd, found.st_mode & 0o777 | stat.S_IRWXU)
            os.utime(fd, ns=(found.st_mtime_ns, found.st_mtime_ns))

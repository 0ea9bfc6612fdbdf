"""A script that prints the standard library names that the sources use and this Python lacks."""

import ast
import importlib
import sys
from pathlib import Path

# These modules depend on the C library and headers of the machine that built Python.
MODULES = "ctypes errno fcntl mmap os resource select signal socket sqlite3 ssl termios time"


def used_names(source):
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            yield node.value.id, node.attr
        elif isinstance(node, ast.ImportFrom):
            yield from ((node.module, each.name) for each in node.names)


def main():
    modules = {name: importlib.import_module(name) for name in MODULES.split()}
    for path in (path for top in sys.argv[1:] for path in Path(top).rglob("*.py")):
        source = path.read_text()
        imported = {e for e in modules if f"\nimport {e}\n" in source or f"\nfrom {e} " in source}
        # Parsing is slow, and most files import none of the modules.
        for module, name in used_names(source) if imported else ():
            if module in imported and not hasattr(modules[module], name):
                sys.stdout.write(f"{path}:{module}.{name}\n")


if __name__ == "__main__":
    main()

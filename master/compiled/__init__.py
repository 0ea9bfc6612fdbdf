"""Native builds, made with mypyc, of the master's modules on the per-task hot path.

The Python source is always installed, and is what every other program imports. Only the master's
processes ask `loader` to substitute the native modules.
"""

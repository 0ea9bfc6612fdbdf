"""Native builds of the modules that handle each task, made with mypyc.

The Python source is always installed, and is what every other program imports. Only the master's
processes ask `loader` to substitute the native modules.
"""

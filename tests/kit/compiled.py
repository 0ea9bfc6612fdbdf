"""Importing this module first makes a test process use the compiled master, if one is built."""

from master.compiled import loader

loader.activate()
loader.check()

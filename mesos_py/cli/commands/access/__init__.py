"""The commands that reach into running work: `shell`, `ssh`, `forward` and `console`."""

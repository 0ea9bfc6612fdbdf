"""Compatibility with Marathon, Chronos and Metronome."""

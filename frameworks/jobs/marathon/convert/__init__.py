"""Convert Marathon, Chronos and Metronome definitions to jobs, without I/O."""

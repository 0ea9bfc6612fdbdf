"""Join the tasks of a step into one MPI world."""

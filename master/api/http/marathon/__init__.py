"""The transport of the Marathon API, whose adapter runs in the job scheduler."""

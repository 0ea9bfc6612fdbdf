"""The job scheduler without I/O. `scheduler.JobScheduler` and `api.handle` are its entry points."""

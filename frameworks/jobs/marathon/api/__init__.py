"""Marathon's /v2 API as a view of the job scheduler's services. No I/O."""

"""The HTTP side of the Marathon API. The job scheduler translates the requests into jobs."""

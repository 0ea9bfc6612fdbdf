"""Job definitions and their validation. docs/reference/job-file.md describes the fields."""

from frameworks.jobs.core.spec.job import JobSpec, parse_job

__all__ = ["JobSpec", "parse_job"]

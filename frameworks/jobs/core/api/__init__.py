"""The routes under /jobs/v1, which docs/reference/jobs-api.md describes."""

from frameworks.jobs.core.api.routes import handle

__all__ = ["handle"]

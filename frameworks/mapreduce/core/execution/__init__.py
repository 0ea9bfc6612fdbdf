"""Handling of running attempts: results, shuffles, lost workers and job completion."""

"""Ordinary mrjob programs, which run as scripts."""

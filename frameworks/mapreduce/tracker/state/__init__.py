"""Persistent tracker state: the journal, job files and history."""

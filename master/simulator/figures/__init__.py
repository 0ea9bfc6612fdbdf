"""Reproduce the published figures of the Mesos and Omega studies."""

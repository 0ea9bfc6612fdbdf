"""`make release-check`, which runs every check that CI omits. See tests/README.md."""

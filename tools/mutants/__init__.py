"""Mutation tests of the authorization checks. See docs/internals/mutation-tests.md."""

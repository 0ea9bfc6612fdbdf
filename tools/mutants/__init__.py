"""Mutation tests of the authorization checks. See docs/internals/testing.md#specialized-suites."""

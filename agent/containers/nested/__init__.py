"""Nested containers and their interactive sessions."""

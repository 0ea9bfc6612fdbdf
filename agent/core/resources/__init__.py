"""Reservations, persistent volumes and sandbox volumes."""

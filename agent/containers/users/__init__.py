"""Accounts and file ownership for the non-root user of an image, on runc and on Docker."""

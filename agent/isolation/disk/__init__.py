"""Measurement of sandbox disk usage and enforcement of disk quotas."""

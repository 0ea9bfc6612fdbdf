"""Commands that inspect the cluster and manage frameworks."""

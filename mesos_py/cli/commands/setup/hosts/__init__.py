"""`setup hosts`, which installs and upgrades a cluster over SSH."""

"""Creation, commit and abort of job output directories."""

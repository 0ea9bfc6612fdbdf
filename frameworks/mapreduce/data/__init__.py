"""The data path: input splits, record formats, partitioning, sorting, shuffle and output."""

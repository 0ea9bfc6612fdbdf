"""Downloads of single files and of the results of whole runs."""

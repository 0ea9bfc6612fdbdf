"""The stored records of jobs, and the connections of their frameworks."""

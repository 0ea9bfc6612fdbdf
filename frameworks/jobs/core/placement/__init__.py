"""Find agents for waiting instances, claim them, and declare the remaining demand."""

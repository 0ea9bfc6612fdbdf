"""Role policies, quota, and frameworks' needs and guarantees."""

"""Mappers, reducers and comparison programs for the MapReduce benchmark."""

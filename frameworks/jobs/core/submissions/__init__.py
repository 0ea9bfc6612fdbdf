"""The features that submissions add to batch jobs: queueing, dependencies, requeues and history."""

"""Files and variables that the agent renders for its tasks, at launch and when endpoints change."""

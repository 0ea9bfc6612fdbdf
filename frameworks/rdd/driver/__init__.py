"""The driver's runtime: engine thread, executor links and closure serialization."""

"""The changes that dialogs make. Each one also answers a dry run, which its dialog shows first."""

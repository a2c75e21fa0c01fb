"""The scenarios. The first line of each one's description is shown by --help."""

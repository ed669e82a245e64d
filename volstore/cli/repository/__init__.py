"""The registry as a folder of files: `volstore export`, `volstore apply`, and both for volumes alone."""

"""Starts, finds, freezes and stops processes, and finds the files that they use."""

"""The faults that a drill injects."""

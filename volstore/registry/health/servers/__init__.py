"""The problems of the servers themselves, which follow from each server's status and not from the state."""

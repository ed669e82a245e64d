"""What each kind of operation does: create, expand, delete, take a snapshot, or clean up after a failed call."""

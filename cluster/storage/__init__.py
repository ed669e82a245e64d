"""A member's disk: journal, snapshots, identity, and the files underneath."""

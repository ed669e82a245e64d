"""What all tables are made of: frozen rows, digests, snapshots, log time, outcomes and feature levels."""

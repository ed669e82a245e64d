"""What all tables are made of: frozen rows, digests, snapshots, log time and feature levels."""

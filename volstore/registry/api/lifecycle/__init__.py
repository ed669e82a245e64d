"""The endpoints that create, expand, snapshot and delete volumes through their plugin, and those that show
operations."""

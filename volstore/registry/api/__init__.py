"""The HTTP API, one place for each resource: its endpoints, the bodies that they take and the views that they
answer."""

"""The API of the cluster itself: members, health, metrics and logs."""

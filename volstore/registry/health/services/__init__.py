"""The problems of services and of their failover."""

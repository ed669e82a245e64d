"""Namespaces, which keep tenants' volumes and allocations apart."""

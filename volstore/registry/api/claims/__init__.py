"""The API of allocations and their claims."""

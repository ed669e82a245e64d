"""The API of volumes on nodes: the node agent's work and reports, fences and operations."""

"""The API of nodes, node pools and plugins."""

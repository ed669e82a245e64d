"""The problems of nodes, and of the plugins and mounts on them."""

"""What the nodes have measured of storages and volumes, and the problems that follow from those figures."""

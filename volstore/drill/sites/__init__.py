"""The drills of a cluster with two sites: the loss of a site, and a switch there and back."""

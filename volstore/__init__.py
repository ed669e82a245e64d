"""volstore: disks that follow their containers and services from host to host."""

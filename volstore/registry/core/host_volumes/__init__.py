"""Dynamic host volumes: directories or disks of one node, made and removed by its agent, and task groups' claims on
them."""

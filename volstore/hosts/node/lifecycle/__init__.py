"""What a node agent does for volumes besides mounting them: it calls controllers to create, copy and delete disks,
grows file systems, and measures how full they are."""

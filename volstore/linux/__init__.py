"""What the node agent needs of the kernel: mounts, namespaces, processes and system calls."""

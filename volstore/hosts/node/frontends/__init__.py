"""The front ends take the requests of people and programs on this host: commands, fstab and container engines."""

"""What is known about each disk at its driver: its name, its size, whose disk it is, and who may copy it."""

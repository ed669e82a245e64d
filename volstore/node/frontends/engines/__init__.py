"""The volume plugin for container engines: Docker and podman.

Its answers are shaped by what the engines do with them:

- Docker takes any error from Get for "no such volume", and then runs the container on an empty local volume of that
  name. So Get answers from a copy on disk (names.py), and where it can't know, it closes the connection.
- Docker repeats a request whose connection broke, but without its body.
- podman ignores an error with status 200, and runs the container on a directory of its own. So each has status 500.
- After an Unmount that failed or was late, podman doesn't call Mount again. So Unmount succeeds at once.
- One Get that fails breaks all of `podman volume ls`. So podman's volumes exist until podman removes them.
- `podman volume prune` calls Remove for every volume that no container on this host has.
"""

"""The volume plugin for the container engines Docker and podman.

Its answers are shaped by what the engines do with them:

- Docker takes any error from Get for "no such volume", and then runs the container on an empty local volume of that
  name. So Get answers from a copy of the names on disk (known_names.py). When it can't know, it closes the connection.
- Docker repeats a request whose connection broke, but sends it without its body.
- podman ignores an error that has status 200, and runs the container on a directory of its own. So every error has
  status 500.
- After an Unmount that failed or was late, podman doesn't send Mount again. So Unmount always succeeds at once.
- A single failed Get breaks all of `podman volume ls`. So a volume that podman knows exists until podman removes it.
- `podman volume prune` sends Remove for every volume that no container on this host uses. So Remove deletes a disk only
  if the volume's class allows that.
"""

"""The hosts' side: the programs that create, mount and use volumes where the registry allows it.

`node` is the node agent, which calls the storage's plugins through `csi`. `run` is `volstore run`, which runs a service
while its host holds the volume, and `layout` checks that the service's data lies on that volume. This side reaches the
servers only through `volstore.client`. volstore's own plugins are separate programs, in `plugins`.
"""

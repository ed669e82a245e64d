"""Standbys: the nodes that want to run a service on a volume wait in a queue, with one row for each `volstore run`.

Without the queue, all hosts would race for a volume that becomes free, and the servers wouldn't know whether anybody
waits for the volume of a dead host. A standby is `waiting`, `called` when it may claim the volume, or `holding`.

    from      to        when
    (none)    waiting   its node agent joins the queue, at the end
    waiting   called    it is the first standby that could mount the volume, and no other node still has the volume
    called    holding   its node has got a claim to write
    called    waiting   its node can't take the volume after all, as when it is down; it keeps its place
    called    waiting   it gives up its turn because its mount fails; it goes to the end
    holding   waiting   its claim is released, by a move, a stop, a drain or a fence; it goes to the end
    any       (none)    its process has ended, its node has rebooted, or its node or volume is removed

A service with several volumes has one queue, that of its first volume. queue.py makes these transitions. services.py
takes the hosts' reports about the service, and standing.py their reports about themselves. sickness.py decides when a
sick holder must be switched off, and health/services/problems.py tells the operator. owner.py sets a service's state,
and states.py says what that state rules out. inventories.py compares the standbys with the holder, and images.py
follows updates. mounts.py finds a standby whose containers would miss the data. leftovers.py remembers what stays on a
host after its turn, and what the owner has accepted.

The queue only decides the order of claims. The rules of claims and attachments decide whether a node may write.
"""

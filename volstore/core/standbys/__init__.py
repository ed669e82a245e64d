"""Standbys: the nodes that want to run a service on a volume, in a queue. One row for each `volstore run`.

    from      to        when
    (none)    waiting   its node agent joins the queue, at the end
    waiting   called    it is the first that could mount the volume, and no other node is in the way
    called    holding   its node has a claim to write
    called    waiting   it can't mount the volume after all; it keeps its place
    holding   waiting   that claim is released, by a move, a drain or a fence; it goes to the end
    called    waiting   it gives up its turn, as its mount fails; it goes to the end
    any       (none)    its process has ended, its node has rebooted, or its node or volume is removed

A service with several volumes has one queue, that of its first volume. services.py takes the hosts' reports about the
service, sickness.py decides when a sick holder must be switched off, and problems.py tells the operator.

The queue only orders claims. Whether a node may write is decided by the rules of claims and attachments alone.
"""

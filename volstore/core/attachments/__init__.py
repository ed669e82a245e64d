"""Volumes on nodes that have a node agent: attachments, the controllers' operations, and fences.

An attachment (rows.py) is one disk on one node. It exists from the first claim there until the storage has certainly
detached the disk, and all that time it keeps conflicting claims of other nodes out (claiming.py, sharing.py).

    attaching   a controller attaches the disk
    attached    the node agent may stage and publish it
    leaving     no claim needs it, and the node agent unmounts it
    detaching   nothing of it is left on the node, or the node is fenced; a controller detaches it

    from                 to          when                                                   where
    (none)               attaching   the first claim, if the plugin attaches volumes        claiming.take
    (none)               attached    the first claim, if it doesn't                         claiming.take
    attaching            attached    the attach succeeds                                    operations.take_outcome
    attached             attaching   the node has rebooted, and a claim still needs it      reports.take_report
    attaching, attached  leaving     the last claim is released                             claiming.release
    leaving              attached    a claim comes; to attaching if the attach is pending   claiming.take
    leaving              detaching   the node reports that it has no target and no staging  reports.take_report
    any                  detaching   the node is fenced                                     fences.fence
    (none)               detaching   a fenced node has a disk that the registry lacks       backups/unlisted.py
    detaching            attaching   a claim comes while only unanswered calls are awaited  claiming.take
    detaching            (none)      the detach succeeds or is cancelled, or needless       operations.py

Most of these only change the row's claims or flags. `operations.settle` then derives the state, and queues or drops the
controller's operation. An operation is queued, then assigned to a node, and queued again until it succeeds. If a driver
may still execute an earlier call, a second detach must confirm the first (unanswered_attach.py).

No time-out frees a disk: only its node's report or a fence does (failover/). After a restore, work also waits until the
nodes have reported (backups/restored.py). The commands are in commands.py, and problems.py tells users what waits.
"""

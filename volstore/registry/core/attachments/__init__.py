"""Volumes on nodes that have a node agent: attachments, the controllers' operations, and fences by hand.

A claim only says who may use a volume. After its release, the disk may still be mounted on the node or attached to it,
and a second host that wrote then would corrupt it. So an *attachment* (rows.py) stands for one disk on one node. It
exists from the first claim there until the storage has certainly detached the disk, and all that time it keeps
conflicting claims of other nodes out (claiming.py, sharing.py). It has these states:

    attaching   A plugin's controller is attaching the disk.
    attached    The node agent may mount the disk: in CSI's words, stage and publish it.
    leaving     No claim needs the disk, and the node agent is unmounting it.
    detaching   The node has unmounted the disk or is fenced, and a controller is detaching the disk.

    from                 to          when                                                   where
    (none)               attaching   the first claim comes, and the plugin attaches disks   claiming.take
    (none)               attached    the first claim comes, and the plugin doesn't          claiming.take
    attaching            attached    the attach succeeds                                    operations.take_outcome
    attached             attaching   the node has rebooted, and a claim needs the disk      reports.take_report
    attaching, attached  leaving     the last claim is released                             claiming.release
    leaving              attached    a claim comes                                          claiming.take
    leaving              attaching   a claim comes, and the attach hasn't succeeded yet     claiming.take
    leaving              detaching   the node reports that it has no mount of the disk      reports.take_report
    any                  detaching   the node is fenced                                     fences.fence
    (none)               detaching   a fenced node has a disk that the registry lacks       restores/unlisted.py
    detaching            attaching   a claim comes while the detach awaits confirmation     claiming.take
    detaching            (none)      the detach succeeds, is cancelled, or isn't needed     operations.py

Most of these functions only change the row's claims or flags. `operations.settle` then derives the state, and queues or
drops the *operation*: the attach or detach call that a controller must make. An operation is queued, assigned to a
node, and queued again until it succeeds. If a driver may still execute an earlier call, a second detach must confirm
the first (unanswered_attach.py).

No time-out frees a disk. Only its node's report or a fence does (fences.py, failover/). After a restore, work also
waits until the nodes have reported (health/restores/waits.py). The commands are in commands.py, and
health/nodes/problems.py tells users what is stuck.
"""

"""The lock that a host needs in order to change an LVM volume group that several hosts see.

LVM keeps a group's metadata on the group's disks, and silently loses a change if two hosts write at once. So a host
draws a *ticket* before each change, and the servers grant one ticket of a group at a time, in the order of arrival. The
host whose ticket is granted holds the *group's lock*. Messages, routes and the manual call this lock "the turn to
change a volume group". In the code, a turn is only a standby's.

    from      to        when
    (none)    waiting   its node agent asks for the lock
    waiting   granted   no other ticket of the group is granted
    waiting   (none)    its node agent returns it, or its node is down or is being fenced
    granted   (none)    its node agent returns it, or its node is fenced

No time-out ends a granted ticket, because a paused host may finish its LVM command at any later moment. A node agent
returns a ticket only when no process on its host can use it any more, as after a reboot
(volstore/hosts/node/group_locks.py).
"""

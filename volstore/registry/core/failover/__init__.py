"""Automatic failover: a host that has failed is switched off, and only the proof of that frees its volumes.

A silent host may be dead, or it may only be cut off from the servers and still write to its disks. If another host got
those disks after a mere time-out, both could write. So the node agent of another host, the *executor*, runs the failed
host's *fence device*: a program that cuts the power and then reports the power's status.

A *fence* (rows.py) begins when a host is down and something waits for one of its automatic volumes. It also begins
when a host that still sends heartbeats can't give up a volume (demand.py), or when an operator asks for it. The host
gets no new work until its fence has ended. A fence has these states:

    running     An executor is making an attempt to switch the host off (node/power.py).
    waiting     The last attempt brought no proof that the host is off.
    off         The host is proven to be off, and its volumes are freed (attachments/fences.py).
    lifted      The host was off, and may have volumes again.
    cancelled   The fence ended without a proof, and freed nothing.

    from             to         when                                                            command
    (none), waiting  running    the fence is due, and no brake holds                            BeginFence
    running          off        the result is "off", and the host was silent all the time       ReportFence
    running          waiting    the result is anything else                                     ReportFence
    running          waiting    the executor's lease ends without a result                      ReviewFence
    waiting          cancelled  the host is back or fenced by hand, and no program still runs   ReviewFence
    off              lifted     it has booted with nothing mounted, or an operator lifts it     ReviewFence

An attempt that began while the host's heartbeats still arrived never gives the proof. It only cuts the power, and the
next attempt confirms that once the host is down. So a device that switches the wrong machine off frees nothing.

Only the leader knows which hosts are silent, so it proposes BeginFence and ReviewFence (server/leader/fencing.py).
Their appliers check again whatever the state can tell. devices.py says which devices may be used.
health/services/brakes.py has the *brakes*: the rules by which the leader holds back a fence which is due, because it
might do more harm than good.
"""

"""Automatic failover: a silent host is powered off, and only the proof of that frees its volumes.

A fence (rows.py) begins when a host is down and something waits for its automatic volume, or when a host that is still
heard is sick (demand.py) or an operator asks for it. Another host's agent runs the host's fence devices. Until the
fence has ended, the host gets no work.

    running     an attempt is assigned: its executor switches the host off (node/power.py)
    waiting     the last attempt brought no proof
    off         the host is confirmed off, and is fenced as by an operator (attachments/fences.py)
    lifted      the host may have volumes again
    cancelled   it ended without a proof, and freed nothing

    from             to         when                                                        command
    (none), waiting  running    the fence is due, and no brake holds                        BeginFence
    running          off        "off", and the node hasn't changed since the attempt began  ReportFence
    running          waiting    any other result, or the end of the lease                   ReportFence, ReviewFence
    waiting          cancelled  the host is back or fenced by hand, and no program may run  ReviewFence
    off              lifted     a new boot with nothing mounted, or an operator's word      ReviewFence

An attempt that began while the host was heard never gives the proof. It only cuts the power, and the next attempt
confirms that once the host is down. So a device that switches another machine frees nothing.

Only the leader knows who is silent, so it proposes all but ReportFence (server/leader/fencing.py). The appliers check
again what the state can tell. devices.py says which devices may be used, and brakes.py when no fence may begin.
"""

"""The simulator of automatic failover: hosts lose power, links and agents, and fence programs fail, hang and are late.

Real: the state machine, the leader's duties and timekeeping, a node's work, and a node agent's heartbeats and fencing.
Simulated: the log (one state, which takes a command only with a quorum), elections, mounts and fence devices.
"""

"""Exports the real network, which an application passes to its `ReplicatedLog`."""

from cluster.net.tcp import TcpListener, TcpNetwork, TlsContexts, split_address

__all__ = ["TcpListener", "TcpNetwork", "TlsContexts", "split_address"]

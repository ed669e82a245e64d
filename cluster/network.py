"""The real network, which an application gives to its `ReplicatedLog`."""

from cluster.net.tcp import TcpListener, TcpNetwork, TlsContexts, split_address

__all__ = ["TcpListener", "TcpNetwork", "TlsContexts", "split_address"]

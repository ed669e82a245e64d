"""How a client asks a server whether it is worth waiting for. The question needs no token."""

READY = "/v1/agent/health/ready"
SOCKET_HEADER = "X-Volstore-Socket"
"""In this header, the answer to READY names the IP:PORT at which the server has accepted the connection. A client that
has connected to another address learns from it that a proxy stands between them."""

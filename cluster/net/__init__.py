"""Connections between members: frames, handshakes and streams."""

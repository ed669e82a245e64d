"""The Container Storage Interface: its messages, calls to drivers, and a small driver of our own."""

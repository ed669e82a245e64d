"""The Container Storage Interface: its messages, calls to drivers, and volstore's own two plugins."""

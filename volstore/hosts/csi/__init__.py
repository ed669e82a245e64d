"""The Container Storage Interface: its messages, calls to plugins, and what a plugin needs to answer those calls."""

"""The node agent's view and changes of the local system."""

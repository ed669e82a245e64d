"""How people and programs on the node ask for a mount."""

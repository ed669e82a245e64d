"""A class is a named recipe for volumes. With a class, a user or a node can create a volume from a name alone, without
knowing the plugin's parameters and secrets."""

"""Small parts that servers, node agents and the command line share."""

"""`volstore setup`: makes this machine a server or a node of a secured cluster."""

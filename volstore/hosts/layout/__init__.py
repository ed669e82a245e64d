"""A service's *layout*: where its containers can write, and under which host names.

`volstore service install` refuses a layout whose data wouldn't follow the service, and health names an installed
service that has such a layout. declarations.py reads the command, the Compose file and the engine's answers,
gathering.py asks for those, and rules.py decides. former.py says which of an application's present data the install
must bring to the volumes, and copying.py copies that data. folders.py and host_names.py supply what the
containers need.
"""

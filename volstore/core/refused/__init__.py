"""The containers and mounts that were refused their volumes, as their node agents report them.

A refused claim changes nothing, so without these reports the servers wouldn't know that anybody is waiting. They need
to know for two reasons: a dead host is only switched off for somebody who wants its volume, and a service that is down
because of a refusal must show in health.
"""

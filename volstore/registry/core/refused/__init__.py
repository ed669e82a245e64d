"""The containers and mounts that were refused their volumes, as their node agents report them.

A refused claim changes nothing, so without these reports the servers wouldn't know that anybody is waiting. They need
to know for two reasons. A dead host is only switched off for somebody who wants its volume. And a service that is down
because of a refusal must show in the health report.
"""

"""Keeps any one caller from taking the server's memory or time from the others.

`capacity` limits what is held at a time, `rate` limits what happens in a second, and `scheduler` shares the event
loop's time. `handshakes` limits TLS handshakes, which the event loop runs outside of the scheduler. `table` has the
numbers.
"""

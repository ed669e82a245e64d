"""Fairness: no caller takes the server's memory or time from the others.

`capacity` limits what is held now, `rate` what happens in a second, and `scheduler` shares the event loop's time.
`handshakes` caps TLS handshakes, which the loop runs by itself. `table` has the numbers.
"""

"""Gives a backup the files of a volume as they were at one moment, or finds out that it can't.

Jobs call access.py. It reads a plugin's instant snapshot if there is one (snapshots.py). Otherwise it reads the live
mount (passes.py), and notices whether files change meanwhile (surveys.py). If they do, and the volume allows a pause,
it freezes the volume's writers (writers.py) for a second pass (pause.py).
"""

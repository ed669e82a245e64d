"""The API that finds things for people: the overview and the search of volumes, and Nomad's search of all objects."""

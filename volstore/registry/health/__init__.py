"""Tells people what is wrong and how to cure it. This package only reads the state, so its texts need no feature level.

checks.py lists all checks. Each folder has the checks of one subject, with the kinds of problems that they find
(problem.py). wording.py rewords the state machine's stored refusals at the moment when they are shown.
census.py keeps the volumes sorted for the checks. The endpoints and metrics that show all this are in api/health/.
"""

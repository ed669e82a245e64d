"""What servers, node agents, plugins and commands must agree on: their messages, and the words and checks in them.

Programs of two releases talk to each other during an upgrade, so the last release must understand them. The core
imports several of these modules, so what they list may also be part of a released command (see CONTRIBUTING.md).
"""

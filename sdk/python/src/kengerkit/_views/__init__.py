"""Keeps a live copy of a namespace or of the configuration, and falls back on an older state during an outage.

May import `exceptions`, `_system`, `_process`, `_transport` and `http`.
"""

"""Calls the nodes of a discovered service: picks a node, sends the request, and reports the outcome to a rollout.

May import `exceptions`, `_system`, `_process`, `_transport`, `http` and `_views`.
"""

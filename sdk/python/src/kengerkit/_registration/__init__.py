"""Keeps a service registered: its address, its heartbeats, the processes that share its port, and its shutdown.

May import `exceptions`, `_system`, `_process`, `_transport` and `http`.
"""

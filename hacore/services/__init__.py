"""The services of this node: probe, start, stop and migrate them.

The part of a service's id before the colon is its type (``proc:web``). Each type is a plug-in:
docs/reference/api.md#add-a-type-of-service.
"""

"""The reporter: the process of a node that searches for problems, and publishes them.

It renews no lock, and no daemon waits for it. So its crash, hang or absence resets no node and stops no service.
"""

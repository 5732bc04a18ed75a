"""One closed model, read from the tables of ``hacore.core.protocol``, and four independent ways to find it wrong."""

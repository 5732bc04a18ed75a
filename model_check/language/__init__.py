"""The modelling language: expressions, models, and their encoding as small numbers."""

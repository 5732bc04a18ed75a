"""Mutation testing of the safety code: `make code-mutants`. The mutants of the tables are in model_check/mutants/."""

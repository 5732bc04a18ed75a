"""Everything that decides, without a clock, input or output. The tables are proved, and the rest is simulated."""

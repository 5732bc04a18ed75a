"""The check that the tests of each change run the code that safety rests on: `make test-safety`."""

"""The cluster's history: a bounded record of decisions and changes in the store, which every node can read."""

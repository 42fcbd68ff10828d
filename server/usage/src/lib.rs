//! Counts the reads of each secret version by subject on each node, outside consensus.

//! Finds a secret in a response, in the encodings that servers use, and replaces it. No I/O.

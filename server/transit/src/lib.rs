//! The transit secrets engine: encryption and signatures with keys that stay in the server.

//! The helper process that loads a PKCS#11 library, and its client.

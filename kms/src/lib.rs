//! Key services that protect the root key: AWS KMS, a transit engine, and PKCS#11.

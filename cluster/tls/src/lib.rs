//! TLS configurations, certificates and sealed keys. All cryptography is that of rustls and aws-lc-rs.

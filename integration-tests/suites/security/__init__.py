"""TLS, certificates, Kerberos and the audit log."""

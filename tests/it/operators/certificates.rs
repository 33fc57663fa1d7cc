//! Certificates together with users.

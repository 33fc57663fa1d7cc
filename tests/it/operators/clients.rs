//! What clients and start scripts rely on.

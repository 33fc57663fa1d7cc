//! The public key infrastructure: [`certs`] makes and stores CAs and certificates, and [`issuer`]
//! signs and revokes certificates for other machines.

pub mod certs;
pub mod issuer;

//! What HTTP/1.1 listeners need beyond hyper: disconnect detection and protocol upgrades.

pub(super) mod disconnect;
pub(super) mod upgrade;

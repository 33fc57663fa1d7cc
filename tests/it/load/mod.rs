//! Who fills and loads a cluster, and the limits on both.

mod activity;
mod fairness;
mod quota;
mod rate;
mod top;
mod usage;

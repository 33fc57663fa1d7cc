//! Supervised tasks, and the order in which they stop.
//!
//! A [`Supervisor`] starts every task and thread of the server. Each has a name and a [`Stage`],
//! and ends when its [`Stop`] token fires. A panic or storage error in any of them stops the
//! process.

mod backoff;
pub mod blocking;
mod fair_queue;
mod fair_share;
pub mod joined;
mod requeue;
mod signals;
mod stop;
mod stuck_thread;
mod supervisor;
mod ticks;

pub use backoff::Backoff;
pub use fair_queue::FairQueue;
pub use fair_share::ClientTime;
pub use fair_share::FairShare;
pub(crate) use requeue::Repoll;
pub use signals::{Signal, Signals};
pub use stop::Stop;
pub use stuck_thread::StallTimer;
pub use supervisor::{Stage, Supervisor};
pub use ticks::{ticks, until_tick};

//! TCP and Unix sockets: listening, socket activation, dialling and stream helpers.

pub(super) mod dialer;
pub(super) mod forward;
pub(super) mod https_proxy;
pub(super) mod inherited;
pub(super) mod listener;
pub(super) mod lookup;
pub(super) mod observed;
pub(super) mod stream;
pub(super) mod tcp;

//! A StatefulSet of real processes, with a mock of the Kubernetes API and a stand-in for the kubelet.

pub(crate) mod api;
pub(crate) mod clients;
pub(crate) mod kubelet;
pub(crate) mod set;

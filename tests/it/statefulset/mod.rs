//! The daemon as a pod of a StatefulSet, against a mock of the Kubernetes API and a stand-in for
//! the kubelet. `tests/kubernetes` plays the main scenarios on a real node.

mod authentication;
mod certificates;
mod doctor;
mod emptied;
mod installing;
mod lost_volumes;
mod redeploying;
mod restarts;
mod restoring;
mod scaling;
mod settings;

//! The errors of `Load.Activity`.

use std::ops::RangeInclusive;

use tonic::Status;

use super::{Refusal, refused};

pub(crate) fn activity_out_of_range(
    field: &str,
    value: usize,
    allowed: &RangeInclusive<usize>,
) -> Status {
    let min = allowed.start();
    let max = allowed.end();
    Status::invalid_argument(format!(
        "etcdserver: {field} of an activity request is {value}; use {min} to {max}"
    ))
}

pub(crate) fn too_many_viewers(max: usize) -> Status {
    let status = Status::resource_exhausted(format!(
        "etcdserver: this member already has {max} activity streams; end another `etcdctl top`"
    ));
    refused(Refusal::Tools, status)
}

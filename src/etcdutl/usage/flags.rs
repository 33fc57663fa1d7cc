//! The flags that `du` has in both tools.

use bytes::Bytes;

use etcd_base::args::{Flag, Values};
use etcd_command::failure::Failure;
use etcd_proto::load::UsageRequest;
use etcd_state::usage::{MAX_DEPTH, MAX_LIMIT, MAX_SEPARATOR_BYTES};

/// The default reaches Kubernetes' deepest resource types, `/registry/GROUP/TYPE/`.
pub const DEPTH: Flag<u64> =
    Flag::new("depth", "number of key levels to show below the prefix").default("4");
pub const LIMIT: Flag<u64> =
    Flag::new("limit", "maximum number of rows to show per prefix and per list of keys")
        .default("10");
pub const SEPARATOR: Flag<String> =
    Flag::new("separator", "separator between the levels of a key").default("/");

pub fn request(values: &Values, prefix: Bytes) -> Result<UsageRequest, Failure> {
    Ok(UsageRequest {
        prefix,
        depth: number(values, &DEPTH, 0, MAX_DEPTH)?,
        limit: number(values, &LIMIT, 1, MAX_LIMIT)?,
        separator: separator(values)?,
        ..UsageRequest::default()
    })
}

/// Whether the user left the extent of the output to the tool.
pub fn is_brief(values: &Values) -> bool {
    !values.is_given(&DEPTH) && !values.is_given(&LIMIT)
}

pub fn separator(values: &Values) -> Result<Bytes, Failure> {
    let separator = values.text(&SEPARATOR);
    if (1..=MAX_SEPARATOR_BYTES).contains(&separator.len()) {
        return Ok(Bytes::copy_from_slice(separator.as_bytes()));
    }
    let length = separator.len();
    Err(Failure::bad_args(format!(
        "--separator must have 1 to {MAX_SEPARATOR_BYTES} bytes, not {length}"
    )))
}

fn number(values: &Values, flag: &Flag<u64>, min: u32, max: u32) -> Result<u32, Failure> {
    let value = values.get(flag);
    u32::try_from(value).ok().filter(|value| (min..=max).contains(value)).ok_or_else(|| {
        Failure::bad_args(format!("--{} must be between {min} and {max}, not {value}", flag.name))
    })
}

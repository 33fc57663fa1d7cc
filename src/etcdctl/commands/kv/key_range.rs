//! The range of keys that arguments, `--prefix` and `--from-key` describe.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;

use etcd_base::args::{Flag, Values};
use etcd_base::types::range::{UNBOUNDED, prefix_end};
use etcd_command::failure::Failure;

pub(crate) const FROM_KEY: Flag<bool> =
    Flag::new("from-key", "keys greater than or equal to the given key, by byte order");
pub(crate) const PREFIX: Flag<bool> = Flag::new("prefix", "keys with matching prefix");

pub(crate) fn bytes(argument: &OsString) -> Bytes {
    Bytes::copy_from_slice(argument.as_bytes())
}

pub(crate) fn check_one_range(values: &Values) -> Result<(), Failure> {
    if values.get(&PREFIX) && values.get(&FROM_KEY) {
        let text = "`--prefix` and `--from-key` cannot be set at the same time, choose one";
        return Err(Failure::bad_args(text));
    }
    Ok(())
}

/// The key and `range_end` of a request, from the arguments, `--prefix` and `--from-key`.
pub(crate) fn range(
    values: &Values,
    key: &OsString,
    end: Option<&OsString>,
) -> Result<(Bytes, Bytes), Failure> {
    let prefix = values.get(&PREFIX);
    let from = values.get(&FROM_KEY);
    let key = bytes(key);
    match end {
        Some(_) if prefix || from => Err(Failure::bad_args(
            "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
        )),
        Some(end) => Ok((key, bytes(end))),
        None => Ok(open_range(key, prefix, from)),
    }
}

pub(crate) fn open_range(key: Bytes, prefix: bool, from: bool) -> (Bytes, Bytes) {
    let everything = Bytes::from_static(UNBOUNDED);
    if !prefix && !from {
        return (key, Bytes::new());
    }
    if key.is_empty() {
        return (everything.clone(), everything);
    }
    let end = if prefix { prefix_end(&key) } else { None };
    (key, end.unwrap_or(everything))
}

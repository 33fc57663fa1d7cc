//! The range of keys that arguments, `--prefix` and `--from-key` describe.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;

use crate::args::{Flag, Values};
use crate::cli::command::failure::Failure;
use crate::types::range::{UNBOUNDED, prefix_end};

pub(in crate::ctl) const FROM_KEY: Flag<bool> =
    Flag::new("from-key", "keys greater than or equal to the given key, by byte order");
pub(in crate::ctl) const PREFIX: Flag<bool> = Flag::new("prefix", "keys with matching prefix");

pub(in crate::ctl) fn bytes(argument: &OsString) -> Bytes {
    Bytes::copy_from_slice(argument.as_bytes())
}

pub(in crate::ctl) fn check_one_range(values: &Values) -> Result<(), Failure> {
    if values.get(&PREFIX) && values.get(&FROM_KEY) {
        let text = "`--prefix` and `--from-key` cannot be set at the same time, choose one";
        return Err(Failure::bad_args(text));
    }
    Ok(())
}

/// The key and `range_end` of a request, from the arguments, `--prefix` and `--from-key`.
pub(in crate::ctl) fn range(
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

pub(in crate::ctl) fn open_range(key: Bytes, prefix: bool, from: bool) -> (Bytes, Bytes) {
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

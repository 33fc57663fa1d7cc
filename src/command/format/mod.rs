//! The output formats of `--write-out`, which `etcdctl` and `etcdutl` share.

pub mod json;
pub mod table;

use std::fmt::{Display, Write};

use crate::failure::{ExitKind, Failure};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Simple,
    Json,
    Fields,
    Table,
    Protobuf,
}

impl Format {
    pub fn parse(text: &str) -> Result<Self, Failure> {
        match text {
            "simple" => Ok(Self::Simple),
            "json" => Ok(Self::Json),
            "fields" => Ok(Self::Fields),
            "table" => Ok(Self::Table),
            "protobuf" => Ok(Self::Protobuf),
            _ => Err(Failure::new(ExitKind::BadFeature, "unsupported output format")),
        }
    }
}

/// Appends one line of the `fields` format.
pub fn field(out: &mut String, name: &str, value: impl Display) {
    let _ = writeln!(out, "\"{name}\" : {value}");
}

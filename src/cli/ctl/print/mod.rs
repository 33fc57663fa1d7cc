//! Formats responses in the output formats of `--write-out`.

pub(in crate::cli::ctl) mod alarms;
pub(in crate::cli::ctl) mod auth;
pub(in crate::cli::ctl) mod downgrade;
pub(in crate::cli) mod endpoints;
pub(in crate::cli) mod fields;
mod json;
pub(in crate::cli::ctl) mod lease;
pub(in crate::cli::ctl) mod limits;
pub(in crate::cli::ctl) mod members;
pub(in crate::cli::ctl) mod progress;
mod simple;
pub(in crate::cli) mod table;
pub(in crate::cli::ctl) mod undo;
pub(in crate::cli) mod usage;

use prost::Message;

use crate::cli::command::failure::{Exit, Failure};
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::{
    DeleteRangeResponse, PutResponse, RangeResponse, ResponseHeader, TxnResponse, WatchResponse,
};
use crate::types::version::Level;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Format {
    Simple,
    Json,
    Fields,
    Table,
    Protobuf,
}

impl Format {
    pub(in crate::cli) fn parse(text: &str) -> Result<Self, Failure> {
        match text {
            "simple" => Ok(Self::Simple),
            "json" => Ok(Self::Json),
            "fields" => Ok(Self::Fields),
            "table" => Ok(Self::Table),
            "protobuf" => Ok(Self::Protobuf),
            _ => Err(Failure::new(Exit::BadFeature, "unsupported output format")),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(in crate::cli::ctl) struct Output {
    pub(in crate::cli::ctl) format: Format,
    /// The etcdctl release whose output layout is used, whatever the server's version.
    pub(in crate::cli::ctl) level: Level,
    /// Print keys and values as `\xNN` escapes.
    pub(in crate::cli::ctl) hex: bool,
    /// Print values without their keys.
    pub(in crate::cli::ctl) value_only: bool,
}

impl Output {
    /// Whether IDs are hexadecimal in the `fields` and `json` formats, as with `--hex` in etcd 3.7.
    fn has_hex_ids(self) -> bool {
        self.hex && self.level == Level::V3_7
    }
}

impl From<Format> for Output {
    fn from(format: Format) -> Self {
        Self { format, level: Level::V3_5, hex: false, value_only: false }
    }
}

/// One endpoint's result in `endpoint health`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cli::ctl) struct Health {
    pub(in crate::cli::ctl) endpoint: String,
    pub(in crate::cli::ctl) healthy: bool,
    pub(in crate::cli::ctl) took: String,
    pub(in crate::cli::ctl) error: String,
}

pub(in crate::cli::ctl) enum KvResponse<'a> {
    Get(&'a RangeResponse),
    Put(&'a PutResponse),
    Del(&'a DeleteRangeResponse),
    Txn(&'a TxnResponse),
    Watch(&'a WatchResponse),
}

impl<'a> KvResponse<'a> {
    /// The responses nested in a transaction's response.
    fn inner(response: &'a TxnResponse) -> impl Iterator<Item = Self> {
        response.responses.iter().filter_map(|one| {
            Some(match one.response.as_ref()? {
                Response::ResponseRange(response) => Self::Get(response),
                Response::ResponsePut(response) => Self::Put(response),
                Response::ResponseDeleteRange(response) => Self::Del(response),
                Response::ResponseTxn(response) => Self::Txn(response),
            })
        })
    }
}

pub(in crate::cli::ctl) fn render(
    output: Output,
    response: &KvResponse<'_>,
) -> Result<Vec<u8>, Failure> {
    match output.format {
        Format::Simple => Ok(simple::render(output, response)),
        Format::Json => Ok(json::render(output.level, response).into_bytes()),
        Format::Fields => Ok(fields::render(output, response).into_bytes()),
        Format::Table => Err(Failure::unsupported("table")),
        Format::Protobuf => Ok(match response {
            KvResponse::Get(response) => response.encode_to_vec(),
            KvResponse::Put(response) => response.encode_to_vec(),
            KvResponse::Del(response) => response.encode_to_vec(),
            KvResponse::Txn(response) => response.encode_to_vec(),
            KvResponse::Watch(response) => {
                // etcd's client does not print a watch's ID, fragment flag or cancel reason.
                let mut response = WatchResponse::clone(response);
                response.watch_id = 0;
                response.fragment = false;
                response.cancel_reason.clear();
                response.encode_to_vec()
            }
        }),
    }
}

pub(in crate::cli::ctl) fn render_health(
    output: Output,
    all: &[Health],
) -> Result<String, Failure> {
    match output.format {
        Format::Simple => Ok(simple::health(all)),
        Format::Json => Ok(json::health(all)),
        Format::Fields => Ok(fields::health(all)),
        Format::Table => Ok(table::health(output.level, all)),
        Format::Protobuf => Err(Failure::unsupported("protobuf")),
    }
}

fn header_of(header: Option<&ResponseHeader>) -> ResponseHeader {
    header.copied().unwrap_or_default()
}

#[cfg(test)]
mod tests;

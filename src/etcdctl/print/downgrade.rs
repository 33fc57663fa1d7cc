//! Output of the `downgrade` commands.

use prost::Message;

use crate::print::Output;
use etcd_command::failure::Failure;
use etcd_command::format::json::{Object, text};
use etcd_command::format::{Format, json};
use etcd_proto::etcdserverpb::DowngradeResponse;

pub(crate) fn downgrade(
    output: Output,
    response: &DowngradeResponse,
    sentence: &str,
) -> Result<Vec<u8>, Failure> {
    match output.format {
        Format::Simple => Ok(format!("{sentence}\n").into_bytes()),
        Format::Json => {
            let object = Object::default()
                .always("header", json::header(response.header.as_ref()))
                .unless_empty("version", text(&response.version), response.version.is_empty());
            Ok((object.end() + "\n").into_bytes())
        }
        Format::Protobuf => Ok(response.encode_to_vec()),
        Format::Fields => Err(Failure::unsupported("fields")),
        Format::Table => Err(Failure::unsupported("table")),
    }
}

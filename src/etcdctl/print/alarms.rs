//! Output of `alarm list` and `alarm disarm`.

use prost::Message;

use super::fields;
use crate::print::Output;
use etcd_base::types::version::Level;
use etcd_command::failure::Failure;
use etcd_command::format::field;
use etcd_command::format::json::{Object, array};
use etcd_command::format::{Format, json};
use etcd_proto::etcdserverpb::{AlarmMember, AlarmResponse};

pub(crate) fn alarms(output: Output, response: &AlarmResponse) -> Result<Vec<u8>, Failure> {
    match output.format {
        Format::Simple => {
            let lines = response.alarms.iter().map(|alarm| alarm_line(output.level, alarm));
            Ok(lines.collect::<String>().into_bytes())
        }
        Format::Json => {
            let one = |alarm: &AlarmMember| {
                Object::default()
                    .number("memberID", alarm.member_id)
                    .number("alarm", alarm.alarm)
                    .end()
            };
            let list = array(response.alarms.iter().map(one));
            let mut object = Object::default();
            if response.header.is_some() {
                object = object.always("header", json::header(response.header.as_ref()));
            }
            let object = object.unless_empty("alarms", list, response.alarms.is_empty());
            Ok((object.end() + "\n").into_bytes())
        }
        Format::Fields => {
            let mut out = String::new();
            fields::header(&mut out, output, response.header.as_ref());
            for alarm in &response.alarms {
                field(&mut out, "MemberID", fields::id(output, alarm.member_id));
                field(&mut out, "AlarmType", alarm.alarm().as_str_name());
                out.push('\n');
            }
            Ok(out.into_bytes())
        }
        Format::Table => Err(Failure::unsupported("table")),
        Format::Protobuf => Ok(response.encode_to_vec()),
    }
}

/// An alarm in protobuf's text format. etcd 3.5 (gogoproto) ends it with a space.
fn alarm_line(level: Level, alarm: &AlarmMember) -> String {
    let id = alarm.member_id;
    let id = if id == 0 { String::new() } else { format!("memberID:{id} ") };
    let kind = alarm.alarm();
    let kind =
        if alarm.alarm == 0 { String::new() } else { format!("alarm:{} ", kind.as_str_name()) };
    let line = id + &kind;
    format!("{}\n", if level == Level::V3_5 { &line } else { line.trim_end() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_keeps_its_trailing_blank() {
        let alarms = vec![AlarmMember { member_id: 7, alarm: 1 }];
        let response = AlarmResponse { header: None, alarms };
        let simple = alarms_text(Format::Simple, &response);
        assert_eq!(simple, "memberID:7 alarm:NOSPACE \n");
        let json = alarms_text(Format::Json, &response);
        assert_eq!(json, "{\"alarms\":[{\"memberID\":7,\"alarm\":1}]}\n");
    }

    fn alarms_text(format: Format, response: &AlarmResponse) -> String {
        String::from_utf8(alarms(format.into(), response).unwrap()).unwrap()
    }
}

//! A small DNS server for tests in networks of their own, where port 53 is free.

use std::collections::HashSet;
use std::net::{Ipv4Addr, UdpSocket};

/// Shell commands that start the DNS server and wait for it. It reads the file `zone`, with lines
/// `NAME SRV PORT TARGET`, `NAME A ADDRESS`, `NAME PTR HOST`, and `LATE` to drop each first query.
pub(crate) fn start() -> String {
    let tests = std::env::current_exe().unwrap().display().to_string();
    format!(
        "{tests} --exact discovery::name_server::serves_records --ignored --nocapture > dns.log 2>&1 &
until grep -q 'serving records' dns.log 2>/dev/null; do kill -0 $! || {{ cat dns.log >&2; exit 1; }}; done
"
    )
}

/// DNS record types A, PTR and SRV.
const ADDRESS: u16 = 1;
const POINTER: u16 = 12;
const SERVICE: u16 = 33;

/// The name in the question section of a DNS query.
fn queried_name(question: &[u8]) -> String {
    let mut labels = Vec::new();
    let mut rest = &question[12..];
    while rest[0] != 0 {
        let (label, after) = rest[1..].split_at(rest[0].into());
        labels.push(String::from_utf8_lossy(label).into_owned());
        rest = after;
    }
    labels.join(".")
}

fn encoded(name: &str) -> Vec<u8> {
    let labels = name
        .split('.')
        .flat_map(|label| [&[u8::try_from(label.len()).unwrap()][..], label.as_bytes()].concat());
    labels.chain([0]).collect()
}

/// The record data of a zone line, if it matches this name and type.
fn record(line: &str, name: &str, kind: u16) -> Option<Vec<u8>> {
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        [known, "A", address] if (known, kind) == (name, ADDRESS) => {
            Some(address.parse::<Ipv4Addr>().unwrap().octets().to_vec())
        }
        [known, "PTR", host] if (known, kind) == (name, POINTER) => Some(encoded(host)),
        [known, "SRV", port, target] if (known, kind) == (name, SERVICE) => {
            let port = port.parse::<u16>().unwrap().to_be_bytes();
            Some([&[0, 1, 0, 1][..], &port, &encoded(target)].concat())
        }
        _ => None,
    }
}

#[test]
#[ignore = "serves DNS until it is killed"]
fn serves_records() {
    let zone = std::fs::read_to_string("zone").unwrap();
    let is_late = zone.lines().any(|line| line == "LATE");
    let mut heard = HashSet::new();
    let socket = UdpSocket::bind("0.0.0.0:53").unwrap();
    println!("serving records");
    loop {
        let mut question = [0; 512];
        let (length, from) = socket.recv_from(&mut question).unwrap();
        let name = queried_name(&question[..length]);
        let end = 12 + name.len() + 2 + 4;
        let kind = u16::from_be_bytes([question[end - 4], question[end - 3]]);
        if is_late && heard.insert((from.ip(), name.clone(), kind)) {
            continue;
        }
        let is_known = zone.lines().any(|line| line.split(' ').next() == Some(&name));
        let found: Vec<_> = zone.lines().filter_map(|line| record(line, &name, kind)).collect();
        let mut response = question[..2].to_vec();
        let code = if is_known { 0x80 } else { 0x83 };
        response.extend([0x81, code, 0, 1, 0, u8::try_from(found.len()).unwrap(), 0, 0, 0, 0]);
        response.extend(&question[12..end]);
        for data in found {
            response.extend([0xc0, 12]);
            response.extend(kind.to_be_bytes());
            response.extend([0, 1, 0, 0, 0, 60, 0, u8::try_from(data.len()).unwrap()]);
            response.extend(data);
        }
        socket.send_to(&response, from).unwrap();
    }
}

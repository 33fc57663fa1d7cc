//! A small DNS server for tests in networks of their own, where port 53 is free.

use std::collections::HashSet;
use std::net::{Ipv4Addr, UdpSocket};

/// Starts it in the shell of such a test and waits until it answers. It reads its records from the file `zone`:
/// `NAME SRV PORT TARGET`, `NAME A ADDRESS`, `NAME PTR HOST`, and `LATE` if the first question of each kind is to be lost.
pub(crate) fn start() -> String {
    let tests = std::env::current_exe().unwrap().display().to_string();
    format!(
        "{tests} --exact discovery::name_server::serves_records --ignored --nocapture > dns.log 2>&1 &
until grep -q 'serving records' dns.log 2>/dev/null; do kill -0 $! || {{ cat dns.log >&2; exit 1; }}; done
"
    )
}

/// Types of records.
const ADDRESS: u16 = 1;
const POINTER: u16 = 12;
const SERVICE: u16 = 33;

/// The name a question is about.
fn asked(question: &[u8]) -> String {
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

/// What a line says of this name and type.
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
#[ignore = "answers questions until it is killed"]
fn serves_records() {
    let zone = std::fs::read_to_string("zone").unwrap();
    let is_late = zone.lines().any(|line| line == "LATE");
    let mut heard = HashSet::new();
    let socket = UdpSocket::bind("0.0.0.0:53").unwrap();
    println!("serving records");
    loop {
        let mut question = [0; 512];
        let (length, from) = socket.recv_from(&mut question).unwrap();
        let name = asked(&question[..length]);
        let end = 12 + name.len() + 2 + 4;
        let kind = u16::from_be_bytes([question[end - 4], question[end - 3]]);
        if is_late && heard.insert((from.ip(), name.clone(), kind)) {
            continue;
        }
        let is_known = zone.lines().any(|line| line.split(' ').next() == Some(&name));
        let found: Vec<_> = zone.lines().filter_map(|line| record(line, &name, kind)).collect();
        let mut answer = question[..2].to_vec();
        let code = if is_known { 0x80 } else { 0x83 };
        answer.extend([0x81, code, 0, 1, 0, u8::try_from(found.len()).unwrap(), 0, 0, 0, 0]);
        answer.extend(&question[12..end]);
        for data in found {
            answer.extend([0xc0, 12]);
            answer.extend(kind.to_be_bytes());
            answer.extend([0, 1, 0, 0, 0, 60, 0, u8::try_from(data.len()).unwrap()]);
            answer.extend(data);
        }
        socket.send_to(&answer, from).unwrap();
    }
}

//! Tests of the resolver against DNS servers that run inside the test.

use tokio::net::TcpListener;

use super::*;

const NAME: &str = "_etcd-client._tcp.example.org";

/// Encodes a response to `question`; each record's owner name is a pointer to the queried name.
fn reply(question: &[u8], flags: u16, records: &[(u16, &[u8])]) -> Vec<u8> {
    let mut out = question[..2].to_vec();
    out.extend(flags.to_be_bytes());
    for count in [1, u16::try_from(records.len()).unwrap(), 0, 0] {
        out.extend(count.to_be_bytes());
    }
    out.extend(&question[12..]);
    for (kind, data) in records {
        out.extend([0xc0, 12]);
        out.extend(kind.to_be_bytes());
        out.extend([0, 1, 0, 0, 0, 60]);
        out.extend(u16::try_from(data.len()).unwrap().to_be_bytes());
        out.extend(*data);
    }
    out
}

/// SRV record data whose target is `label` followed by a pointer to `example.org`.
fn record(priority: u8, port: u16, label: &str) -> Vec<u8> {
    let mut out = vec![0, priority, 0, 5];
    out.extend(port.to_be_bytes());
    out.push(u8::try_from(label.len()).unwrap());
    out.extend(label.as_bytes());
    out.extend([0xc0, 12 + 13 + 5]);
    out
}

fn services(question: &[u8], bytes: &[u8]) -> Result<Vec<String>, DnsError> {
    match message::response(question, bytes)? {
        Response::Services(services) => {
            let text = |one: &Service| format!("{} {}:{}", one.priority, one.host, one.port);
            Ok(services.iter().map(text).collect())
        }
        Response::Truncated => Ok(vec!["too long".to_owned()]),
    }
}

#[test]
fn responses_with_compressed_names_are_parsed() {
    let question = message::question(7, NAME).unwrap();
    let one = record(2, 2379, "a");
    let two = record(1, 2380, "b");
    let bytes = reply(&question, 0x8180, &[(5, b"\x01x\xc0\x0c"), (33, &one), (33, &two)]);
    let expected = ["2 a.example.org:2379", "1 b.example.org:2380"];
    assert_eq!(services(&question, &bytes).unwrap(), expected);
    for end in 0..bytes.len() {
        let cut = message::response(&question, &bytes[..end]);
        assert!(matches!(cut, Err(DnsError::Malformed | DnsError::Unrelated)), "{end}: {cut:?}");
    }
}

#[test]
fn a_host_name_may_have_underscores_but_no_other_punctuation() {
    let question = message::question_for(TYPE::PTR, 7, NAME).unwrap();
    let hosts = |name: &[u8]| services(&question, &reply(&question, 0x8180, &[(12, name)]));
    assert_eq!(hosts(b"\x04db_1\x01x\0").unwrap(), ["0 db_1.x:0"]);
    for name in [b"\x03a.b\0", b"\x03a/b\0", b"\x03a\xffb\0"] {
        assert_eq!(hosts(name), Err(DnsError::Malformed));
    }
}

#[test]
fn a_truncated_response_may_end_inside_a_record() {
    let question = message::question(7, NAME).unwrap();
    let bytes = reply(&question, 0x8380, &[(33, &record(1, 2379, "a"))]);
    assert_eq!(message::response(&question, &bytes[..bytes.len() - 3]), Ok(Response::Truncated));
}

/// simple-dns also parses the records that we skip, and a panic there would end the process.
#[test]
fn a_damaged_record_of_any_type_is_skipped_or_malformed() {
    let question = message::question(7, NAME).unwrap();
    let wanted = record(1, 2379, "a");
    for kind in (0..300).chain([32768, 32769]).filter(|kind| *kind != 33) {
        for byte in [0, 1, 0x3f, 0xc0, 0xff] {
            for length in 0..40 {
                let bytes = reply(&question, 0x8180, &[(kind, &vec![byte; length]), (33, &wanted)]);
                match services(&question, &bytes) {
                    Ok(found) => assert_eq!(found, ["1 a.example.org:2379"]),
                    Err(error) => assert_eq!(error, DnsError::Malformed),
                }
            }
        }
    }
}

#[test]
fn failures_are_classified() {
    let question = message::question(7, NAME).unwrap();
    let none = [0, 1, 0, 5, 0, 80, 0];
    let endless = [0, 1, 0, 5, 0, 80, 0xc0, 12 + 31 + 4 + 12 + 6];
    for (flags, records, error) in [
        (0x8183, &[][..], DnsError::NoSuchHost),
        (0x8180, &[], DnsError::NoSuchHost),
        (0x8180, &[(33, &none[..])], DnsError::NoSuchHost),
        (0x8500, &[], DnsError::NoSuchHost),
        (0x8100, &[], DnsError::LameReferral),
        (0x8182, &[], DnsError::Refused),
        (0x0180, &[], DnsError::Unrelated),
        (0x8180, &[(33, &endless[..])], DnsError::Malformed),
    ] {
        let bytes = reply(&question, flags, records);
        assert_eq!(services(&question, &bytes).unwrap_err(), error, "{flags:x} {records:?}");
    }
    assert_eq!(services(&question, &reply(&question, 0x8380, &[])).unwrap(), ["too long"]);
    let other = message::question(8, NAME).unwrap();
    let strange = services(&question, &reply(&other, 0x8180, &[]));
    assert_eq!(strange.unwrap_err(), DnsError::Unrelated);
    for name in ["", "a..b", &"x".repeat(64), &"abc.".repeat(80)] {
        assert_eq!(message::question(1, name).unwrap_err(), DnsError::Name, "{name}");
    }
}

fn resolver(servers: &[SocketAddr]) -> Resolver {
    // The query timeout is a full second, because on a busy machine even working servers are slow.
    Resolver {
        servers: servers.to_vec(),
        search: Vec::new(),
        timeout: Duration::from_secs(1),
        ..Resolver::default()
    }
}

/// Binds UDP and TCP to the same port; retries because a free UDP port may be taken for TCP.
async fn sockets() -> (UdpSocket, TcpListener) {
    loop {
        let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()).await {
            return (udp, tcp);
        }
    }
}

/// Starts a DNS server on UDP and TCP. `response` gets the query, and whether it came over TCP.
#[expect(clippy::disallowed_methods, reason = "the tasks of a test end with its runtime")]
async fn server(response: fn(&[u8], bool) -> Vec<u8>) -> SocketAddr {
    let (udp, tcp) = sockets().await;
    let address = udp.local_addr().unwrap();
    tokio::spawn(async move {
        let mut bytes = [0; 512];
        loop {
            let (length, from) = udp.recv_from(&mut bytes).await.unwrap();
            udp.send_to(&response(&bytes[..length], false), from).await.unwrap();
        }
    });
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = tcp.accept().await.unwrap();
            let mut bytes = vec![0; usize::from(stream.read_u16().await.unwrap())];
            stream.read_exact(&mut bytes).await.unwrap();
            let response = response(&bytes, true);
            stream.write_u16(u16::try_from(response.len()).unwrap()).await.unwrap();
            stream.write_all(&response).await.unwrap();
        }
    });
    address
}

fn long(question: &[u8], whole: bool) -> Vec<u8> {
    let far = record(9, 2379, "far");
    let near = record(1, 2379, "near");
    if whole {
        reply(question, 0x8180, &[(33, &far), (33, &near)])
    } else {
        reply(question, 0x8380, &[])
    }
}

#[tokio::test]
async fn servers_are_tried_in_turn_and_truncation_falls_back_to_tcp() {
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let closed = {
        let gone = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        gone.local_addr().unwrap()
    };
    let misbehaving = server(|question, _| reply(question, 0x8182, &[])).await;
    let good = server(long).await;
    let servers = [silent.local_addr().unwrap(), closed, misbehaving, good];
    let found = resolver(&servers).services(NAME).await.unwrap();
    let hosts: Vec<&str> = found.iter().map(|service| service.host.as_str()).collect();
    assert_eq!(hosts, ["near.example.org", "far.example.org"]);
    let unknown = server(|question, _| reply(question, 0x8183, &[])).await;
    let error = resolver(&[unknown, good]).services(NAME).await.unwrap_err();
    assert_eq!(error, format!("lookup {NAME} on {unknown}: no such host"));
    let error = resolver(&[servers[0]]).services(NAME).await.unwrap_err();
    assert_eq!(error, format!("lookup {NAME} on {}: i/o timeout", servers[0]));
}

#[test]
fn servers_are_those_of_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("resolv.conf");
    let text =
        "# x\nsearch example.org\nnameserver 10.0.0.1\nnameserver ::1\nnameserver nonsense\n";
    std::fs::write(&path, text).unwrap();
    let texts = |path: &Path| {
        let servers = Resolver::read(path).servers;
        servers.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(texts(&path), ["10.0.0.1:53", "[::1]:53"]);
    assert_eq!(texts(&dir.path().join("missing")), ["127.0.0.1:53", "[::1]:53"]);
}

#[test]
fn names_are_completed_and_servers_reached_as_the_file_says() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("resolv.conf");
    let text = "domain old.example\nsearch a.example. b.example\nnameserver fe80::1%lo\n\
                nameserver fe80::2%7\nnameserver 10.0.0.1\noptions timeout:1 ndots:2\n";
    std::fs::write(&path, text).unwrap();
    let resolver = Resolver::read(&path);
    let servers: Vec<String> = resolver.servers.iter().map(ToString::to_string).collect();
    assert_eq!(servers, ["[fe80::1%1]:53", "[fe80::2%7]:53", "10.0.0.1:53"]);
    let all = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(resolver.timeout, Duration::from_secs(1));
    assert_eq!(resolver.candidates("x.y."), all(&["x.y."]));
    assert_eq!(resolver.candidates("x.y"), all(&["x.y.a.example", "x.y.b.example", "x.y"]));
    assert_eq!(resolver.candidates("x.y.z"), all(&["x.y.z", "x.y.z.a.example", "x.y.z.b.example"]));
}

#[tokio::test]
async fn a_name_that_is_not_there_is_looked_for_in_the_domains_of_the_file() {
    let (udp, _tcp) = sockets().await;
    let address = udp.local_addr().unwrap();
    let responding = async {
        let mut question = vec![0; 512];
        for flags in [0x8183, 0x8180] {
            let (length, client) = udp.recv_from(&mut question).await.unwrap();
            let target = record(1, 2379, "a");
            let records: &[(u16, &[u8])] = if flags == 0x8180 { &[(33, &target)] } else { &[] };
            udp.send_to(&reply(&question[..length], flags, records), client).await.unwrap();
        }
    };
    let resolver = Resolver { search: vec!["example.org".to_owned()], ..resolver(&[address]) };
    let (found, ()) = tokio::join!(resolver.services("_etcd-client._tcp"), responding);
    assert_eq!(found.unwrap()[0].host, "a.example.org");
}

/// A resolver with `text` as its resolv.conf, but with the test's servers.
fn configured(text: &str, servers: &[SocketAddr]) -> Resolver {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    Resolver { servers: servers.to_vec(), ..Resolver::read(file.path()) }
}

fn found(question: &[u8]) -> Vec<u8> {
    reply(question, 0x8180, &[(33, &record(1, 2379, "a"))])
}

fn is_about(question: &[u8], label: &[u8]) -> bool {
    question.windows(label.len()).any(|window| window == label)
}

#[tokio::test]
async fn a_server_that_does_not_recurse_is_passed_over() {
    let lame = server(|question, _| reply(question, 0x8100, &[])).await;
    let good = server(|question, _| found(question)).await;
    let services = configured("", &[lame, good]).services(NAME).await;
    assert_eq!(services.unwrap()[0].host, "a.example.org");
    let error = configured("search .", &[lame]).services(NAME).await.unwrap_err();
    assert_eq!(error, format!("lookup {NAME} on {lame}: lame referral"));
}

#[tokio::test]
async fn a_search_domain_that_times_out_is_passed_over() {
    // The resolver ignores the empty datagram, so that query times out.
    let address =
        server(|sent, _| if is_about(sent, b"cluster") { vec![] } else { found(sent) }).await;
    let resolver = configured("search cluster.test\noptions ndots:5 timeout:1", &[address]);
    assert_eq!(resolver.services(NAME).await.unwrap()[0].host, "a.example.org");
}

#[tokio::test]
async fn a_failure_is_not_hidden_by_an_absent_name_in_a_search_domain() {
    let code =
        |sent: &[u8], _| reply(sent, if is_about(sent, b"cluster") { 0x8183 } else { 0x8182 }, &[]);
    let address = server(code).await;
    for dots in [1, 5] {
        let resolver =
            configured(&format!("search cluster.test\noptions ndots:{dots}"), &[address]);
        let error = resolver.services(NAME).await.unwrap_err();
        assert_eq!(error, format!("lookup {NAME} on {address}: server misbehaving"));
    }
}

#[tokio::test]
async fn the_use_vc_option_forces_tcp() {
    let address =
        server(|sent, is_tcp| if is_tcp { found(sent) } else { reply(sent, 0x8183, &[]) }).await;
    assert!(configured("", &[address]).services(NAME).await.is_err());
    for option in ["use-vc", "usevc", "tcp"] {
        let resolver = configured(&format!("options edns0 {option}"), &[address]);
        assert_eq!(resolver.services(NAME).await.unwrap()[0].host, "a.example.org", "{option}");
    }
}

#[tokio::test]
async fn the_attempts_option_sets_the_retries() {
    let (udp, _tcp) = sockets().await;
    let resolver = configured("options attempts:4 timeout:30", &[udp.local_addr().unwrap()]);
    let responding = async {
        let mut bytes = [0; 512];
        for attempt in 1..=4 {
            let (length, client) = udp.recv_from(&mut bytes).await.unwrap();
            let sent = &bytes[..length];
            let response = if attempt < 4 { reply(sent, 0x8182, &[]) } else { found(sent) };
            udp.send_to(&response, client).await.unwrap();
        }
    };
    let name = format!("{NAME}.");
    let lookup = async { resolver.services(&name).await.unwrap() };
    assert_eq!(tokio::join!(lookup, responding).0[0].host, "a.example.org");
}

#[test]
fn a_response_must_repeat_its_question_in_any_case() {
    let question = message::question(7, NAME).unwrap();
    let other = message::question(7, "_etcd-server._tcp.example.org").unwrap();
    assert_eq!(services(&question, &found(&other)).unwrap_err(), DnsError::Unrelated);
    let capitals = message::question(7, &NAME.to_uppercase()).unwrap();
    assert_eq!(services(&question, &found(&capitals)).unwrap(), ["1 a.EXAMPLE.ORG:2379"]);
}

#[test]
fn services_are_named_as_etcd_names_them() {
    let of = |suffix| names("etcd-client", "example.org", suffix);
    let usual = ["_etcd-client-ssl._tcp.example.org", "_etcd-client._tcp.example.org"];
    assert_eq!(of(""), usual);
    assert_eq!(of("x")[0], "_etcd-client-ssl-x._tcp.example.org");
}

#[test]
fn addresses_are_looked_up_backwards() {
    let name = |address: &str| reverse_name(address.parse().unwrap());
    assert_eq!(name("10.1.2.3"), "3.2.1.10.in-addr.arpa");
    assert_eq!(name("2001:db8::ab"), format!("b.a.{}8.b.d.0.1.0.0.2.ip6.arpa", "0.".repeat(22)));
}

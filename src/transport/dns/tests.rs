//! Look-ups against servers of the test's own.

use tokio::net::TcpListener;

use super::*;

const NAME: &str = "_etcd-client._tcp.example.org";

/// An answer to `question` with these flags and records, each behind a pointer to the name asked for.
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

/// A record whose host is `label` and the domain asked for, which a pointer names: `_etcd-client` and
/// `_tcp` are left out of it.
fn record(priority: u8, port: u16, label: &str) -> Vec<u8> {
    let mut out = vec![0, priority, 0, 5];
    out.extend(port.to_be_bytes());
    out.push(u8::try_from(label.len()).unwrap());
    out.extend(label.as_bytes());
    out.extend([0xc0, 12 + 13 + 5]);
    out
}

fn services(question: &[u8], bytes: &[u8]) -> Result<Vec<String>, Fault> {
    match message::answer(question, bytes)? {
        Answer::Services(services) => {
            let text = |one: &Service| format!("{} {}:{}", one.priority, one.host, one.port);
            Ok(services.iter().map(text).collect())
        }
        Answer::TooLong => Ok(vec!["too long".to_owned()]),
    }
}

#[test]
fn answers_are_read_with_names_that_point_back() {
    let question = message::question(7, NAME).unwrap();
    let (one, two) = (record(2, 2379, "a"), record(1, 2380, "b"));
    let bytes = reply(&question, 0x8180, &[(5, b"\x01x\xc0\x0c"), (33, &one), (33, &two)]);
    let expected = ["2 a.example.org:2379", "1 b.example.org:2380"];
    assert_eq!(services(&question, &bytes).unwrap(), expected);
    for end in 0..bytes.len() {
        let cut = message::answer(&question, &bytes[..end]);
        assert!(matches!(cut, Err(Fault::Malformed | Fault::Stranger)), "{end}: {cut:?}");
    }
}

#[test]
fn what_is_no_answer_is_told_apart() {
    let question = message::question(7, NAME).unwrap();
    let none = [0, 1, 0, 5, 0, 80, 0];
    let endless = [0, 1, 0, 5, 0, 80, 0xc0, 12 + 31 + 4 + 12 + 6];
    for (flags, records, fault) in [
        (0x8183, &[][..], Fault::NoSuchHost),
        (0x8180, &[], Fault::NoSuchHost),
        (0x8180, &[(33, &none[..])], Fault::NoSuchHost),
        (0x8500, &[], Fault::NoSuchHost),
        (0x8100, &[], Fault::LameReferral),
        (0x8182, &[], Fault::Refused),
        (0x0180, &[], Fault::Stranger),
        (0x8180, &[(33, &endless[..])], Fault::Malformed),
    ] {
        let bytes = reply(&question, flags, records);
        assert_eq!(services(&question, &bytes).unwrap_err(), fault, "{flags:x} {records:?}");
    }
    assert_eq!(services(&question, &reply(&question, 0x8380, &[])).unwrap(), ["too long"]);
    let other = message::question(8, NAME).unwrap();
    let strange = services(&question, &reply(&other, 0x8180, &[]));
    assert_eq!(strange.unwrap_err(), Fault::Stranger);
    for name in ["", "a..b", &"x".repeat(64), &"abc.".repeat(80)] {
        assert_eq!(message::question(1, name).unwrap_err(), Fault::Name, "{name}");
    }
}

fn resolver(servers: &[SocketAddr]) -> Resolver {
    // On a busy machine the servers that answer need some time as well.
    Resolver {
        servers: servers.to_vec(),
        search: Vec::new(),
        timeout: Duration::from_secs(1),
        ..Resolver::default()
    }
}

/// Both on one port. What is free for UDP may be taken for TCP.
async fn sockets() -> (UdpSocket, TcpListener) {
    loop {
        let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()).await {
            return (udp, tcp);
        }
    }
}

/// A server that answers each question by `answer`, first by UDP and then by TCP.
#[expect(clippy::disallowed_methods, reason = "the tasks of a test end with its runtime")]
async fn server(answer: fn(&[u8], bool) -> Vec<u8>) -> SocketAddr {
    let (udp, tcp) = sockets().await;
    let address = udp.local_addr().unwrap();
    tokio::spawn(async move {
        let mut bytes = [0; 512];
        loop {
            let (length, from) = udp.recv_from(&mut bytes).await.unwrap();
            udp.send_to(&answer(&bytes[..length], false), from).await.unwrap();
        }
    });
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = tcp.accept().await.unwrap();
            let mut bytes = vec![0; usize::from(stream.read_u16().await.unwrap())];
            stream.read_exact(&mut bytes).await.unwrap();
            let answer = answer(&bytes, true);
            stream.write_u16(u16::try_from(answer.len()).unwrap()).await.unwrap();
            stream.write_all(&answer).await.unwrap();
        }
    });
    address
}

fn long(question: &[u8], whole: bool) -> Vec<u8> {
    let (far, near) = (record(9, 2379, "far"), record(1, 2379, "near"));
    if whole {
        reply(question, 0x8180, &[(33, &far), (33, &near)])
    } else {
        reply(question, 0x8380, &[])
    }
}

#[tokio::test]
async fn servers_are_asked_in_turn_and_long_answers_come_by_tcp() {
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
    let told = resolver(&[unknown, good]).services(NAME).await.unwrap_err();
    assert_eq!(told, format!("lookup {NAME} on {unknown}: no such host"));
    let told = resolver(&[servers[0]]).services(NAME).await.unwrap_err();
    assert_eq!(told, format!("lookup {NAME} on {}: i/o timeout", servers[0]));
}

#[test]
fn servers_are_those_of_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("resolv.conf");
    let text =
        "# x\nsearch example.org\nnameserver 10.0.0.1\nnameserver ::1\nnameserver nonsense\n";
    std::fs::write(&path, text).unwrap();
    let texts = |path: &Path| {
        let servers = Resolver::read(path).servers;
        servers.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(texts(&path), ["10.0.0.1:53", "[::1]:53"]);
    assert_eq!(texts(&folder.path().join("missing")), ["127.0.0.1:53", "[::1]:53"]);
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
    let answering = async {
        let mut question = vec![0; 512];
        for flags in [0x8183, 0x8180] {
            let (length, client) = udp.recv_from(&mut question).await.unwrap();
            let target = record(1, 2379, "a");
            let records: &[(u16, &[u8])] = if flags == 0x8180 { &[(33, &target)] } else { &[] };
            udp.send_to(&reply(&question[..length], flags, records), client).await.unwrap();
        }
    };
    let resolver = Resolver { search: vec!["example.org".to_owned()], ..resolver(&[address]) };
    let (found, ()) = tokio::join!(resolver.services("_etcd-client._tcp"), answering);
    assert_eq!(found.unwrap()[0].host, "a.example.org");
}

/// A resolver with the settings of a file, and servers of the test.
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
    // An empty datagram is no response.
    let address =
        server(|asked, _| if is_about(asked, b"cluster") { vec![] } else { found(asked) }).await;
    let resolver = configured("search cluster.test\noptions ndots:5 timeout:1", &[address]);
    assert_eq!(resolver.services(NAME).await.unwrap()[0].host, "a.example.org");
}

#[tokio::test]
async fn a_failure_is_not_hidden_by_an_absent_name_in_a_search_domain() {
    let code = |asked: &[u8], _| {
        reply(asked, if is_about(asked, b"cluster") { 0x8183 } else { 0x8182 }, &[])
    };
    let address = server(code).await;
    for dots in [1, 5] {
        let resolver =
            configured(&format!("search cluster.test\noptions ndots:{dots}"), &[address]);
        let error = resolver.services(NAME).await.unwrap_err();
        assert_eq!(error, format!("lookup {NAME} on {address}: server misbehaving"));
    }
}

#[tokio::test]
async fn options_ask_for_tcp_alone() {
    let address =
        server(|asked, is_tcp| if is_tcp { found(asked) } else { reply(asked, 0x8183, &[]) }).await;
    assert!(configured("", &[address]).services(NAME).await.is_err());
    for option in ["use-vc", "usevc", "tcp"] {
        let resolver = configured(&format!("options edns0 {option}"), &[address]);
        assert_eq!(resolver.services(NAME).await.unwrap()[0].host, "a.example.org", "{option}");
    }
}

#[tokio::test]
async fn a_server_is_asked_as_often_as_the_options_say() {
    let (udp, _tcp) = sockets().await;
    let resolver = configured("options attempts:4 timeout:30", &[udp.local_addr().unwrap()]);
    let answering = async {
        let mut bytes = [0; 512];
        for attempt in 1..=4 {
            let (length, client) = udp.recv_from(&mut bytes).await.unwrap();
            let asked = &bytes[..length];
            let response = if attempt < 4 { reply(asked, 0x8182, &[]) } else { found(asked) };
            udp.send_to(&response, client).await.unwrap();
        }
    };
    let name = format!("{NAME}.");
    let asking = async { resolver.services(&name).await.unwrap() };
    assert_eq!(tokio::join!(asking, answering).0[0].host, "a.example.org");
}

#[test]
fn a_response_must_repeat_its_question_in_any_case() {
    let question = message::question(7, NAME).unwrap();
    let other = message::question(7, "_etcd-server._tcp.example.org").unwrap();
    assert_eq!(services(&question, &found(&other)).unwrap_err(), Fault::Stranger);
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

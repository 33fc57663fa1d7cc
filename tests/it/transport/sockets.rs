//! HTTP versions, socket types, connection limits and shutdown of listeners.

use tokio_rustls::TlsConnector;

use super::*;
use crate::support::cluster::address::reserve;

#[tokio::test]
async fn both_protocols_are_served_on_one_port_and_know_the_client() {
    let pki = Fixture::new();
    let server = Server::start(pki.server()).await;
    let response = get(&server, &pki.client("client")).await;
    assert_eq!(response.as_deref(), Ok("client HTTP/2.0 tls=true"));
    let material = Material::load(&pki.client("bob"), &TlsLimits::default()).unwrap();
    for protocols in [vec![], vec![b"http/1.1".to_vec()], vec![b"h2".to_vec()]] {
        let mut config = material.client_config(false).unwrap();
        config.alpn_protocols.clone_from(&protocols);
        let stream = dial(&server.url, Some(&Arc::new(config))).await.unwrap();
        if protocols == [b"h2".to_vec()] {
            assert_eq!(http2(stream).await.as_deref(), Ok("bob HTTP/2.0 tls=true"));
        } else {
            let response = http1(stream).await;
            assert!(response.ends_with("bob HTTP/1.1 tls=true"), "{protocols:?}: {response}");
        }
    }
}

#[tokio::test]
async fn plaintext_on_a_tls_port_is_refused_and_counted() {
    let pki = Fixture::new();
    let server = Server::start(pki.server()).await;
    let response = http1(TcpStream::connect(&server.address).await.unwrap()).await;
    assert_eq!(response, "");
    assert!(http2(TcpStream::connect(&server.address).await.unwrap()).await.is_err());
    while server.failures("plaintext") < 2 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn encryption_on_a_plain_port_is_refused() {
    let pki = Fixture::new();
    let urls = vec!["http://127.0.0.1:0".to_owned()];
    let server = Server::start_with(Setup { urls, ..Setup::default() }).await;
    let url: Url = format!("https://{}", server.address).parse().unwrap();
    let encrypted = Server { url, ..server };
    assert!(get(&encrypted, &pki.anonymous()).await.is_err());
    encrypted.failed_for("tls_on_plaintext").await;
}

#[tokio::test]
async fn plain_and_encrypted_can_share_a_port() {
    let pki = Fixture::new();
    let address = reserve();
    pki.pki.issue("server", Purpose::Server, &[&address.ip().to_string()], valid());
    let urls = ["http", "https"].map(|scheme| format!("{scheme}://{address}")).to_vec();
    let setup = Setup { urls, tls: Some(pki.server()), ..Setup::default() };
    let mut server = Server::start_with(setup).await;
    let plain = http2(TcpStream::connect(&server.address).await.unwrap()).await;
    assert_eq!(plain.as_deref(), Ok("nobody HTTP/2.0 tls=false"));
    server.url = format!("https://{}", server.address).parse().unwrap();
    let encrypted = get(&server, &pki.client("client")).await;
    assert_eq!(encrypted.as_deref(), Ok("client HTTP/2.0 tls=true"));
}

#[tokio::test]
async fn unix_sockets_are_served_and_left_overs_replaced() {
    let pki = Fixture::new();
    let path = pki.path("etcd.sock");
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    assert!(path.exists(), "a left-over socket");
    // A child that another test is starting holds a copy of the socket until its `exec`.
    comes_true("the socket to close", async || tokio::net::UnixStream::connect(&path).await.err())
        .await;
    let urls = vec![format!("unixs://{}", path.display())];
    let server =
        Server::start_with(Setup { urls, tls: Some(pki.server()), ..Setup::default() }).await;
    let response = get(&server, &pki.client("client")).await;
    assert_eq!(response.as_deref(), Ok("client HTTP/2.0 tls=true"));
    let again = bind_all(std::slice::from_ref(&server.url), BindOptions::default()).await;
    assert!(again.unwrap_err().to_string().contains("address already in use"));
    let file: Url = format!("unix://{}", pki.path("ca.crt").display()).parse().unwrap();
    let error = bind_all(&[file], BindOptions::default()).await.unwrap_err();
    assert!(error.to_string().contains("not a socket"), "{error}");
    assert!(server.supervisor.shutdown(Duration::from_secs(10)).await.is_empty());
    assert!(!path.exists(), "removed with the listener");
}

#[tokio::test]
async fn half_open_handshakes_end_and_make_room() {
    let pki = Fixture::new();
    let handshake_deadline = Duration::from_millis(100);
    let limits = Limits { handshake_deadline, max_handshakes: 2, ..Limits::default() };
    let setup = Setup { tls: Some(pki.server()), limits, ..Setup::default() };
    let server = Server::start_with(setup).await;
    let silent = comes_true("strangers not to lock us out", async || {
        let mut silent = Vec::new();
        for byte in [0x16, 0x16, 0x16, b'G'] {
            let mut stream = TcpStream::connect(&server.address).await.unwrap();
            stream.write_all(&[byte]).await.unwrap();
            silent.push(stream);
        }
        let client = pki.client("client");
        is_served_in_time(handshake_deadline, &server, &client).await.then_some(silent)
    })
    .await;
    while server.failures("timeout") < 4 {
        tokio::task::yield_now().await;
    }
    for mut stream in silent {
        // The server has closed the connection, with EOF or a reset.
        assert!(matches!(stream.read(&mut [0; 1]).await, Ok(0) | Err(_)));
    }
}

#[tokio::test]
async fn a_client_that_is_silent_after_the_handshake_times_out() {
    let pki = Fixture::new();
    let handshake_deadline = Duration::from_secs(2);
    let limits = Limits { handshake_deadline, ..Limits::default() };
    let tls = Some(pki.open_server("server"));
    let server =
        Server::start_with(Setup { tls, limits: limits.clone(), ..Setup::default() }).await;
    let material = Material::load(&pki.anonymous(), &TlsLimits::default()).unwrap();
    let config = Arc::new(material.client_config(false).unwrap());
    let stream = TcpStream::connect(&server.address).await.unwrap();
    let name = "localhost".try_into().unwrap();
    let mut silent = TlsConnector::from(config).connect(name, stream).await.unwrap();
    let urls = vec!["http://127.0.0.1:0".to_owned()];
    let plain = Server::start_with(Setup { urls, limits, ..Setup::default() }).await;
    let mut half = TcpStream::connect(&plain.address).await.unwrap();
    half.write_all(b"PRI * HTTP/2.0\r\n").await.unwrap();
    // Read past the server's SETTINGS until it closes the connection, with EOF or a reset.
    let _ = silent.read_to_end(&mut Vec::new()).await;
    let _ = half.read_to_end(&mut Vec::new()).await;
    server.failed_for("timeout").await;
    assert_eq!(plain.failures("timeout"), 0, "no handshake was to be made there");
    comes_true("a client that speaks to be served", async || {
        is_served_in_time(handshake_deadline, &server, &pki.anonymous()).await.then_some(())
    })
    .await;
}

#[tokio::test]
async fn too_many_connections_are_closed() {
    let limits =
        Limits { connections: etcd::transport::ConnectionPool::new(1), ..Limits::default() };
    let urls = vec!["http://127.0.0.1:0".to_owned()];
    let server = Server::start_with(Setup { urls, limits, ..Setup::default() }).await;
    let first = TcpStream::connect(&server.address).await.unwrap();
    let mut second = TcpStream::connect(&server.address).await.unwrap();
    assert!(matches!(second.read(&mut [0; 1]).await, Ok(0) | Err(_)));
    assert!(http1(first).await.ends_with("nobody HTTP/1.1 tls=false"));
}

#[tokio::test]
async fn stopping_lets_requests_finish_and_takes_no_new_ones() {
    let urls = vec!["http://127.0.0.1:0".to_owned()];
    let server = Server::start_with(Setup { urls, ..Setup::default() }).await;
    let mut stream = TcpStream::connect(&server.address).await.unwrap();
    let head = b"POST / HTTP/1.1\r\nHost: etcd\r\nContent-Length: 5\r\n\r\n";
    stream.write_all(head).await.unwrap();
    let gauge = server.registry.gauge_vec("etcd_rs_network_connections", "", &["listener"]);
    while gauge.with_label_values(&["client"]).get() == 0 {
        tokio::task::yield_now().await;
    }
    let supervisor = server.supervisor.clone();
    let mut stopping = JoinSet::new();
    stopping.spawn(async move { supervisor.shutdown(Duration::from_secs(30)).await });
    while TcpStream::connect(&server.address).await.is_ok() {
        tokio::task::yield_now().await;
    }
    stream.write_all(b" done").await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.ends_with("nobody HTTP/1.1 tls=false done"), "{response}");
    assert!(stopping.join_next().await.unwrap().unwrap().is_empty(), "nothing overran");
}

#[tokio::test]
async fn an_encrypted_url_without_a_certificate_is_refused_at_start() {
    let url: Url = "https://127.0.0.1:0".parse().unwrap();
    let bound = bind_all(&[url], BindOptions::default()).await.unwrap().remove(0);
    let serving = Serving {
        name: "client",
        credentials: None,
        limits: Limits::default(),
        memory: Memory::default(),
        client_time: None,
        metrics: Metrics::new(&Registry::new()),
        supervisor: Supervisor::new(),
        stage: Stage::Serving,
    };
    let error = serve(bound, serving, service_fn(echo_identity)).unwrap_err().to_string();
    assert!(error.contains("--cert-file, --key-file"), "{error}");
}

#[tokio::test]
async fn a_connection_leaves_from_the_requested_source_address() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url: Url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
    let source = "127.0.0.9".parse().unwrap();
    let _connection = etcd::transport::dial_from(&url, None, Some(source)).await.unwrap();
    assert_eq!(listener.accept().await.unwrap().1.ip(), source);
    let other_family = etcd::transport::dial_from(&url, None, "::1".parse().ok()).await;
    assert!(other_family.err().unwrap().to_string().contains("family as the local address ::1"));
}

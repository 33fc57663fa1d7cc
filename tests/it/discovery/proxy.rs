//! `--discovery-proxy`: discovery requests go through an HTTP proxy.

use std::io::{BufRead, BufReader, Write, copy};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;

use super::members::{Starting, serving};
use crate::support::pki::Pki;
use crate::support::reference;
use crate::support::server::{Kind, Server};

/// An HTTP proxy that records the heads of the requests it receives.
struct Proxy {
    address: String,
    heads: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let heads = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&heads);
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let seen = Arc::clone(&seen);
                thread::spawn(move || pass(client, &seen));
            }
        });
        Self { address, heads }
    }

    fn heads(&self) -> Vec<String> {
        self.heads.lock().unwrap().clone()
    }
}

fn pass(mut client: TcpStream, seen: &Mutex<Vec<String>>) {
    let mut reader = BufReader::new(client.try_clone().unwrap());
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head).unwrap_or(0) == 0 {
            return;
        }
    }
    seen.lock().unwrap().push(head.clone());
    let target = head.split(' ').nth(1).unwrap().to_owned();
    let is_tunnel = head.starts_with("CONNECT ");
    let authority = target.trim_start_matches("http://").split('/').next().unwrap();
    let mut server = TcpStream::connect(authority).unwrap();
    if is_tunnel {
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
    } else {
        let path = target.replacen(&format!("http://{authority}"), "", 1);
        server.write_all(head.replacen(&target, &path, 1).as_bytes()).unwrap();
    }
    let mut responses = server.try_clone().unwrap();
    thread::spawn(move || {
        let _ended = copy(&mut responses, &mut client);
        let _closed = client.shutdown(Shutdown::Both);
    });
    let _ended = copy(&mut reader, &mut server);
    let _closed = server.shutdown(Shutdown::Both);
}

/// Starts a single member that uses a discovery URL through a proxy, and waits until it serves.
fn start(member: &Kind, pki: &Pki, url: &str, proxy: &str) {
    let flags = [format!("--discovery={url}"), format!("--discovery-proxy={proxy}")];
    let mut starting = Starting::new(member, "a", &flags);
    starting.command.env("SSL_CERT_FILE", pki.file("ca.crt"));
    serving(&mut starting.start());
}

#[test]
fn requests_go_through_the_proxy_in_plaintext_and_encrypted() {
    let pki = Pki::new();
    let files = ["cert", "key"].map(|kind| {
        let ending = if kind == "cert" { "crt" } else { "key" };
        format!("--{kind}-file={}", pki.file(&format!("server.{ending}")).display())
    });
    let members = [Some(Kind::Ours), reference::optional().map(Kind::Reference)];
    for scheme in ["http", "https"] {
        let files: Vec<&str> =
            files.iter().map(String::as_str).filter(|_| scheme == "https").collect();
        let service = Server::start_command(&["discovery", "serve"], scheme, &files);
        for member in members.iter().flatten() {
            let new = Command::new("curl")
                .args(["-s", "--cacert", pki.file("ca.crt").to_str().unwrap()])
                .arg(format!("{}/new?size=1", service.url()))
                .output();
            let url = String::from_utf8(new.unwrap().stdout).unwrap();
            assert!(url.starts_with(&service.url()), "{url}");
            let proxy = Proxy::start();
            start(member, &pki, &url, &format!("a:b@{}", proxy.address));
            let heads = proxy.heads();
            let first = match scheme {
                "http" => format!("GET {url}/_config/size"),
                _ => format!("CONNECT {} ", service.address()),
            };
            assert!(heads[0].starts_with(&first), "{heads:?}");
            let login = heads[0].to_lowercase().contains("proxy-authorization: basic ytpi");
            assert!(login, "{heads:?}");
        }
    }
}

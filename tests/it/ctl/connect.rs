//! How `etcdctl` connects: settings, several endpoints, and the hints for unreachable servers.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use etcd::types::version::Level;

use crate::support::command::CommandOutput;
use crate::support::pki::{Pki, valid};
use crate::support::process::Process;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;
use crate::support::{own_network, reference};

fn etcdctl_with(words: &[&str]) -> Command {
    let mut command = Kind::Ours.command("etcdctl");
    command.args(words);
    command
}

/// Runs a command; returns its exit code, standard output and standard error.
fn ended(command: &mut Command) -> (Option<i32>, String, String) {
    let output = CommandOutput::run(command);
    (output.code, output.stdout, output.stderr)
}

#[test]
fn flags_hold_over_variables_and_variables_over_the_users_file() {
    let server = Server::start(&Kind::Ours);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("etcdctl/config.yml");
    std::fs::create_dir(file.parent().unwrap()).unwrap();
    let run = |text: &str, variable: &str, words: &[&str]| {
        std::fs::write(&file, text).unwrap();
        let mut command = etcdctl_with(words);
        command.env("XDG_CONFIG_HOME", dir.path()).env("ETCDCTL_ENDPOINTS", variable);
        ended(&mut command)
    };
    let dead = "127.0.0.1:1";
    let live = format!("--endpoints={}", server.address());
    assert_eq!(run("endpoints: [127.0.0.1:1]\n", dead, &[&live, "put", "a", "b"]).1, "OK\n");
    let file_only = format!("# mine\nendpoints: {}\nwrite-out: fields\n", server.address());
    assert!(run(&file_only, "", &["get", "a"]).1.contains("\"Value\" : \"b\"\n"));
    let text = file_only.replace(server.address(), dead);
    assert_eq!(run(&text, server.address(), &["get", "a", "-w", "simple"]).1, "a\nb\n");
    let debug = run(&file_only, "", &["get", "a", "--debug", "--hex"]).2;
    let output = format!("ETCDCTL_WRITE_OUT=fields # file {}:3\n", file.display());
    assert!(debug.contains(&output), "{debug}");
    assert!(debug.contains("\nETCDCTL_HEX=true # flag --hex\n"), "{debug}");
    let (code, _, output) = run("endpoint: x\n", "", &["get", "a"]);
    let expected =
        format!("Error: {}:1: unknown key endpoint; did you mean endpoints?\n", file.display());
    assert_eq!((code, output), (Some(128), expected));
    // An invalid settings file does not break `version`.
    assert_eq!(run("endpoint: x\n", "", &["version"]).0, Some(0));
}

#[test]
fn on_a_node_with_its_own_certificates_no_flags_are_needed() {
    // The script runs in a mount namespace with its own `/etc`.
    let script = "
mkdir copy; cp /etc/hosts /etc/passwd /etc/nsswitch.conf copy/ 2>/dev/null || true
mount -t tmpfs none /etc; cp copy/* /etc/; mkdir /etc/etcd
./etcd cert init --name db1 --config-out /etc/etcd/etcd.conf.yml --data-dir data \\
  --listen-client-urls https://127.0.0.1:3379 --advertise-client-urls https://127.0.0.1:3379 > /dev/null
./etcd --config-file /etc/etcd/etcd.conf.yml > etcd.log 2>&1 &
until grep -q 'ready to serve client requests' etcd.log; do
  kill -0 $! 2>/dev/null || { cat etcd.log >&2; exit 1; }; done
./etcdctl put foo bar
./etcdctl --debug get foo --print-value-only 2>&1 | grep -v '# default'
./etcd cert init --pki-dir other > /dev/null
./etcdctl --endpoints https://127.0.0.1:3379 --cacert other/ca.crt --command-timeout 3s get foo 2>&1 | grep -v '^{' || true
chmod 0 /etc/etcd/pki/clients/admin.key; rm /etc/etcd/pki/clients/admin.key
./etcdctl --debug --command-timeout 100ms get foo 2>&1 | grep ENDPOINTS
kill $!; wait $! || true
";
    let programs = ["etcd", "etcdctl"].map(|name| (name, Kind::Ours.program(name)));
    let Some(printed) = own_network::run(script, &programs) else { return };
    let expected = "OK
ETCDCTL_CACERT=/etc/etcd/pki/ca.crt # follows from /etc/etcd/pki
ETCDCTL_CERT=/etc/etcd/pki/clients/admin.crt # follows from /etc/etcd/pki
ETCDCTL_DEBUG=true # flag --debug
ETCDCTL_ENDPOINTS=[https://127.0.0.1:3379] # follows from /etc/etcd/pki
ETCDCTL_KEY=/etc/etcd/pki/clients/admin.key # follows from /etc/etcd/pki
bar
hint: https://127.0.0.1:3379: the server's certificate is from a CA that is not trusted here; \
pass the CA's certificate with --cacert (`etcd init` names that file ca.crt)
Error: context deadline exceeded
ETCDCTL_ENDPOINTS=[127.0.0.1:2379] # default
";
    assert_eq!(printed, expected);
}

/// Timeouts longer than any test, so a command that exits cannot have waited for them.
const NO_TIMEOUTS: [&str; 2] = ["--dial-timeout=1h", "--command-timeout=1h"];

#[test]
fn endpoints_that_hang_refuse_or_are_gone_hold_nothing_up() {
    let server = Server::start(&Kind::Ours);
    // This listener accepts connections and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = silent.local_addr().unwrap().to_string();
    let endpoints = format!("--endpoints={silent},127.0.0.1:1,{}", server.address());
    // Repeat, because the first endpoint is chosen at random.
    for _ in 0..6 {
        let put =
            ended(&mut etcdctl_with(&[&NO_TIMEOUTS[..], &[&endpoints, "put", "a", "b"]].concat()));
        assert_eq!((put.0, put.1.as_str()), (Some(0), "OK\n"), "{put:?}");
    }
}

#[test]
fn endpoints_share_the_work() {
    let servers = [Server::start(&Kind::Ours), Server::start(&Kind::Ours)];
    for (name, server) in ["one\n", "two\n"].iter().zip(&servers) {
        let endpoints = format!("--endpoints={}", server.address());
        assert_eq!(ended(&mut etcdctl_with(&[&endpoints, "put", "name", name.trim()])).0, Some(0));
    }
    let both = format!("--endpoints={},{}", servers[0].address(), servers[1].address());
    let get_name = || ended(&mut etcdctl_with(&[&both, "get", "name", "--print-value-only"])).1;
    for name in ["one\n", "two\n"] {
        eventually("a response from each", || (get_name() == name).then_some(()));
    }
}

#[test]
fn a_watch_goes_on_at_another_endpoint() {
    let mut servers = [Server::start(&Kind::Ours), Server::start(&Kind::Ours)];
    let put = |server: &Server, value: &str| {
        let endpoints = format!("--endpoints={}", server.address());
        assert_eq!(ended(&mut etcdctl_with(&[&endpoints, "put", "k", value])).0, Some(0));
    };
    put(&servers[0], "from 0");
    put(&servers[1], "from 1");
    let both = format!("--endpoints={},{}", servers[0].address(), servers[1].address());
    let mut watch = Process::start(&mut etcdctl_with(&[&both, "watch", "k", "--rev=1"]));
    let first: usize = watch.wait_line("the first event", |line| {
        line.strip_prefix("from ").and_then(|n| n.parse().ok())
    });
    put(&servers[1 - first], "second");
    servers[first].process.kill();
    watch.wait_line("an event of the other", |line| (line == "second").then_some(()));
    let expected = ["PUT", "k", &format!("from {first}"), "PUT", "k", "second"];
    assert_eq!(watch.printed(), expected, "nothing twice, nothing lost");
}

/// The hints a failed command gives.
fn hints(words: &[&str]) -> Vec<String> {
    let (code, out, err) = ended(&mut etcdctl_with(words));
    assert_eq!((code, out.as_str()), (Some(1), ""), "{err}");
    assert!(err.ends_with("Error: context deadline exceeded\n"), "{err}");
    let hints = err.lines().filter_map(|line| line.strip_prefix("hint: "));
    hints.map(str::to_owned).collect()
}

/// Asserts that every hint for the unreachable `endpoint` gives `reason`.
fn is_explained(endpoint: &str, flags: &[String], reason: &str) {
    let endpoints = format!("--endpoints={endpoint}");
    let mut words =
        vec![endpoints.as_str(), "--dial-timeout=1s", "--command-timeout=2s", "get", "a"];
    words.extend(flags.iter().map(String::as_str));
    let given = hints(&words);
    let name = endpoint.split(',').next().unwrap();
    assert!(!given.is_empty(), "no hint at {endpoint}, expected {reason}");
    for hint in given {
        assert!(hint.starts_with(name) && hint.contains(reason), "{hint}\nexpected: {reason}");
    }
}

#[test]
fn refusals_of_tls_are_explained() {
    let pki = Pki::new();
    let flags = [pki.server_flags(), vec![format!("--client-crl-file={}", revoked(&pki))]].concat();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let plain = Server::start(&Kind::Ours);
    let secure = Server::start_with(&Kind::Ours, "https", &flags);
    let other = Pki::new();
    other.issue("server", etcd::certs::Purpose::Server, &["elsewhere.example"], valid());
    let of_other = other.server_flags();
    let of_other: Vec<&str> = of_other.iter().map(String::as_str).collect();
    let misnamed = Server::start_with(&Kind::Ours, "https", &of_other);
    let other_ca = format!("--cacert={}", other.file("ca.crt").display());
    let file = |name: &str| pki.file(name).display().to_string();
    let ca = format!("--cacert={}", file("ca.crt"));
    let stranger = format!("--cacert={}", file("stranger.crt"));
    let pair = |name: &str| {
        [
            format!("--cert={}", file(&format!("{name}.crt"))),
            format!("--key={}", file(&format!("{name}.key"))),
        ]
    };
    let http = |server: &Server| format!("http://{}", server.address());
    let cases = [
        (secure.url(), vec![stranger], "CA that is not trusted here"),
        (misnamed.url(), vec![other_ca], "the server's certificate is for elsewhere.example"),
        (secure.url(), vec![ca.clone()], "the server demands a client certificate"),
        (
            secure.url(),
            [std::slice::from_ref(&ca), &pair("unknown")].concat(),
            "does not trust the CA of --cert",
        ),
        (
            secure.url(),
            [std::slice::from_ref(&ca), &pair("expired")].concat(),
            "the certificate in --cert has expired",
        ),
        (
            secure.url(),
            [std::slice::from_ref(&ca), &pair("client")].concat(),
            "the certificate in --cert was revoked",
        ),
        (
            plain.url().replace("http", "https"),
            vec![ca],
            "the server speaks plaintext on this port",
        ),
        (http(&secure), vec![], "the server expects TLS, and the endpoint is plaintext"),
        (
            format!("{},{}", http(&secure), http(&secure)),
            vec![],
            "the server expects TLS, and the endpoint is plaintext",
        ),
        ("127.0.0.1:1".to_owned(), vec![], "nothing listens there"),
    ];
    // Each command waits for its timeout.
    std::thread::scope(|scope| {
        for (endpoint, flags, reason) in &cases {
            scope.spawn(|| is_explained(endpoint, flags, reason));
        }
    });
}

/// etcdctl 3.5 ignores `--insecure-skip-tls-verify` without another TLS flag, even for
/// `https`.
#[test]
fn insecure_skip_tls_verify_works_with_an_https_endpoint_alone() {
    let pki = Pki::new();
    let flags = pki.server_flags();
    let flags: Vec<&str> = flags.iter().take(2).map(String::as_str).collect();
    let server = Server::start_with(&Kind::Ours, "https", &flags);
    let endpoints = format!("--endpoints={}", server.url());
    let limits = ["--dial-timeout=1s", "--command-timeout=2s"];
    let words = [&endpoints, "--insecure-skip-tls-verify", "put", "a", "b"];
    assert_eq!(ended(etcdctl_with(&words).args(NO_TIMEOUTS)).1, "OK\n");
    // TLS is not used if neither the endpoint's scheme nor a flag selects it.
    let plain = format!("--endpoints={}", server.address());
    let words = [&limits[..], &[&plain, "--insecure-skip-tls-verify", "put", "a", "b"]].concat();
    assert_eq!(ended(&mut etcdctl_with(&words)).0, Some(1));
    let Some(dir) = reference::optional() else { return };
    let mut theirs = Command::new(dir.join("etcdctl"));
    let (code, timeouts) = match reference::level() {
        Level::V3_5 => (1, limits),
        Level::V3_7 => (0, NO_TIMEOUTS),
    };
    let words =
        [&timeouts[..], &[&endpoints, "--insecure-skip-tls-verify", "put", "a", "b"]].concat();
    assert_eq!(ended(theirs.env_clear().args(words)).0, Some(code), "fixed in etcd meanwhile?");
}

/// etcd's `--auto-tls` certificates are self-signed with P-521 keys, and work as their own CA.
#[test]
#[ignore = "needs real etcd"]
fn a_server_with_automatic_certificates_is_explained_and_reached() {
    let dir = reference::folder();
    let server = Server::start_with(&Kind::Reference(dir), "https", &["--auto-tls"]);
    let flags = vec!["--insecure-transport=false".to_owned()];
    is_explained(&server.url(), &flags, "--cacert");
    let endpoints = format!("--endpoints={}", server.url());
    let own = server.home().join("data/fixtures/client/cert.pem");
    for trust in ["--insecure-skip-tls-verify", &format!("--cacert={}", own.display())] {
        let words = [endpoints.as_str(), trust, "put", "a", "b"];
        assert_eq!(ended(&mut etcdctl_with(&words)).1, "OK\n", "{trust}");
    }
}

/// Writes a CRL that revokes the certificate `client`, and returns its path.
fn revoked(pki: &Pki) -> String {
    let path: &Path = &pki.revoke("client");
    path.display().to_string()
}

#[test]
fn endpoint_health_blames_no_firewall_for_a_missing_quorum() {
    // A member that starts without a quorum treats its port like this.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = silent.local_addr().unwrap().to_string();
    let server = Server::start(&Kind::Ours);
    let peer = format!("--peer-urls=http://{silent}");
    let add = ["--endpoints", server.address(), "member", "add", "absent", &peer];
    assert_eq!(ended(etcdctl_with(&add).args(NO_TIMEOUTS)).0, Some(0));
    for (endpoint, hint) in [
        (&*silent, "waits for a quorum"),
        (server.address(), "the test read timed out waiting for a quorum"),
    ] {
        let mut health = etcdctl_with(&["endpoint", "health", "--endpoints", endpoint]);
        health.args(["--dial-timeout=500ms", "--command-timeout=1s"]);
        let said = eventually(hint, || Some(ended(&mut health).2).filter(|it| it.contains(hint)));
        assert!(!said.contains("firewall"), "{said}");
    }
}

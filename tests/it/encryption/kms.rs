//! Master keys in a key service that speaks Kubernetes' KMS v2 protocol.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use etcd::proto::kms::key_management_service_server::{
    KeyManagementService, KeyManagementServiceServer,
};
use etcd::proto::kms::{
    DecryptRequest, DecryptResponse, EncryptRequest, EncryptResponse, StatusRequest, StatusResponse,
};
use tokio::net::UnixListener;
use tokio::runtime::Runtime;
use tonic::{Code, Request, Response, Status};

use crate::support::home::Home;
use crate::support::process::Process;

const KEY: &str = "--encryption-key=kms:kms.sock";
const ANNOTATION: &str = "index.kms.example.org";

struct State {
    status: StatusResponse,
    /// What was encrypted, and under which key ID. An annotation carries the index.
    vault: Vec<(String, Bytes)>,
    may_decrypt: bool,
    /// The methods whose next call fails with `outage_code`.
    outages: Vec<&'static str>,
    outage_code: Code,
}

impl State {
    fn check_is_available(&mut self, method: &str) -> Result<(), Status> {
        let Some(position) = self.outages.iter().position(|it| *it == method) else {
            return Ok(());
        };
        self.outages.remove(position);
        Err(Status::new(self.outage_code, "the vault is restarting"))
    }
}

type Fault = fn(&mut State);

#[derive(Clone)]
struct Plugin(Arc<Mutex<State>>);

#[tonic::async_trait]
impl KeyManagementService for Plugin {
    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let mut state = self.0.lock().unwrap();
        state.check_is_available("Status")?;
        let mut status = state.status.clone();
        if state.check_is_available("healthz").is_err() {
            status.healthz = "throttled".into();
        }
        Ok(Response::new(status))
    }

    async fn encrypt(
        &self,
        request: Request<EncryptRequest>,
    ) -> Result<Response<EncryptResponse>, Status> {
        let mut state = self.0.lock().unwrap();
        state.check_is_available("Encrypt")?;
        let key_id = state.status.key_id.clone();
        let index = state.vault.len() as u8;
        state.vault.push((key_id.clone(), request.into_inner().plaintext));
        let annotations = [(ANNOTATION.to_owned(), vec![index].into())].into();
        Ok(Response::new(EncryptResponse { ciphertext: "opaque".into(), key_id, annotations }))
    }

    async fn decrypt(
        &self,
        request: Request<DecryptRequest>,
    ) -> Result<Response<DecryptResponse>, Status> {
        let mut state = self.0.lock().unwrap();
        let request = request.into_inner();
        state.check_is_available("Decrypt")?;
        let is_valid =
            state.may_decrypt && request.ciphertext == "opaque" && !request.uid.is_empty();
        match state.vault.get(usize::from(request.annotations[ANNOTATION][0])) {
            Some((key_id, plaintext)) if is_valid && *key_id == request.key_id => {
                Ok(Response::new(DecryptResponse { plaintext: plaintext.clone() }))
            }
            _ => Err(Status::permission_denied("access\ndenied")),
        }
    }
}

impl Plugin {
    fn new() -> Self {
        let status =
            StatusResponse { version: "v2".into(), healthz: "ok".into(), key_id: "one".into() };
        let state = State {
            status,
            vault: Vec::new(),
            may_decrypt: true,
            outages: Vec::new(),
            outage_code: Code::Unavailable,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Serves until the runtime is dropped.
    fn serve(&self, socket: &Path) -> Runtime {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.unwrap();
        let listener = runtime.block_on(async { UnixListener::bind(socket).unwrap() });
        let incoming = futures::stream::poll_fn(move |context| {
            listener.poll_accept(context).map(|accepted| Some(accepted.map(|(stream, _)| stream)))
        });
        let service = KeyManagementServiceServer::new(self.clone());
        runtime.spawn(tonic::transport::Server::builder().serve_with_incoming(service, incoming));
        runtime
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.0.lock().unwrap());
    }
}

#[test]
fn a_member_waits_for_its_key_service_and_follows_its_rotation() {
    let home = Home::with_keys();
    let plugin = Plugin::new();
    let mut process =
        Process::start(&mut home.daemon_with(&format!("{KEY} --encryption-kms-timeout=5m")));
    process
        .wait_line("the wait", |line| line.contains("waiting for the key service").then_some(()));
    let serving = plugin.serve(&home.path("kms.sock"));
    drop(home.serving(process).with_secrets());
    assert!(!home.exposes("data"));
    assert_eq!(home.key_id("data").as_deref(), Some("kms:one"));
    home.ok(&format!("etcdutl wal verify --data-dir=data {KEY}"));

    plugin.change(|state| state.status.key_id = "two \"2\"\n".into());
    let member = home.start(KEY);
    // A running member does not need the service.
    drop(serving);
    member.assert_has_secrets();
    let status = member.etcdctl("endpoint encryption");
    assert!(status.ends_with(", encrypted, kms:two%20%222%22%0A\n"), "{status}");
    drop(member);

    plugin.change(|state| state.vault[0].0 = "retired".into());
    let _serving = plugin.serve(&home.path("other.sock"));
    home.start("--encryption-key=a.key --encryption-old-keys=kms:other.sock").assert_has_secrets();
    // The service of an old key may be gone.
    home.start("--encryption-key=a.key --encryption-old-keys=kms:kms.sock").assert_has_secrets();
}

#[test]
fn a_key_service_on_an_abstract_socket_is_called_again_while_it_is_unavailable() {
    let home = Home::with_keys();
    let plugin = Plugin::new();
    let name = home.path("kms").display().to_string();
    let _serving = plugin.serve(Path::new(&format!("\0{name}")));
    let key = format!("--encryption-key=kms:unix:///@{name}");
    plugin.change(|state| state.outages = vec!["Status", "Encrypt", "Decrypt"]);
    drop(home.start(&key).with_secrets());
    plugin.change(|state| state.outages.push("Decrypt"));
    home.start(&key).assert_has_secrets();
    plugin.change(|state| assert!(state.outages.is_empty()));

    plugin.change(|state| state.outages = vec!["Decrypt"; 1000]);
    let error = home.refusal(&format!("{key} --encryption-kms-timeout=2s"));
    assert!(error.contains("the key service at @"), "{error}");
}

#[test]
fn a_key_service_that_throttles_or_fails_briefly_is_called_again() {
    let home = Home::with_keys();
    let plugin = Plugin::new();
    let _serving = plugin.serve(&home.path("kms.sock"));
    let fail = |code: Code, methods: &[&'static str]| {
        plugin.change(|state| {
            assert!(state.outages.is_empty(), "{:?}", state.outages);
            state.outage_code = code;
            state.outages = methods.to_vec();
        });
    };
    fail(Code::ResourceExhausted, &["Status", "Encrypt", "Decrypt"]);
    home.start(KEY).with_secrets().etcdctl("snapshot save s.db");
    fail(Code::Unknown, &["Decrypt"]);
    home.start(KEY).assert_has_secrets();
    fail(Code::Internal, &["healthz", "Encrypt"]);
    home.ok(&format!("etcdutl snapshot restore s.db --data-dir=new {KEY}"));
    plugin.change(|state| assert!(state.outages.is_empty()));
}

#[test]
fn a_change_to_a_key_file_and_back_gives_a_new_data_key() {
    let home = Home::with_keys();
    let plugin = Plugin::new();
    let _serving = plugin.serve(&home.path("kms.sock"));
    home.start(KEY).with_secrets().etcdctl("snapshot backup daily --max-disk-percent=0");
    let earlier = super::backups::age_by_a_year(&home);
    drop(home.start("--encryption-key=a.key --encryption-old-keys=kms:kms.sock"));
    drop(home.start(&format!("{KEY} --encryption-old-keys=a.key")));
    plugin.change(|state| {
        let [first, first_of_backups, second, _] = &mut state.vault[..] else {
            panic!("not a data key and a key for backups, twice")
        };
        assert_ne!(first.1, second.1);
        first.0 = "retired".into();
        first_of_backups.0 = "retired".into();
    });
    let member = home.start(KEY);
    member.assert_has_secrets();
    member.etcdctl("snapshot backup daily --max-disk-percent=0");
    home.ok(&format!("etcdutl snapshot status {earlier} {KEY}"));
    assert!(!home.exposes("data") && !home.exposes("daily"));
}

#[test]
fn a_key_service_that_is_down_or_silent_is_one_line() {
    let home = Home::with_keys();
    drop(home.start(""));
    let silent = std::os::unix::net::UnixListener::bind(home.path("silent.sock")).unwrap();
    let error = home.refusal("--encryption-key=kms:silent.sock --encryption-kms-timeout=100ms");
    assert!(error.contains("silent.sock did not respond to Status in 100ms"), "{error}");
    drop(silent);
    let error = home.refusal(&format!("{KEY} --encryption-kms-timeout=100ms"));
    assert!(error.starts_with("the key service at kms.sock "), "{error}");
    assert_eq!(home.key_id("data"), None);
}

#[test]
fn a_key_service_that_would_lose_the_data_is_refused() {
    let home = Home::with_keys();
    home.start("").with_secrets().etcdctl("snapshot save s.db");
    let faults: [(Fault, &str); 4] = [
        (|state| state.status.version = "v1beta1".into(), "use a plugin for KMS v2"),
        (|state| state.status.healthz = "sealed".into(), "is not healthy (\"sealed\")"),
        (|state| state.status.key_id.clear(), "a key ID of 0 bytes"),
        (|state| state.may_decrypt = false, "refused Decrypt (\"access\\ndenied\")"),
    ];
    let restore = "etcdutl snapshot restore s.db --data-dir=new --encryption-key=kms";
    for (number, (fault, expected)) in faults.into_iter().enumerate() {
        let plugin = Plugin::new();
        plugin.change(fault);
        let _serving = plugin.serve(&home.path(&format!("{number}.sock")));
        let error = home.error(&format!("{restore}:{number}.sock"));
        assert!(error.contains(expected), "{error}");
        assert!(!home.path("new").exists() && !home.path("new.unfinished").exists());
    }
    let error = home.error(&format!("{restore}:none.sock"));
    assert!(error.contains("is unavailable (\"No such file"), "{error}");
}

#[test]
#[ignore = "needs the programs of tests/clients/build"]
fn a_go_plugin_on_the_server_of_kubernetes_holds_the_key() {
    let home = Home::with_keys();
    let clients = PathBuf::from(std::env::var_os("ETCD_CLIENTS_DIR").expect("ETCD_CLIENTS_DIR"));
    let socket = home.path("kms.sock");
    let _plugin = Process::start(Command::new(clients.join("go-kms")).arg(&socket));
    let flag = format!("--encryption-key=kms:unix://{}", socket.display());
    drop(home.start(&flag).with_secrets());
    assert!(!home.exposes("data"));
    assert_eq!(home.key_id("data").as_deref(), Some("kms:go-key-1"));
    home.start(&flag).assert_has_secrets();
}

//! The picture in the manual: `ETCD_WRITE_DOCS=1 cargo test --test it top::picture` draws it anew.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use etcd::certs::Purpose;
use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::{LeaseGrantRequest, PutRequest, WatchCreateRequest};
use tokio::task::JoinSet;
use vt100::{Cell, Color, Screen};

use super::{arguments_in, on_terminal};
use crate::manual::SOURCE;
use crate::support::cluster::{Cluster, Plan, requests};
use crate::support::pki::valid;
use crate::support::session::{WatchSession, opening, put_request};

/// Columns and rows of the screen, and the pixels of a cell.
const SIZE: (u16, u16) = (104, 32);
const CELL: (u16, u16) = (9, 19);
const MARGIN: u16 = 12;
const BACKGROUND: &str = "#0d1117";

/// The client, a key that it writes or a prefix that it lists, the value's bytes, and the
/// milliseconds between requests.
const LOAD: [(&str, &str, usize, u64); 9] = [
    ("kube-apiserver", "/registry/leases/kube-node-lease/node-17", 500, 50),
    ("kube-apiserver", "/registry/leases/kube-system/kube-scheduler", 500, 120),
    ("kube-apiserver", "/registry/pods/shop/checkout-7d9f6c-x2k4q", 6000, 80),
    ("kube-apiserver", "/registry/events/shop/checkout-7d9f6c-x2k4q.17f3a", 800, 70),
    ("kube-apiserver", "/registry/configmaps/shop/catalog", 24_000, 400),
    ("kube-apiserver", "/registry/minions/node-17", 9000, 250),
    ("inventory-sync", "/registry/configmaps/", 0, 15),
    ("inventory-sync", "/registry/pods/", 0, 40),
    ("calico-node", "/calico/ipam/v2/handle/node-17", 300, 100),
];

fn client(cluster: &Cluster, name: &str, member: usize) -> Client {
    let tls = Some(cluster.pki().client("ca.crt", Some(name)));
    let endpoints = vec![cluster.members[member].client_url()];
    Client::lazy(&Options { endpoints, tls, wait_for_ready: true, ..Options::default() }).unwrap()
}

/// Starts the load of a small Kubernetes cluster, in which one client lists too often.
fn start_load(cluster: &Cluster) -> JoinSet<()> {
    for name in ["kube-apiserver", "inventory-sync", "calico-node"] {
        cluster.pki().issue(name, Purpose::Client, &[], valid());
    }
    let mut tasks = JoinSet::new();
    for (index, (name, key, bytes, pause)) in LOAD.into_iter().enumerate() {
        let client = client(cluster, name, index % 3);
        tasks.spawn(async move {
            let mut kv = client.kv();
            let lease = client.lease().lease_grant(LeaseGrantRequest { ttl: 3600, id: 0 }).await;
            let lease = lease.map_or(0, |granted| granted.into_inner().id);
            let write = PutRequest { lease, ..put_request(key, &"x".repeat(bytes)) };
            loop {
                if bytes == 0 {
                    let _ = kv.range(requests::prefix(key)).await;
                } else {
                    let _ = kv.put(write.clone()).await;
                }
                tokio::time::sleep(Duration::from_millis(pause)).await;
            }
        });
    }
    for (member, prefix) in
        ["/registry/pods/", "/registry/leases/", "/registry/events/"].into_iter().enumerate()
    {
        let mut watch = WatchSession::over(&client(cluster, "kube-apiserver", member));
        let key = prefix.into();
        let range_end = requests::end(prefix);
        tasks.spawn(async move {
            watch.send(opening(WatchCreateRequest { key, range_end, ..Default::default() })).await;
            while watch.receive().await.is_ok() {}
        });
    }
    tasks
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_load_of_kubernetes_is_shown_by_resource_type_and_certificate() {
    let cluster = Cluster::start(Plan::of(3).with_mutual_tls().steady()).await;
    let _load = start_load(&cluster);
    let mut pty = on_terminal(&arguments_in(&cluster, 0, &["--interval=1s"]), &[]);
    pty.resize(SIZE.0, SIZE.1);
    pty.wait_until("a whole frame with all of the load", &|pty| {
        let texts = [
            "3 of 3 members",
            "/registry/configmaps/ ",
            "/registry/leases/ ",
            "calico-node",
            "limit set certificate",
        ];
        // A frame ends by resetting the attributes.
        pty.output().ends_with("\x1b[0m") && texts.iter().all(|text| pty.has_line(&[text]))
    });
    let picture = svg(pty.screen());
    assert!(picture.contains(">CERTIFICATE<"), "{picture}");
    if std::env::var_os("ETCD_WRITE_DOCS").is_some() {
        std::fs::write(Path::new(SOURCE).join("docs/operate/top.svg"), picture).unwrap();
    }
}

fn svg(screen: &Screen) -> String {
    let width = SIZE.0 * CELL.0 + 2 * MARGIN;
    let height = SIZE.1 * CELL.1 + 2 * MARGIN;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" font-size=\"15\" \
         font-family=\"DejaVu Sans Mono, Menlo, Consolas, monospace\">\n\
         <rect width=\"100%\" height=\"100%\" rx=\"8\" fill=\"{BACKGROUND}\"/>\n"
    );
    for row in 0..SIZE.1 {
        let cells: Vec<&Cell> =
            (0..SIZE.0).map(|column| screen.cell(row, column).unwrap()).collect();
        let mut x = usize::from(MARGIN);
        let y = MARGIN + row * CELL.1;
        for run in cells.chunk_by(|a, b| a.inverse() == b.inverse()) {
            let width = run.len() * usize::from(CELL.0);
            if run[0].inverse() {
                let height = CELL.1;
                let fill = color(run[0]);
                let _ = writeln!(
                    svg,
                    r#"<rect x="{x}" y="{y}" width="{width}" height="{height}" fill="{fill}"/>"#
                );
            }
            draw_words(&mut svg, run, x, y);
            x += width;
        }
    }
    svg + "</svg>\n"
}

/// Each word has its own position and length, so that columns hold in any font.
fn draw_words(svg: &mut String, cells: &[&Cell], mut x: usize, top: u16) {
    let is_blank = |cell: &Cell| cell.contents().trim().is_empty();
    for word in cells.chunk_by(|a, b| is_blank(a) == is_blank(b)) {
        let first = word[0];
        let width = word.len() * usize::from(CELL.0);
        let y = top + 14;
        if !is_blank(first) {
            let text: String = word.iter().map(|cell| cell.contents()).collect();
            let text = text.replace('&', "&amp;").replace('<', "&lt;");
            let fill = if first.inverse() { BACKGROUND } else { color(first) };
            let bold = if first.bold() { r#" font-weight="bold""# } else { "" };
            let _ = writeln!(
                svg,
                r#"<text x="{x}" y="{y}" textLength="{width}" fill="{fill}"{bold}>{text}</text>"#
            );
        }
        x += width;
    }
}

fn color(cell: &Cell) -> &'static str {
    match cell.fgcolor() {
        Color::Idx(1) => "#ff7b72",
        Color::Idx(2) => "#56d364",
        Color::Idx(3) => "#e3b341",
        Color::Idx(6) => "#56b6c2",
        _ => "#d1d7e0",
    }
}

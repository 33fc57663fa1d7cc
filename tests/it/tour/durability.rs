//! What was acknowledged is kept, through a crash and through an upgrade.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use flate2::read::GzDecoder;

use crate::client_of;
use crate::support::cluster::requests::{prefix, range};
use crate::support::command::text;
use crate::support::hardened::key_file;
use crate::support::server::{Kind, Server};
use crate::support::wait::within;
use crate::support::writer::{PREFIX, Writer};

#[tokio::test]
async fn a_killed_server_has_every_write_that_it_acknowledged() {
    let mut server = Server::start(&Kind::Ours);
    let client = client_of(&server.url(), None);
    let mut writer = Writer::default();
    for _ in 0..50 {
        within("a put", writer.try_put(&client)).await.unwrap();
    }

    server.process.kill();
    server.restart();
    let kept = range(&client_of(&server.url(), None), prefix(PREFIX)).await.kvs;
    let lost = writer.lost(&kept.iter().map(|kv| text(&kv.key)).collect());
    assert!(lost.is_empty(), "{lost:?}");
}

#[test]
fn the_stores_of_released_versions_are_served() {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    for (tarball, is_encrypted) in
        [("0e19d5d/stopped.tgz", false), ("format-2/encrypted.tgz", true)]
    {
        let home = tempfile::tempdir().unwrap();
        extract(&released.join(tarball), home.path());
        fs::rename(home.path().join("store"), home.path().join("data")).unwrap();
        let key = is_encrypted.then(|| format!("--encryption-key={}", key_file(home.path(), 1)));
        let server = Server::start_on(&Kind::Ours, home, key.as_deref().as_slice());
        assert_eq!(server.metric("etcd_debugging_mvcc_current_revision"), 166.0, "{tarball}");
        assert_eq!(server.metric("etcd_debugging_mvcc_keys_total"), 102.0, "{tarball}");
    }
}

/// Extracts a tarball of directories and plain files, so that the tour needs no `tar`.
fn extract(tarball: &Path, to: &Path) {
    const BLOCK: u64 = 512;
    let mut stream = GzDecoder::new(File::open(tarball).unwrap());
    let mut header = [0; BLOCK as usize];
    loop {
        stream.read_exact(&mut header).unwrap();
        let field = |at: usize, length| text(&header[at..][..length]).replace('\0', "");
        let path = to.join(field(0, 100));
        match header[156] {
            0 => return,
            b'5' => fs::create_dir_all(path).unwrap(),
            b'0' => {
                let size = u64::from_str_radix(&field(124, 12), 8).unwrap();
                let mut file = File::create(path).unwrap();
                io::copy(&mut stream.by_ref().take(size.next_multiple_of(BLOCK)), &mut file)
                    .unwrap();
                file.set_len(size).unwrap();
            }
            other => panic!("{} has an entry of type {}", tarball.display(), char::from(other)),
        }
    }
}

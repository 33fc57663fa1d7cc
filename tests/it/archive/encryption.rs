//! Archives that are encrypted to public keys.

use std::fs;
use std::path::Path;

use super::harness::state::{History, State};
use super::harness::{Agent, Archive, assert_mentions, endpoints, single, write};
use super::restore::as_root;
use crate::support::cluster::Cluster;
use crate::support::cluster::requests::put;

const MARKERS: [&str; 4] = ["marker-in-snapshot", "marker-key", "marker-value", "marker-user"];

/// The markers that can be read in an object, as it is or through zstd.
fn readable(object: &Path) -> Vec<&'static str> {
    let mut bytes = fs::read(object).unwrap();
    bytes.extend(zstd::decode_all(&bytes[..]).unwrap_or_default());
    let text = String::from_utf8_lossy(&bytes);
    MARKERS.into_iter().filter(|marker| text.contains(marker)).collect()
}

async fn put_markers(cluster: &Cluster) {
    put(&cluster.client(0), "marker-key", "marker-value").await;
    as_root(&cluster.members[0].client_url(), "user add marker-user:secret");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_private_key_opens_an_encrypted_archive() {
    let cluster = single().await;
    let archive = Archive::new();
    let plain = Archive::new();
    let [first, second, _] =
        ["archive.key", "second.key", "other.key"].map(|name| archive.keygen(name));
    put(&cluster.client(0), "early", "marker-in-snapshot").await;
    let flags = ["--encrypt-to", &first, "--encrypt-to", &second];
    let agents =
        [archive.agent(&endpoints(&cluster), &flags), plain.agent(&endpoints(&cluster), &[])];
    put_markers(&cluster).await;
    archive.wait_polled(&cluster.client(0)).await;
    plain.wait_polled(&cluster.client(0)).await;
    agents.into_iter().for_each(Agent::stop);

    let found: Vec<&str> = plain.objects("").iter().flat_map(|object| readable(object)).collect();
    assert!(MARKERS.iter().all(|marker| found.contains(marker)), "the search finds only {found:?}");
    for object in archive.objects("") {
        assert!(fs::read(&object).unwrap().starts_with(b"age-encryption.org/v1\n"), "{object:?}");
    }
    for (path, is_folder) in crate::durability::power::walk(&archive.root) {
        assert!(is_folder || readable(&path).is_empty(), "{path:?}");
    }

    let expected = State::of(&cluster.client(0)).await;
    assert_eq!(archive.spans(), [(2, 3)], "a listing needs no key");
    for identity in ["--identity=archive.key", "--identity=second.key"] {
        assert_eq!(archive.restored_state(&[identity]).await, expected);
    }
    archive.succeeds(&["verify", "--identity=other.key,second.key"]);
    for (flags, message) in [
        (&[][..], "specify the private key file with --identity"),
        (&["--identity=other.key"], "encrypted to a key that is not in"),
        (&["--identity=absent.key"], "absent.key"),
    ] {
        for refusal in
            [archive.refuses_restore(flags), archive.fails(&[&["verify"], flags].concat())]
        {
            assert!(refusal.contains(message) && !refusal.contains("damaged"), "{refusal}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_key_restores_without_the_old_one() {
    let cluster = single().await;
    let archive = Archive::new();
    let mut histories = Vec::new();
    for name in ["old.key", "new.key"] {
        write(&cluster.client(0), "before", 2).await;
        let agent = archive.agent(&endpoints(&cluster), &["--encrypt-to", &archive.keygen(name)]);
        write(&cluster.client(0), name, 2).await;
        agent.stop();
        histories.push(History::of(&cluster.client(0)).await);
    }
    archive.assert_restores(&histories[0], &["--identity=old.key"]).await;
    archive.assert_restores(&histories[1], &["--identity=new.key"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_public_key_is_refused_before_anything_is_written() {
    let cluster = single().await;
    let archive = Archive::new();
    let endpoints = endpoints(&cluster).remove(0);
    archive.keygen("archive.key");
    let file = fs::read_to_string(archive.file("archive.key")).unwrap();
    let private = file.lines().find(|line| line.starts_with("AGE-SECRET-KEY-")).unwrap();
    for (key, message) in
        [("", "is empty"), ("age1nonsense", "not an age public key"), (private, "private key")]
    {
        let refusal = archive.fails(&["run", &endpoints, &format!("--encrypt-to={key}")]);
        assert_mentions(&refusal, &[message]);
        assert!(!refusal.contains(private) && !archive.root.exists(), "{refusal}");
    }
}

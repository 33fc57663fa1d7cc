use std::fs::{self, File};
use std::io::Read;
use std::panic::AssertUnwindSafe;
use std::time::SystemTime;

use futures::FutureExt;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;
use crate::names::HEARTBEAT;
use crate::scratch::scratch_file;
use etcd_snapshot::encryption::{DecryptError, Identities, Recipients};
use etcd_storage::scratch::ScratchFile;

const TIMELINE: &str = "20261226T140500.007Z-0000000000000abc-0001";

async fn archive() -> (TempDir, Store) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path().join("a b#1").to_str().unwrap()).unwrap();
    assert!(matches!(store.check().await, Err(ArchiveError::NotAnArchive { .. })));
    store.create().await.unwrap();
    (dir, store)
}

fn path(store: &Store, name: &str) -> std::path::PathBuf {
    std::path::Path::new(store.location()).join(name)
}

/// A scratch file of more than one part, which does not compress.
fn noise(dir: &TempDir) -> (ScratchFile, Vec<u8>) {
    let mut bytes = vec![0; transfer::PART_BYTES as usize + 70_000];
    fastrand::Rng::with_seed(1).fill(&mut bytes);
    let file = scratch_file(dir.path()).unwrap();
    file.append(&bytes).unwrap();
    (file, bytes)
}

fn contents(file: &ScratchFile) -> Vec<u8> {
    let mut bytes = Vec::new();
    file.reader().read_to_end(&mut bytes).unwrap();
    bytes
}

#[tokio::test]
async fn objects_are_written_listed_and_deleted_with_their_empty_folders() {
    let (_dir, store) = archive().await;
    for name in ["t/b/2", "t/b/1", "t/a/1", "t/c"] {
        store.put(name, name.into()).await.unwrap();
    }
    assert_eq!(store.folders("").await.unwrap(), ["t"]);
    assert_eq!(store.folders("t").await.unwrap(), ["a", "b"]);
    assert_eq!(store.objects("t").await.unwrap(), [("c".to_owned(), 3)]);
    assert_eq!(store.objects("t/b").await.unwrap(), [("1".to_owned(), 5), ("2".to_owned(), 5)]);
    assert_eq!(store.get("t/b/2").await.unwrap().unwrap(), "t/b/2");

    store.delete(&["t/b/1", "t/none", "t/b/2"].map(String::from)).await.unwrap();
    assert_eq!(store.get("t/b/2").await.unwrap(), None);
    assert_eq!(store.folders("t").await.unwrap(), ["a"]);
    assert!(store.objects("t/b").await.unwrap().is_empty());
}

#[tokio::test]
async fn another_format_is_refused_and_left_alone() {
    let (_dir, store) = archive().await;
    store.create().await.unwrap();
    fs::write(path(&store, FORMAT), "etcd archive 3\n").unwrap();
    for result in [store.create().await, store.check().await] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains("has the format \"etcd archive 3\""), "{error}");
    }
}

#[tokio::test]
async fn a_directory_that_went_away_is_neither_empty_nor_begun_again() {
    let (dir, store) = archive().await;
    fs::rename(store.location(), dir.path().join("away")).unwrap();
    fs::create_dir(store.location()).unwrap();
    let error = store.put("t/a", Bytes::new()).await.unwrap_err().to_string();
    assert!(error.starts_with("cannot write ") && error.contains("mounted"), "{error}");
    assert!(store.folders("").await.is_err() && store.heartbeat().await.is_err());
    assert_eq!(fs::read_dir(store.location()).unwrap().count(), 0);

    fs::rename(dir.path().join("away"), store.location()).unwrap();
    store.put("t/a", Bytes::new()).await.unwrap();
}

#[tokio::test]
async fn a_heartbeat_is_missing_whole_or_damaged() {
    let (_dir, store) = archive().await;
    assert_eq!(store.heartbeat().await.unwrap(), None);
    store.put(HEARTBEAT, r#"{"revision":7,"newer":1}"#.into()).await.unwrap();
    assert_eq!(store.heartbeat().await.unwrap().unwrap().revision, 7);
    store.put(HEARTBEAT, r#"{"revision":"#.into()).await.unwrap();
    assert!(matches!(store.heartbeat().await, Err(ArchiveError::Damaged { .. })));
}

#[tokio::test]
async fn a_series_leaves_a_full_or_damaged_name_and_every_reader_follows() {
    let (_dir, store) = archive().await;
    let almost_full = format!(r#"{{"writes":{},"value":0}}"#, series::MAX_WRITES - 1);
    store.put("s/000000/999.json", almost_full.into()).await.unwrap();
    let reader = Series::new("s");
    for (value, name) in [(1_u8, "000000/999"), (2, "000001/000"), (3, "000001/000")] {
        Series::new("s").write(&store, &value).await.unwrap();
        let stored = fs::read_to_string(path(&store, &format!("s/{name}.json"))).unwrap();
        assert!(stored.contains(&format!("\"value\":{value}")), "{name}: {stored}");
        assert_eq!(reader.read::<u8>(&store).await.unwrap(), Some(value));
    }

    store.put("s/000001/000.json", "damage".into()).await.unwrap();
    assert!(matches!(reader.read::<u8>(&store).await, Err(ArchiveError::Damaged { .. })));
    reader.write(&store, &4_u8).await.unwrap();
    assert_eq!(reader.read::<u8>(&store).await.unwrap(), Some(4));
    fs::remove_dir_all(path(&store, "s/000001")).unwrap();
    assert_eq!(reader.read::<u8>(&store).await.unwrap(), Some(1));
}

#[tokio::test]
async fn only_our_abandoned_files_are_leftovers() {
    let (_dir, store) = archive().await;
    let long_ago = SystemTime::now() - 2 * directory::ABANDONED_AFTER;
    let files = [
        ("active.json#1".to_owned(), long_ago, false),
        (format!("{TIMELINE}/changes/run/a.zst#1"), long_ago, false),
        (format!("{TIMELINE}/snapshots/a.zst"), long_ago, true),
        (format!("{TIMELINE}/snapshots/b.zst#1"), SystemTime::now(), true),
        ("notes#1".to_owned(), long_ago, true),
        ("other/a#1".to_owned(), long_ago, true),
    ];
    for (name, modified, _) in &files {
        fs::create_dir_all(path(&store, name).parent().unwrap()).unwrap();
        File::create(path(&store, name)).unwrap().set_modified(*modified).unwrap();
    }
    store.remove_leftovers().await.unwrap();
    for (name, _, stays) in &files {
        assert_eq!(path(&store, name).exists(), *stays, "{name}");
    }
    assert_eq!(store.folders(TIMELINE).await.unwrap(), ["snapshots"]);
    assert_eq!(store.objects(&format!("{TIMELINE}/snapshots")).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_snapshot_of_several_parts_comes_back_or_is_called_damaged() {
    let (dir, store) = archive().await;
    let (file, bytes) = noise(&dir);
    let name = "t/a.db.zst";
    let mut sent = Vec::new();
    let mut received = Vec::new();
    let nobody = Recipients::default();
    let no_keys = Identities::default();
    let size = store.upload(name, file.clone(), &nobody, |done, all| sent.push((done, all)));
    let size = size.await.unwrap();
    store.download(name, &file, &no_keys, |done, all| received.push((done, all))).await.unwrap();
    assert!(contents(&file) == bytes);
    assert_eq!(sent[1..], [(file.len(), file.len())]);
    assert_eq!(received, [(transfer::PART_BYTES, size), (size, size)]);

    let whole = store.get(name).await.unwrap().unwrap();
    let mut changed = whole.to_vec();
    changed[100_000] ^= 1;
    for object in [changed.into(), whole.slice(..whole.len() - 1), Bytes::new()] {
        store.put(name, object).await.unwrap();
        let result = store.download(name, &file, &no_keys, |_, _| {}).await;
        assert!(matches!(result, Err(ArchiveError::Damaged { .. })), "{result:?}");
    }
    let missing = store.download("t/none.db.zst", &file, &no_keys, |_, _| {}).await;
    assert!(matches!(missing, Err(ArchiveError::Store { .. })), "{missing:?}");
}

#[tokio::test]
async fn an_encrypted_snapshot_needs_its_identity() {
    let (dir, store) = archive().await;
    let (recipients, identities) = etcd_snapshot::encryption::test_keys(false);
    let file = scratch_file(dir.path()).unwrap();
    let name = "t/a.db.zst.age";
    file.append(b"secret").unwrap();
    store.upload(name, file.clone(), &recipients, |_, _| {}).await.unwrap();
    let result = store.download(name, &file, &Identities::default(), |_, _| {}).await;
    assert!(
        matches!(result, Err(ArchiveError::Decrypt(DecryptError::NoIdentity { .. }))),
        "{result:?}"
    );
    store.download(name, &file, &identities, |_, _| {}).await.unwrap();
    assert_eq!(contents(&file), b"secret");
}

#[tokio::test]
async fn a_dropped_upload_leaves_no_file() {
    let (dir, store) = archive().await;
    let recipients = Recipients::default();
    // Unwinding drops the upload at an exact point: after its first part.
    let stop = |_, _| std::panic::resume_unwind(Box::new(()));
    let upload = store.upload("t/a.db.zst", noise(&dir).0, &recipients, stop);
    assert!(AssertUnwindSafe(upload).catch_unwind().await.is_err());
    let emptied = async {
        while fs::read_dir(path(&store, "t")).unwrap().count() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), emptied).await.unwrap();
}

/// Serves `object`, but closes each connection after ten bytes of it, and sends none from `end` on.
async fn serve_in_fragments(listener: &TcpListener, object: &[u8], end: usize) {
    loop {
        let mut socket = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while socket.read_line(&mut head).await.unwrap() > 2 {}
        let range = head.split_once("range: bytes=").and_then(|(_, rest)| rest.split_once('-'));
        let start = range.map_or(0, |(start, _)| start.parse().unwrap());
        let size = object.len();
        let status = match range {
            Some(_) => format!("206 Partial\r\ncontent-range: bytes {start}-{}/{size}", size - 1),
            None => "200 OK".to_owned(),
        };
        let length = size - start;
        let head =
            format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
        let response = [head.as_bytes(), &object[start..end.min(start + 10)]].concat();
        socket.write_all(&response).await.unwrap();
    }
}

#[tokio::test]
async fn a_broken_download_resumes_while_it_advances_and_is_never_damage() {
    let plain = b"a snapshot that takes several connections";
    let object = crate::seal::seal(plain, &Recipients::default()).unwrap();
    for end in [object.len(), 25] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let variables = [
            ("AWS_ENDPOINT_URL", url.as_str()),
            ("AWS_ACCESS_KEY_ID", "a"),
            ("AWS_SECRET_ACCESS_KEY", "b"),
            // Keeps the requests away from a proxy of the environment.
            ("AWS_PROXY_URL", url.as_str()),
            ("AWS_PROXY_EXCLUDES", "127.0.0.1"),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let store = Store::open_with("s3://bucket", &variables.into()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let no_keys = Identities::default();
        let file = scratch_file(dir.path()).unwrap();
        let result = tokio::select! {
            result = store.download("a.db.zst", &file, &no_keys, |_, _| {}) => result,
            () = serve_in_fragments(&listener, &object, end) => panic!("the server ended"),
        };
        if end == object.len() {
            result.unwrap();
            assert_eq!(contents(&file), plain);
        } else {
            assert!(matches!(result, Err(ArchiveError::Store { .. })), "{result:?}");
        }
    }
}

/// Opening sends no request, so nothing needs to listen at the endpoint.
#[test]
fn a_bad_location_or_variable_is_named() {
    let open = |location: &str, changes: &str| {
        let usual =
            "AWS_ENDPOINT_URL=http://127.0.0.1:1|AWS_ACCESS_KEY_ID=a|AWS_SECRET_ACCESS_KEY=b";
        let pairs =
            usual.split('|').chain(changes.split('|')).filter_map(|pair| pair.split_once('='));
        let variables = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Store::open_with(location, &variables.collect()).err().map(|error| error.to_string())
    };
    for location in ["s3://bucket", "s3://bucket/", "s3://bucket/a/b c/", "../not/yet/there"] {
        assert_eq!(open(location, "AWS_REGION="), None);
    }
    let no_keys = "AWS_ACCESS_KEY_ID=|AWS_SECRET_ACCESS_KEY=|AWS_EC2_METADATA_DISABLED=true";
    for (location, changes, expected) in [
        ("", "", "empty"),
        (
            "a\x1bb",
            "",
            "\"a\\u{1b}b\": the archive location must not be empty or contain a control character",
        ),
        ("/dev/null", "", "not a directory"),
        ("gs://bucket", "", "specify a directory or s3://"),
        ("s3:/bucket", "", "write s3://"),
        ("s3:///prefix", "", "a bucket's name"),
        ("s3://bucket/a/../b", "", ".."),
        ("s3://bucket", "AWS_ENDPOINT_URL=127.0.0.1:1", "AWS_ENDPOINT_URL must be a URL"),
        ("s3://bucket", "AWS_ENDPOINT_URL_S3=http://127.0.0.1:99999", "AWS_ENDPOINT_URL_S3 must"),
        ("s3://bucket", "AWS_REGION=eu west", "AWS_REGION contains a character"),
        ("s3://bucket", "AWS_ACCESS_KEY_ID=a\nb", "AWS_ACCESS_KEY_ID contains a character"),
        ("s3://bucket", "AWS_SECRET_ACCESS_KEY=", "without AWS_SECRET_ACCESS_KEY"),
        ("s3://bucket", "AWS_CA_BUNDLE=/dev/null", "no PEM certificate"),
        ("s3://bucket", no_keys, "there are no credentials"),
        ("s3://bucket", &format!("{no_keys}|AWS_PROFILE=a"), "AWS_PROFILE"),
    ] {
        let error = open(location, changes).unwrap_or_default();
        assert!(error.contains(expected), "{location} {changes}: {error}");
    }
}

#[test]
fn the_error_of_a_bucket_is_the_same_at_every_attempt() {
    let full = "Error performing PUT /b/a in 2.1ms - Server returned non-2xx status code: \
        400 Bad Request: <Error><Code>Full</Code><Message>Bucket quota exceeded</Message>\
        <RequestId>17</RequestId></Error>";
    assert_eq!(s3::shorten(full), "400 Bad Request: Full: Bucket quota exceeded");
    let down = "Error performing GET /b/a in 1.5s, after 3 retries  - HTTP error";
    assert_eq!(s3::shorten(down), "Error performing GET /b/a - HTTP error");
    assert_eq!(s3::shorten("no response within 150 s"), "no response within 150 s");
}

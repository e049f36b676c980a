//! Tests of the blob store in temporary folders, and of the registry on loopback.
//!
//! The blob that the tests transfer has the content `abcd`, so `abcx` is damaged data.

use std::time::SystemTime;

use futures_util::TryStreamExt;
use protocol::swarm::{BlobPart, StoredImage};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tonic::Code;

use super::*;

/// Has room for one small blob, and not for two.
const QUOTA_BYTES: u64 = 100 << 10;

/// The digest of the blob that the tests transfer.
fn digest() -> String {
    digest_of(b"abcd")
}

fn part(offset: u64, data: &'static str) -> BlobPart {
    BlobPart { digest: digest(), offset, data: data.into(), is_last: false, is_deflated: false }
}

fn last_part(offset: u64, data: &'static str) -> BlobPart {
    BlobPart { is_last: true, ..part(offset, data) }
}

/// A store in a temporary folder.
struct Fixture {
    folder: tempfile::TempDir,
    store: BlobStore,
}

impl Fixture {
    fn empty() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = BlobStore::open(folder.path().to_owned(), QUOTA_BYTES);
        Self { folder, store }
    }

    fn with(part: BlobPart) -> Self {
        let fixture = Self::empty();
        fixture.transfer(part).unwrap();
        fixture
    }

    /// Writes one part with a new writer, so that each call acts as a separate transfer.
    fn transfer(&self, part: BlobPart) -> Result<(), Code> {
        let written = self.store.writer(&digest()).and_then(|mut writer| writer.write(&part));
        written.map_err(|status| status.code())
    }
}

#[test]
fn damaged_upload_leaves_nothing() {
    let fixture = Fixture::empty();

    assert_eq!(fixture.transfer(last_part(0, "abcx")), Err(Code::DataLoss));
    assert_eq!(fixture.store.used_bytes(), 0);
}

#[test]
fn interrupted_upload_continues_only_where_it_has_stopped() {
    let fixture = Fixture::with(part(0, "ab"));
    assert_eq!(fixture.store.size(&digest()), None);

    // The store has two bytes, so it refuses offset 0 and accepts offset 2.
    assert_eq!(fixture.transfer(part(0, "ab")), Err(Code::Aborted));

    assert_eq!(fixture.transfer(last_part(2, "cd")), Ok(()));
    assert_eq!(fixture.store.size(&digest()), Some(4));
}

#[test]
fn blob_has_one_writer_at_a_time() {
    let fixture = Fixture::empty();

    let other_writer = fixture.store.writer(&digest());
    assert_eq!(fixture.transfer(last_part(0, "abcd")), Err(Code::Aborted));

    drop(other_writer);
    assert_eq!(fixture.transfer(last_part(0, "abcd")), Ok(()));
}

#[test]
fn quota_limits_the_number_of_small_blobs() {
    let fixture = Fixture::with(last_part(0, "abcd"));

    // Each file counts as at least 64 KiB (`FILE_BYTES`), so the fixture's quota of 100 KiB has no room for a second
    // file.
    let refusal = fixture.store.writer(&digest_of(b"")).err().unwrap();

    assert_eq!(refusal.code(), Code::ResourceExhausted);
}

#[test]
fn sweep_deletes_an_unwanted_blob() {
    let fixture = Fixture::with(last_part(0, "abcd"));

    fixture.store.retain(|_, _| false);

    assert_eq!(fixture.store.size(&digest()), None);
    assert_eq!(fixture.store.used_bytes(), 0);
}

#[test]
fn blob_stays_if_it_is_leased_after_a_sweep_has_read_its_time() {
    let fixture = Fixture::with(last_part(0, "abcd"));

    // `retain` is the sweep, and has read the file's time when it calls this closure. The closure asks for the
    // deletion, but first changes that time with a lease, as a concurrent push would.
    fixture.store.retain(|digest, _| {
        fixture.store.lease(digest, SystemTime::UNIX_EPOCH).unwrap();
        false
    });

    assert_eq!(fixture.store.size(&digest()), Some(4));
}

#[tokio::test]
async fn blob_is_read_from_an_offset() {
    let fixture = Fixture::with(last_part(0, "abcd"));

    let parts: Vec<_> = fixture.store.read(digest(), 1).try_collect().await.unwrap();

    assert_eq!(parts, [last_part(1, "bcd")]);
}

#[tokio::test]
async fn damaged_blob_is_deleted_when_it_is_read_from_its_beginning() {
    let fixture = Fixture::with(last_part(0, "abcd"));
    let file = fixture.folder.path().join(digest().trim_start_matches("sha256:"));
    std::fs::write(file, "abcx").unwrap();

    let failure = fixture.store.read(digest(), 0).try_next().await.unwrap_err();

    assert_eq!(failure.code(), Code::DataLoss);
    assert_eq!(fixture.store.size(&digest()), None);
}

#[test]
fn end_of_the_disk_is_kept_for_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let [free, _] = node_os::free_space::available_and_size(folder.path()).unwrap();
    let store = BlobStore::open(folder.path().join("absent"), u64::MAX);

    // These bytes fit on the disk and into the unlimited quota, but would leave the raft log no space.
    let refusal = store.check_room(free - 1).unwrap_err();

    assert!(refusal.message().contains("free for its log"));
}

#[tokio::test]
async fn registry_refuses_a_wrong_password() {
    let sources = ImageSources::default();
    let image = StoredImage { digest: "d".into(), ..Default::default() };
    let registry = LoopbackRegistry::bind(&sources, "a", &image).await.unwrap();

    // `YTph` is `a:a` in Base64.
    let with_wrong_password =
        b"GET /v2/a/manifests/d HTTP/1.0\r\nAuthorization: Basic YTph\r\n\r\n";
    let mut stream = TcpStream::connect(registry.address).await.unwrap();
    stream.write_all(with_wrong_password).await.unwrap();

    let mut answer = String::new();
    tokio::select! {
        biased;
        _ = registry.serve() => {}
        _ = stream.read_to_string(&mut answer) => {}
    }

    assert!(answer.starts_with("HTTP/1.0 401"), "{answer}");
    assert!(answer.ends_with("\r\n\r\n"), "the answer has a body: {answer}");
}

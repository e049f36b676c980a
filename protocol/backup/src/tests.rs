//! Backups as they are written, damaged and cut.

use age::secrecy::ExposeSecret;
use proptest::prelude::*;
use protocol::{
    local_volume::ArchiveChecksum,
    swarm::{BlobPart, SavedGroup, SavedVolume, VolumeCatalog, VolumePart, volume_part::Content},
    wire::{Secret, SecretSpec},
};

use super::*;

fn passphrase(text: &str) -> Passphrase {
    Passphrase::parse(text.as_bytes()).unwrap()
}

/// A backup with three secrets that fill several chunks of the cipher.
fn backup(object_count: u64) -> Vec<u8> {
    let mut writer = BackupWriter::new(Vec::new(), &passphrase("right")).unwrap();
    let header = Some(BackupHeader { object_count, ..Default::default() });
    writer.write(&BackupPart { header, ..Default::default() }).unwrap();
    for _ in 0..3 {
        let spec = Some(SecretSpec { data: b"planted".repeat(7000).into(), ..Default::default() });
        let objects = StoreSnapshot {
            secrets: vec![Secret { spec, ..Default::default() }],
            ..Default::default()
        };
        let part = BackupPart { objects: objects.encode_to_vec().into(), ..Default::default() };
        writer.write(&part).unwrap();
    }
    writer.finish().unwrap()
}

fn secrets_in(file: &[u8], text: &str) -> Result<usize, Error> {
    let mut count = 0;
    read(file, &passphrase(text), |objects| count += objects.secrets.len()).map(|_| count)
}

#[test]
fn backup_is_read_only_with_its_passphrase() {
    let file = backup(3);
    assert!(!file.windows(7).any(|window| window == b"planted"));
    assert_eq!(secrets_in(&file, "right").unwrap(), 3);
    assert!(matches!(secrets_in(&file, "wrong"), Err(Error::Passphrase)));
    assert!(matches!(secrets_in(&[b'x'; 200], "right"), Err(Error::NoBackup)));
}

#[test]
fn backup_with_a_missing_object_or_a_changed_byte_is_refused() {
    let error = secrets_in(&backup(4), "right").unwrap_err().to_string();
    assert!(error.contains("3 of its 4 objects"), "{error}");
    let file = backup(3);
    // The last chunk of the cipher has a mark, so a cut between two chunks is noticed, too.
    let first_chunk = file.windows(4).position(|window| window == b"--- ").unwrap() + 48 + 16;
    for position in
        [0, 30, 100, first_chunk, first_chunk + (64 << 10) + 16, 100_000, file.len() - 1]
    {
        let mut changed = file.clone();
        changed[position] ^= 1;
        assert!(secrets_in(&changed, "right").is_err(), "changed at {position}");
        assert!(secrets_in(&file[..position], "right").is_err(), "cut at {position}");
    }
    assert!(secrets_in(&[&file[..], b"\n"].concat(), "right").is_err());
}

fn saved(name: &str) -> SavedVolume {
    SavedVolume { name: name.into(), archive_id: name.into(), ..Default::default() }
}

/// Writes and reads a backup with the archives `cut`, which its node has broken off, and `whole`. The catalog
/// has the volume `listed`, or is missing.
fn read_with_catalog(listed: Option<&str>) -> Result<Contents, Error> {
    let mut writer = BackupWriter::with_volumes(Vec::new(), &passphrase("right")).unwrap();
    let header = Some(BackupHeader::default());
    writer.write(&BackupPart { header, ..Default::default() }).unwrap();

    let mut checksum = ArchiveChecksum::default();
    let data = Content::Archive(checksum.part("files".into()));
    let end = Content::Archive(checksum.part("".into()));
    let start = |name| Content::Start(saved(name));
    for content in [start("cut"), data.clone(), start("whole"), data, end] {
        let volume = Some(VolumePart { content: Some(content), ..Default::default() });
        writer.write(&BackupPart { volume, ..Default::default() }).unwrap();
    }

    if let Some(name) = listed {
        let groups = vec![SavedGroup { volumes: vec![saved(name)], ..Default::default() }];
        let catalog = Some(VolumeCatalog { groups, ..Default::default() });
        writer.write(&BackupPart { catalog, ..Default::default() }).unwrap();
    }
    read_parts(&*writer.finish().unwrap(), &passphrase("right"), drop, drop)
}

#[test]
fn archive_that_was_broken_off_does_not_spoil_the_others() {
    assert_eq!(read_with_catalog(Some("whole")).unwrap().catalog.unwrap().volume_count(), 1);
}

#[test]
fn catalog_with_an_incomplete_archive_is_refused() {
    assert!(matches!(read_with_catalog(Some("cut")), Err(Error::Damaged(_))));
}

#[test]
fn volumes_without_a_catalog_are_refused() {
    assert!(matches!(read_with_catalog(None), Err(Error::Damaged(_))));
}

/// Returns a backup with plain data that has a private key, a blob, and an archive in many parts.
fn plain_backup(archive: &[u8]) -> Vec<u8> {
    let mut writer = BackupWriter::with_plain_data(Vec::new(), &passphrase("right")).unwrap();
    let header =
        BackupHeader { private_key: "planted".into(), blob_count: 1, ..Default::default() };
    writer.write(&BackupPart { header: Some(header), ..Default::default() }).unwrap();

    let blob = BlobPart { data: "a layer".into(), is_last: true, ..Default::default() };
    writer.write(&BackupPart { blob: Some(blob), ..Default::default() }).unwrap();

    let mut checksum = ArchiveChecksum::default();
    let pieces = archive.chunks(7).map(Vec::from).chain([Vec::new()]);
    let parts = pieces.map(|piece| Content::Archive(checksum.part(piece.into())));
    for content in [Content::Start(saved("data"))].into_iter().chain(parts) {
        let volume = Some(VolumePart { content: Some(content), ..Default::default() });
        writer.write(&BackupPart { volume, ..Default::default() }).unwrap();
    }

    let groups = vec![SavedGroup { volumes: vec![saved("data")], ..Default::default() }];
    let catalog = Some(VolumeCatalog { groups, ..Default::default() });
    writer.write(&BackupPart { catalog, ..Default::default() }).unwrap();
    writer.finish().unwrap()
}

#[test]
fn plain_data_is_in_one_piece_and_the_state_is_hidden() {
    let file = plain_backup(b"the files of a volume");
    let text = String::from_utf8_lossy(&file);

    assert!(text.contains("the files of a volume") && text.contains("a layer"));
    assert!(!text.contains("planted"));
    assert!(matches!(secrets_in(&file, "wrong"), Err(Error::Passphrase)));
}

#[test]
fn plain_archive_of_any_length_is_read_again() {
    for length in 0..=u8::MAX {
        let written = Vec::from_iter(0..length);
        let mut read = Vec::new();
        let collect = |part: BackupPart| {
            if let Some(Content::Archive(archive)) = part.volume.unwrap_or_default().content {
                read.extend(archive.data);
            }
        };

        read_parts(&*plain_backup(&written), &passphrase("right"), drop, collect).unwrap();
        assert_eq!(read, written);
    }
}

#[test]
fn plain_backup_with_any_change_is_refused() {
    let file = plain_backup(b"the files of a volume");
    for position in 0..file.len() {
        let mut changed = file.clone();
        changed[position] ^= 1;

        assert!(secrets_in(&changed, "right").is_err(), "changed at {position}");
        assert!(secrets_in(&file[..position], "right").is_err(), "cut at {position}");
    }
    assert!(secrets_in(&[&file[..], b"\n"].concat(), "right").is_err());
}

#[test]
fn passphrase_is_one_line_as_editors_save_it() {
    for text in ["a b ", "a b \n", "\u{feff}a b \r\n", "a b \n\n"] {
        assert_eq!(passphrase(text).0.expose_secret(), "a b ", "{text:?}");
    }
    let from_powershell = Passphrase::parse(b"\xff\xfea\0\r\0\n\0").unwrap();
    assert_eq!(from_powershell.0.expose_secret(), "a");

    for bytes in [&b""[..], b" \n", b"a\nb", b"a\xff", b"a\0", &[b'a'; 1025]] {
        assert!(Passphrase::parse(bytes).is_err(), "{bytes:?}");
    }
}

proptest! {
    #[test]
    fn no_content_panics(bytes in any::<Vec<u8>>()) {
        // The length of the first part, and an empty header as its only field.
        let header = [0, 0, 0, 2, 0x0a, 0];
        let objects = bytes.clone().into();
        let part = BackupPart { objects, ..Default::default() }.encode_to_vec();
        let length = (part.len() as u32).to_be_bytes();

        read_content(&*[MAGIC, &bytes].concat(), drop, drop).ok();
        read_content(&*[MAGIC, &header, &length, &part].concat(), drop, drop).ok();
    }
}

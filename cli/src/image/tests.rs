//! Tests of archives.
//!
//! The digests are made up: `a:one` stands for the file `blobs/a/one`.

use std::io::{Write, read_to_string};

use flate2::{Compression, write::GzEncoder};
use protocol::wire::Platform;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};
use swarm_client::Error;

use super::{StoredName, archive::ImageArchive, file_range::decompressed, stored_name};

const INDEX: &str = r#"{"manifests": [
    {"digest": "a:list", "annotations": {"io.containerd.image.name": "docker.io/library/x:1"}}
]}"#;

/// The variants of the image for two platforms. The archive lacks the second.
const VARIANTS: &str = r#"{"manifests": [{"digest": "a:one"}, {"digest": "a:absent"}]}"#;

const MANIFEST: &str =
    r#"{"config": {"digest": "a:config"}, "layers": [{"digest": "a:1"}, {"digest": "a:2"}]}"#;

/// In place of its digest, each layer is named by its plain content.
const CONFIG: &str = r#"{"os": "linux", "rootfs": {"diff_ids": ["first", "second"]}}"#;

/// At most this much of the archive's end is no data: two empty blocks, and the padding of the last layer.
const PADDING_BYTES_MAX: usize = 1530;

fn gzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

/// Returns an OCI archive of one image, with a gzip layer and a zstd layer.
fn oci_archive() -> Vec<u8> {
    let files = [
        ("./index.json", INDEX.as_bytes()),
        ("blobs/a/list", VARIANTS.as_bytes()),
        ("blobs/a/one", MANIFEST.as_bytes()),
        ("blobs/a/config", CONFIG.as_bytes()),
        ("blobs/a/1", &gzip(b"first")),
        ("blobs/a/2", &compress_to_vec(&b"second"[..], CompressionLevel::Fastest)),
    ];

    let mut archive = tar::Builder::new(Vec::new());
    for (name, data) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(data.len() as u64);
        archive.append_data(&mut header, name, data).unwrap();
    }
    archive.into_inner().unwrap()
}

/// Writes an archive to a file, and reads its first image as `image push` does.
fn first_image(archive: &[u8]) -> Result<ImageArchive, Error> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, archive).unwrap();

    let mut images = ImageArchive::open(file.path().to_str().unwrap(), &Platform::default())?;
    Ok(images.remove(0))
}

#[test]
fn compressed_oci_archive_gives_the_variant_whose_data_it_has() {
    let image = first_image(&gzip(&oci_archive())).unwrap();
    // Of the two `VARIANTS`, the archive has only the one that `MANIFEST` describes.
    assert_eq!(image.blobs.len(), 3, "the configuration and two layers");
}

#[test]
fn image_is_named_by_its_annotation_without_the_default_registry() {
    // `INDEX` annotates the image as `docker.io/library/x:1`.
    let image = first_image(&oci_archive()).unwrap();
    assert_eq!(stored_name(&image.names[0]), StoredName { name: "x".into(), tag: "1".into() });
}

#[test]
fn gzip_and_zstd_layers_give_the_plain_data_that_the_configuration_names() {
    let image = first_image(&gzip(&oci_archive())).unwrap();
    let (_config, layers) = image.blobs.split_first().unwrap();

    for layer in layers {
        let content = read_to_string(decompressed(layer.data.clone()).unwrap()).unwrap();
        assert_eq!(content, layer.digest, "`CONFIG` names each layer by its content");
    }
}

#[test]
fn truncated_archive_is_reported_as_damaged() {
    let archive = oci_archive();

    // A prime step cuts each block of the archive at other positions.
    for end in (0..archive.len() - PADDING_BYTES_MAX).step_by(61) {
        let error = first_image(&archive[..end]).unwrap_err();
        assert!(error.to_string().contains("damaged"), "{end}");
    }
}

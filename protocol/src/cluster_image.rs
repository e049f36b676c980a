//! The names, digests and manifests of the images that managers keep.

use crate::{
    image::ImageReference,
    swarm::{Blob, StoredImage},
    wire::Annotations,
};

/// The beginning of the name of a cluster image in a spec. No registry can have this host.
pub const PREFIX: &str = "swarm.invalid/";

/// The media type of the manifest of a cluster image.
pub const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

/// The most data in one message.
pub const PART_BYTES_MAX: usize = 256 << 10;

/// The most layers of an image. Engines cannot run more.
pub const LAYERS_MAX: usize = 128;

/// The folder with the files in an image that fills a volume.
pub const FILL_FOLDER: &str = "content";

/// The beginning of every digest, which names the hash function.
const DIGEST_PREFIX: &str = "sha256:";
const DIGEST_DIGITS: usize = 64;

const NAME_BYTES_MAX: usize = 200;
const TAG_BYTES_MAX: usize = 128;

const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar";

/// Returns the parts of the name of a cluster image, without [`PREFIX`]; `None` for any other or
/// invalid name.
pub fn reference(image: &str) -> Option<ImageReference<'_>> {
    let reference = ImageReference::of(image.strip_prefix(PREFIX)?);

    let is_valid = is_name(reference.name)
        && reference.tag.is_none_or(is_tag)
        && reference.digest.is_none_or(|digest| hex(digest).is_some());
    is_valid.then_some(reference)
}

/// The label of a service with the name that its compose file gives the image.
pub const NAME_LABEL: &str = "com.docker.stack.image";

/// Returns what a compose file calls an image that `up` has sent to the cluster. The spec has it without its tag.
pub fn name_in_files<'a>(image: &str, service: Option<&'a Annotations>) -> Option<&'a str> {
    let named = service?.labels.get(NAME_LABEL)?;
    let repository = image.strip_prefix(PREFIX)?.split(['@', ':']).next()?;

    // `service update --image` leaves the label as it is. The port of a registry follows a hyphen in the cluster.
    named.replace(':', "-").contains(repository).then_some(named)
}

/// The digits of a valid digest, which are safe as the name of a file.
pub fn hex(digest: &str) -> Option<&str> {
    digest.strip_prefix(DIGEST_PREFIX).filter(|digits| is_hash(digits))
}

/// Whether a text is a SHA-256 hash in lowercase hexadecimal digits.
fn is_hash(text: &str) -> bool {
    text.len() == DIGEST_DIGITS
        && text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

/// Writes a SHA-256 hash as a digest.
pub fn digest(hash: &[u8]) -> String {
    format!("{DIGEST_PREFIX}{}", hex::encode(hash))
}

/// Whether engines accept a name for a repository after [`PREFIX`]: words of lowercase letters and
/// digits, with a separator between two words.
pub fn is_name(name: &str) -> bool {
    let is_in_word = |character: char| character.is_ascii_lowercase() || character.is_ascii_digit();
    // Splitting at every letter and digit leaves the gaps between them. A gap is a listed separator or
    // any number of hyphens, which includes the empty gap inside a word.
    let is_separator = |gap: &str| {
        matches!(gap, "." | "_" | "__" | "/") || gap.chars().all(|character| character == '-')
    };

    name.len() <= NAME_BYTES_MAX
        && name.starts_with(is_in_word)
        && name.ends_with(is_in_word)
        && name.split(is_in_word).all(is_separator)
}

/// Whether a tag is valid. A hash is refused, because nodes tag each image with its own hash.
pub fn is_tag(tag: &str) -> bool {
    (1..=TAG_BYTES_MAX).contains(&tag.len())
        && !tag.starts_with(['.', '-'])
        && tag
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || "_.-".contains(character))
        && !is_hash(tag)
}

impl StoredImage {
    /// Returns the key of the image in the store, such as `web@sha256:…`.
    pub fn key(&self) -> String {
        format!("{}@{}", self.name, self.digest)
    }

    /// Returns the name by which a spec asks for exactly this image, such as
    /// `swarm.invalid/web@sha256:…`.
    pub fn pinned(&self) -> String {
        format!("{PREFIX}{}", self.key())
    }

    /// Returns the total size of the blobs of the image.
    pub fn bytes(&self) -> u64 {
        self.blobs.iter().map(|blob| blob.bytes).fold(0, u64::saturating_add)
    }

    /// Returns the OCI manifest of the image. Stored digests depend on every byte of this text.
    pub fn manifest(&self) -> String {
        // The first blob is the configuration, and the others are the layers.
        let mut blobs = self.blobs.iter();
        let config = blobs.next().map(|blob| descriptor(CONFIG_TYPE, blob)).unwrap_or_default();
        let layers = Vec::from_iter(blobs.map(|blob| descriptor(LAYER_TYPE, blob))).join(",");

        let header = format!(r#""schemaVersion":2,"mediaType":"{MANIFEST_TYPE}""#);
        format!(r#"{{{header},"config":{config},"layers":[{layers}]}}"#)
    }
}

/// Returns the JSON object with which a manifest refers to a blob.
fn descriptor(media_type: &str, Blob { digest, bytes }: &Blob) -> String {
    format!(r#"{{"mediaType":"{media_type}","digest":"{digest}","size":{bytes}}}"#)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The digest of an image is the hash of its manifest, so any change of the manifest's text would
    /// invalidate all stored images. The checksum is that of the text as it was released.
    #[test]
    fn manifest_never_changes() {
        const RELEASED_CHECKSUM: u32 = 2_052_462_558;
        let blobs = vec![Blob { digest: "a".into(), bytes: 1 }; 3];

        let manifest = StoredImage { blobs, ..Default::default() }.manifest();
        assert_eq!(crc32c::crc32c(manifest.as_bytes()), RELEASED_CHECKSUM, "{manifest}");
    }

    #[test]
    fn names_are_those_of_engines_and_no_paths() {
        for valid in ["a", "ghcr.io/a--b/c__d"] {
            assert!(is_name(valid), "{valid}");
        }
        for invalid in ["", "A", "a/../b", "a_-b", "a@b", "a?b", "a-"] {
            assert!(!is_name(invalid), "{invalid}");
        }
    }

    #[test]
    fn tag_must_not_look_like_a_hash() {
        assert!(is_tag("V1.2_a"));
        assert!(!is_tag(&"a".repeat(DIGEST_DIGITS)));
    }

    #[test]
    fn path_with_the_length_of_a_hash_is_no_digest() {
        let file = "a".repeat(DIGEST_DIGITS - "../".len());
        assert_eq!(hex(&format!("sha256:../{file}")), None);
    }
}

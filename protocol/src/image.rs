//! Names of images. With the name `host`, a task runs in the file system of its machine, without a
//! container.

/// The image name of tasks without a container.
pub const HOST: &str = "host";

/// What a deployer reads in place of the credentials for a registry. Real ones are Base64, and never look like this.
pub const CREDENTIALS_STAND_IN: &str = "(stored credentials)";

/// Whether a task runs a command directly on its machine instead of a container. Docker's command
/// line adds a tag to every name. An empty name means the same.
pub fn is_host(image: &str) -> bool {
    matches!(image, "" | HOST | "host:latest")
}

/// Whether an image, with or without a digest, names a tag.
pub fn has_tag(image: &str) -> bool {
    ImageReference::of(image).tag.is_some()
}

/// The parts of `NAME:TAG@DIGEST`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageReference<'a> {
    /// The repository, with its registry if the text names one.
    pub name: &'a str,
    /// The tag.
    pub tag: Option<&'a str>,
    /// The digest, with its algorithm.
    pub digest: Option<&'a str>,
    /// The name and the tag.
    pub without_digest: &'a str,
}

impl<'a> ImageReference<'a> {
    /// Splits a text without checking its parts.
    pub fn of(image: &'a str) -> Self {
        let (without_digest, digest) = match image.split_once('@') {
            Some((without_digest, digest)) => (without_digest, Some(digest)),
            None => (image, None),
        };

        // A colon before a slash introduces the port of a registry, and not a tag.
        let (name, tag) = match without_digest.rsplit_once(':') {
            Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
            Some(_) | None => (without_digest, None),
        };
        Self { name, tag, digest, without_digest }
    }
}

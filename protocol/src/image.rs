//! The image name `host`: the task runs in the file system of its machine, without a container.

/// The message of the state PREPARING of a task that only pulls, when the image is on its node.
pub const PULLED: &str = "image pulled";

/// The image name of tasks without a container.
pub const HOST: &str = "host";

/// Whether a task runs a command directly on its machine instead of a container. Docker's command
/// line adds a tag to every name. An empty name means the same.
pub fn is_host(image: &str) -> bool {
    matches!(image, "" | HOST | "host:latest")
}

/// Whether an image, with or without a digest, names a tag.
pub fn has_tag(image: &str) -> bool {
    let name = image.split('@').next().unwrap_or_default();
    name.rsplit('/').next().is_some_and(|last| last.contains(':'))
}

//! `swarmctl image`: the images that the cluster keeps itself.

pub(crate) mod archive;
pub(crate) mod build_output;
pub(crate) mod builder;
mod file_range;
mod listing;
pub(crate) mod push;
pub(crate) mod saved_images;
mod tar_index;
#[cfg(test)]
mod tests;
mod upload;

use std::{path::Path, slice};

use clap::Subcommand;
use protocol::{
    cluster_image::PREFIX,
    image::ImageReference,
    swarm::{ImageRequest, SharedKind, StoredImage},
};
use swarm_client::{Client, Error};

use self::{
    archive::ImageArchive,
    builder::Builder,
    push::{Pusher, blocking},
};
use crate::{
    connection::Connection,
    output::Format,
    permissions, several, sharing,
    text::{self, Page},
};

/// The image commands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the images of the cluster
    Ls {
        /// Output format
        #[arg(long, value_enum, default_value = "table")]
        format: Format,
    },
    /// Store an image in the cluster, for use as swarm.invalid/NAME
    Push {
        /// Image of the local Docker or buildah, an archive (docker save or OCI), or - to read an archive from standard
        /// input
        source: String,
        /// NAME[:TAG] in the cluster [default: the name of the source image]
        name: Option<String>,
        /// Project that owns the image; an operator who has only some projects must name one
        #[arg(long, value_name = "NAME")]
        project: Option<String>,
        /// Show no progress
        #[arg(short, long)]
        quiet: bool,
    },
    /// Remove images that no service or rollback needs
    #[command(visible_alias = "rm")]
    Remove {
        /// NAME:TAG, NAME@DIGEST, or NAME for all its unused versions
        #[arg(required = true)]
        images: Vec<String>,
    },
    #[command(flatten)]
    Sharing(sharing::Command),
}

/// Runs an image command.
pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Error> {
    let mut client = connection.open().await?;
    match command {
        Command::Ls { format } => listing::print(&client, format).await,
        Command::Push { source, name, project, quiet } => {
            let pusher = Pusher::new(&mut client, &project.unwrap_or_default(), quiet).await?;
            push(&mut client, &pusher, source, name).await
        }
        Command::Sharing(command) => sharing::run(SharedKind::SharedImage, command, &client).await,
        Command::Remove { images } => {
            check_removals(&client, &images).await?;
            several::for_each(images, async |image| remove(&client, &image).await).await
        }
    }
}

/// Fails if the operator may not remove one of several images.
async fn check_removals(client: &Client, names: &[String]) -> Result<(), Error> {
    if names.len() < 2 {
        return Ok(());
    }

    let path = "/swarm.v1.ClusterImages/RemoveImage";
    let calls: Vec<_> =
        names.iter().map(|name| permissions::call(path, &removal_request(name))).collect();
    permissions::check(client, &calls).await
}

fn removal_request(name: &str) -> ImageRequest {
    let image = format!("{PREFIX}{}", name.trim_start_matches(PREFIX));
    ImageRequest { image, with_users: false }
}

/// Removes the images that a name selects, and prints each with its digest. If the leader lists no removed image,
/// as when an image only loses one of several tags, the given name is printed.
async fn remove(client: &Client, name: &str) -> Result<(), Error> {
    let removed = client.images().remove_image(removal_request(name)).await?.into_inner().images;

    if removed.is_empty() {
        return text::print_line(name);
    }
    text::print(&Page::of_lines(removed.iter().map(StoredImage::pinned)))
}

/// What an image is called in the cluster, without the prefix of all its images.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StoredName {
    pub(crate) name: String,
    pub(crate) tag: String,
}

/// Returns what a local image is called in the cluster. It drops the prefixes that Docker and buildah add, so
/// that `docker.io/library/web` and `localhost/web` are both `web`.
pub(crate) fn stored_name(image: &str) -> StoredName {
    let ImageReference { mut name, tag, .. } = ImageReference::of(image);
    for prefix in [PREFIX, "docker.io/", "library/", "localhost/"] {
        name = name.strip_prefix(prefix).unwrap_or(name);
    }

    // The registry becomes part of a path, which cannot have a colon: `host:5000/web` becomes `host-5000/web`.
    StoredName { name: name.replace(':', "-"), tag: tag.unwrap_or("latest").to_owned() }
}

/// Stores a local image, or all images of an archive, in the cluster. Prints the reference by which services can
/// use each image: `swarm.invalid/NAME:TAG@DIGEST`. Without `name`, a local image keeps its own name, and the
/// images of an archive get all names that the archive records.
async fn push(
    client: &mut Client,
    pusher: &Pusher,
    source: String,
    name: Option<String>,
) -> Result<(), Error> {
    let platform = pusher.platform.clone();

    let mut given_name = name;
    let images = if is_archive(&source) {
        blocking(move || ImageArchive::open(&source, &platform)).await?
    } else {
        given_name.get_or_insert_with(|| source.clone());
        vec![blocking(move || Builder::find()?.save(&source, &platform)).await?]
    };
    check_names(given_name.as_deref(), &images)?;

    for image in &images {
        let names = match &given_name {
            Some(name) => slice::from_ref(name),
            None => &image.names,
        };
        for name in names {
            let StoredName { name, tag } = stored_name(name);
            let digest = pusher.push(client, &name, Some(&tag), image).await?.digest;
            text::print_line(format!("{PREFIX}{name}:{tag}@{digest}"))?;
        }
    }
    Ok(())
}

/// Whether the source of a push is an archive, and not the name of a local image. A missing file that looks
/// like a path counts, so that the error is about the file.
fn is_archive(source: &str) -> bool {
    let looks_like_path = source.starts_with(['.', '/']) || source.ends_with(".tar");
    source == "-" || looks_like_path || Path::new(source).is_file()
}

/// Checks, before anything is sent, that each image has a name of its own.
fn check_names(given_name: Option<&str>, images: &[ImageArchive]) -> Result<(), Error> {
    if given_name.is_some() && images.len() > 1 {
        return Err(Error::usage("the archive has several images: push it without a name"));
    }
    if given_name.is_none() && images.iter().any(|image| image.names.is_empty()) {
        return Err(Error::usage("an image in the archive has no name: add NAME[:TAG]"));
    }
    Ok(())
}

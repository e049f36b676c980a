//! Finds and stores images and their tags, checks pushes, and limits which images a worker may read.
//!
//! Each *version* of an image is stored under the key `NAME@DIGEST`. A *blob* is a layer or the configuration of an
//! image. A *holder* is a manager that has all blobs of an image.

use actors_security::access::logic::deployer::DeployerLimits;
use actors_state::{
    api::Caller,
    store::{Transaction, View},
};
use protocol::{
    cluster_image::{LAYERS_MAX, hex, is_name, is_tag, reference},
    operator::OperatorRole,
    swarm::StoredImage,
    wire::{ContainerSpec, NodeRole, ServiceSpec},
};
use rollout::compare::named_image;

use crate::control::{Error, logic::docker_managers::check_no_docker_manager};

const IMAGES_MAX: usize = 5_000;
const TAGS_MAX: usize = 100;

/// How many projects an image records. Further ones reach it only while their services have it.
const PROJECTS_MAX: usize = 1_000;

const PLATFORM_BYTES_MAX: usize = 64;

/// Returns all versions of the image with this name.
pub fn named<'v>(view: &'v View, name: &str) -> impl Iterator<Item = StoredImage> + use<'v> {
    view.states::<StoredImage>(&format!("{name}@")).filter_map(|(key, _)| view.state(key))
}

/// Returns the image that a spec means by `swarm.invalid/NAME[:TAG][@DIGEST]`.
pub fn find(view: &View, image: &str) -> Result<StoredImage, Error> {
    look_up(view, image).ok_or_else(|| {
        Error::NotFound(format!(
            "the cluster has no image {image:.400}: \
             `swarmctl image ls` lists those that were pushed"
        ))
    })
}

/// Returns the stored version that an image reference names. As in Docker, a digest overrides the tag, and the default
/// tag is `latest`.
fn look_up(view: &View, image: &str) -> Option<StoredImage> {
    let wanted = reference(image)?;
    if let Some(digest) = wanted.digest {
        return view.state(&format!("{}@{digest}", wanted.name));
    }

    let wanted_tag = wanted.tag.unwrap_or("latest");
    named(view, wanted.name).find(|version| version.tags.iter().any(|tag| tag == wanted_tag))
}

/// Lets a worker read only the images that its tasks name, and only the blobs of these images. Other callers may
/// read everything.
pub fn check_reader(
    view: &View,
    caller: &Caller,
    image: &str,
    blob_digest: Option<&str>,
) -> Result<(), Error> {
    let Caller::Node { id, role: NodeRole::Worker } = caller else { return Ok(()) };

    let containers = view.tasks_on_node(id).filter_map(|task| task.spec.container());
    let is_needed = containers.flat_map(ContainerSpec::cluster_images).any(|name| name == image);
    if is_needed && blob_digest.is_none_or(|digest| has_blob(view, image, digest)) {
        return Ok(());
    }

    Err(Error::PermissionDenied(format!("this manager knows no task of node {id} that needs it")))
}

fn has_blob(view: &View, image: &str, digest: &str) -> bool {
    let Some(stored) = look_up(view, image) else { return false };
    stored.blobs.iter().any(|blob| blob.digest == digest)
}

/// Whether a caller who may push images counts as an admin. Such a caller is an operator or a manager, and a manager
/// has all rights.
pub fn is_admin(caller: &Caller) -> bool {
    let Caller::Operator { role, .. } = caller else { return true };
    *role >= OperatorRole::Admin
}

/// Checks that a pushed image is valid, that its client may set the tag, and that the cluster can keep it.
pub fn check_push(view: &View, pushed: &StoredImage) -> Result<(), Error> {
    check_name(pushed)?;
    check_content(pushed)?;

    // Every manager keeps a copy of each image.
    check_no_docker_manager(view, "cannot keep images")?;

    let versions = Vec::from_iter(named(view, &pushed.name));
    if !pushed.is_from_admin {
        check_admin_tags_stay(&versions, pushed)?;
        check_used_tags_stay(view, &versions, pushed)?;
    }

    let is_new = !versions.iter().any(|version| has_same_blobs(version, pushed));
    if is_new && view.states::<StoredImage>("").count() >= IMAGES_MAX {
        return Err(Error::FailedPrecondition(format!(
            "a cluster keeps at most {IMAGES_MAX} images: remove some with `swarmctl image rm`"
        )));
    }
    Ok(())
}

/// Checks the name and the tag of a pushed image. One push sets at most one tag.
fn check_name(pushed: &StoredImage) -> Result<(), Error> {
    let has_valid_tag = match pushed.tags.as_slice() {
        [] => true,
        [tag] => is_tag(tag),
        _ => false,
    };
    if is_name(&pushed.name) && has_valid_tag {
        return Ok(());
    }

    Err(Error::invalid(
        "invalid image name: use NAME[:TAG], where NAME has at most 200 lower-case letters \
         and digits, with . _ - or / between them",
    ))
}

/// Checks the layers and the platform of a pushed image. The limits keep its entry in the raft log small. Digests must
/// be valid, because they become the names of files.
fn check_content(pushed: &StoredImage) -> Result<(), Error> {
    // The first blob is the configuration.
    let layers = pushed.blobs.len().saturating_sub(1);
    let has_valid_digests = pushed.blobs.iter().all(|blob| hex(&blob.digest).is_some());
    let platform = pushed.platform.clone().unwrap_or_default();
    let has_valid_platform = platform.os.len() + platform.architecture.len() <= PLATFORM_BYTES_MAX;

    if (1..=LAYERS_MAX).contains(&layers) && has_valid_digests && has_valid_platform {
        return Ok(());
    }

    Err(Error::invalid(format!(
        "an image needs a valid platform, and 1 to {LAYERS_MAX} layers with SHA-256 digests"
    )))
}

/// Refuses a deployer's push that would move a tag which an admin has set. Otherwise the admin's services with that tag
/// would run the deployer's image.
fn check_admin_tags_stay(versions: &[StoredImage], pushed: &StoredImage) -> Result<(), Error> {
    let other_versions = versions.iter().filter(|version| !has_same_blobs(version, pushed));
    let mut admin_tags = other_versions.flat_map(|version| &version.admin_tags);
    let Some(tag) = admin_tags.find(|tag| pushed.tags.contains(tag)) else { return Ok(()) };

    Err(Error::PermissionDenied(format!(
        "Permission denied: a deployer cannot move the tag {}:{tag}, \
         which an admin has pushed: use another tag",
        pushed.name
    )))
}

/// Refuses a deployer's push that would move a tag which a service of admins names, even if a deployer has set the tag.
/// The admin's next deployment would resolve the tag again.
fn check_used_tags_stay(
    view: &View,
    versions: &[StoredImage],
    pushed: &StoredImage,
) -> Result<(), Error> {
    let Some(tag) = pushed.tags.first() else { return Ok(()) };
    let tagged = versions.iter().find(|version| version.tags.contains(tag));
    if tagged.is_some_and(|version| has_same_blobs(version, pushed)) {
        return Ok(());
    }

    let limits = DeployerLimits::new(view);
    let user = limits.find_admin_service(|service| names_tag(&service.spec, &pushed.name, tag));
    let Some(user) = user else { return Ok(()) };

    Err(Error::PermissionDenied(format!(
        "Permission denied: a deployer cannot move the tag {}:{tag}, \
         because service {} needs it and is only for admins: use another tag",
        pushed.name,
        user.name()
    )))
}

/// Whether a spec, or the compose file from which it was deployed, names a cluster image by this tag.
fn names_tag(spec: &ServiceSpec, name: &str, tag: &str) -> bool {
    let in_spec = spec.container().into_iter().flat_map(ContainerSpec::cluster_images);
    let in_file = named_image(spec).map(String::as_str);

    in_spec.chain(in_file).filter_map(reference).any(|image| {
        let default_tag = image.digest.is_none().then_some("latest");
        image.name == name && image.tag.or(default_tag) == Some(tag)
    })
}

/// Whether two images consist of the same blobs. Their image digests cannot be compared instead, because a pushed image
/// gets its digest only after the upload, when the sizes of all blobs are known.
fn has_same_blobs(one: &StoredImage, other: &StoredImage) -> bool {
    let digests = one.blobs.iter().map(|blob| &blob.digest);
    digests.eq(other.blobs.iter().map(|blob| &blob.digest))
}

/// Stores a pushed image. If another version has the pushed tag, that version loses the tag. The tags of an admin's
/// push are also recorded in `admin_tags`, which keeps deployers from moving them.
pub fn commit(tx: &mut Transaction, mut pushed: StoredImage) -> Result<(), Error> {
    check_push(tx, &pushed)?;

    let pushed_tag = pushed.tags.first().cloned();
    pushed.admin_tags = if pushed.is_from_admin { pushed.tags.clone() } else { Vec::new() };

    for mut version in Vec::from_iter(named(tx, &pushed.name)) {
        if version.digest == pushed.digest {
            merge_earlier_push(&mut pushed, version);
        } else if let Some(tag) = &pushed_tag
            && version.tags.contains(tag)
        {
            remove_tag(&mut version, tag);
            tx.put_state(&version.key(), &version)?;
        }
    }

    if pushed.tags.len() > TAGS_MAX {
        return Err(Error::FailedPrecondition(format!(
            "an image has at most {TAGS_MAX} tags: remove some with `swarmctl image rm`"
        )));
    }
    Ok(tx.put_state(&pushed.key(), &pushed)?)
}

/// Keeps the tags and holders from an earlier push of the same content.
fn merge_earlier_push(pushed: &mut StoredImage, earlier: StoredImage) {
    // A deployer must not take over or alter an admin's image by pushing it again.
    if earlier.is_from_admin && !pushed.is_from_admin {
        pushed.is_from_admin = true;
        pushed.platform = earlier.platform;
        pushed.volumes = earlier.volumes;
        pushed.pushed_at = earlier.pushed_at;
    }

    // The first project stays the owner. An image of release 0.6 has none.
    let mut projects =
        if earlier.projects.is_empty() { vec![String::new()] } else { earlier.projects };
    if let Some(project) = pushed.projects.pop()
        && !projects.contains(&project)
        && projects.len() < PROJECTS_MAX
    {
        projects.push(project);
    }
    pushed.projects = projects;

    add_distinct(&mut pushed.tags, earlier.tags);
    add_distinct(&mut pushed.admin_tags, earlier.admin_tags);
    add_distinct(&mut pushed.holders, earlier.holders);
}

pub(super) fn remove_tag(image: &mut StoredImage, removed: &str) {
    image.tags.retain(|tag| tag != removed);
    image.admin_tags.retain(|tag| tag != removed);
}

fn add_distinct<T: Ord>(list: &mut Vec<T>, added: Vec<T>) {
    list.extend(added);
    list.sort();
    list.dedup();
}

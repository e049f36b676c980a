//! Turns each `pre_start` hook into a job for which its service waits. The plan of a deployment runs such a job only if
//! the service is about to start.

use std::collections::BTreeMap;

use protocol::{docker_api::ROLE_LABEL, local_volume::SLOT_SUFFIX};

use super::{rewrite::section_mut, scope::project_service_name};
use crate::{
    context::Context,
    diagnostic::Result,
    tree::{Field, Mapping, Node, Value},
    yaml,
};

const KEY: &str = "pre_start";

/// The label of a container with the checksum of its hooks, so that a changed hook replaces it.
const CHECKSUM_LABEL: &str = "swarmctl.pre-start";

/// The keys that a hook takes from its service.
const INHERITED_KEYS: [&str; 11] = [
    "build",
    "configs",
    "depends_on",
    "environment",
    "image",
    "network_mode",
    "networks",
    "platform",
    "pull_policy",
    "secrets",
    "volumes",
];

/// The keys of a hook that mean the same in a service.
const OWN_KEYS: [&str; 5] = ["command", "image", "privileged", "user", "working_dir"];

/// Returns the keys of the jobs for the hooks of a service.
pub(crate) fn job_keys(key: &str, service: &Node) -> Vec<String> {
    let count = Field(service.get(KEY)).one_or_more().len();
    (1..=count).map(|number| format!("{key}-pre-start-{number}")).collect()
}

/// Adds the jobs of all hooks to the services of a project. All volumes must have their names. Returns the full name of
/// the service of each job, by the key of the job.
pub(super) fn add_jobs(
    root: &mut Node,
    stack: &str,
    context: &mut Context<'_>,
) -> Result<BTreeMap<String, String>> {
    let mut owners = BTreeMap::new();
    let Some(services) = root.get_mut("services").and_then(Node::as_map_mut) else {
        return Ok(owners);
    };

    let mut jobs = Mapping::new();
    for (key, service) in services.iter_mut() {
        let keys = job_keys(key, service);
        let Some(hooks) = service.remove(KEY) else { continue };

        if has_volumes_of_replicas(service) {
            context.warn(
                &hooks.place,
                "hooks run once, and do not reach the volumes of each replica or node",
            );
        }

        for (hook, job_key) in hooks.list()?.iter().zip(keys) {
            let extent = service.extent();
            context.count(&hook.place, extent.values, extent.bytes)?;

            let mut job = job_like(service, hook);
            share_build(&mut job, stack, key);
            apply(hook, &mut job)?;

            // The next hook inherits this dependency, so the hooks run in their order.
            let completion = hook.with_fields([("condition", "service_completed_successfully")]);
            section_mut(service, "depends_on").insert(&job_key, completion);
            owners.insert(job_key.clone(), project_service_name(stack, key));
            jobs.insert(job_key, job);
        }

        let checksum = format!("{:08x}", crc32c::crc32c(yaml::print(&hooks).as_bytes()));
        section_mut(service, "labels").insert(CHECKSUM_LABEL, hooks.with_text(checksum));
    }

    for (key, job) in jobs {
        if let Some(namesake) = services.insert(key, job) {
            return Err(
                namesake.error("the job of a `pre_start` hook needs this name: rename the service")
            );
        }
    }
    Ok(owners)
}

fn has_volumes_of_replicas(service: &Node) -> bool {
    let is_global =
        service.get("deploy").is_some_and(|deploy| deploy.text_of("mode").starts_with("global"));
    let mut mounts = Field(service.get("volumes")).one_or_more().iter();
    mounts.any(|mount| is_global || mount.text_of("source").ends_with(SLOT_SUFFIX))
}

/// Returns a job with the image, data and placement of a service, but without its names and addresses.
fn job_like(service: &Node, hook: &Node) -> Node {
    let mut job = hook.with_fields([]);
    copy_keys(service, &INHERITED_KEYS, &mut job);
    if let Some(deploy) = service.get("deploy") {
        let job_deploy = section_mut(&mut job, "deploy");
        copy_keys(deploy, &["placement"], job_deploy);

        // The job inherits a mounted Docker socket, and must not get more rights with it.
        if let Some(labels) = deploy.get("labels") {
            copy_keys(labels, &[ROLE_LABEL], section_mut(job_deploy, "labels"));
        }
    }
    job.insert("healthcheck", hook.with_fields([("disable", "true")]));

    for (_, network) in job.get_mut("networks").and_then(Node::as_map_mut).into_iter().flatten() {
        network.value = Value::Null;
    }

    // These volumes belong to single replicas.
    if let Some(Node { value: Value::List(mounts), .. }) = job.get_mut("volumes") {
        mounts.retain(|mount| !mount.text_of("source").ends_with(SLOT_SUFFIX));
    }
    job
}

/// Lets a job without an image run the one that is built for the service with a key.
fn share_build(job: &mut Node, stack: &str, key: &str) {
    if job.get("image").is_none() {
        job.insert("image", job.with_text(super::build::default_image(stack, key)));
    }
}

fn apply(hook: &Node, job: &mut Node) -> Result<()> {
    let [image, environment, per_replica, ..] = hook.fields([
        "image",
        "environment",
        "per_replica",
        "command",
        "privileged",
        "user",
        "working_dir",
    ])?;
    if per_replica.flag()? {
        return Err(hook.error("a hook runs once for all replicas: remove `per_replica`"));
    }

    copy_keys(hook, &OWN_KEYS, job);
    if image.0.is_some() {
        job.remove("build");
    }
    for (name, value) in environment.entries()? {
        section_mut(job, "environment").insert(name, value.clone());
    }
    Ok(())
}

fn copy_keys(from: &Node, keys: &[&str], to: &mut Node) {
    for key in keys {
        if let Some(value) = from.get(key) {
            to.insert(key, value.clone());
        }
    }
}

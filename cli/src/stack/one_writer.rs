//! Keeps a deployment from giving data a second writer, through a rename or the order start-first.

use std::env;

use compose::{NAMESPACE_LABEL, Stack};
use protocol::wire::{Service, ServiceSpec};
use rollout::second_writer::{SecondWriter, WriterChange, WriterRelation, continuously_written};
use swarm_client::{Client, Error, object::service::name, writers::sharing_warnings};

use super::objects;
use crate::text;

/// Fails if a service would write beside its predecessor, and otherwise adapts the orders of updates. The
/// mounts of the stack must be final. `prunes` says whether the deployment removes its orphans.
pub(super) async fn enforce(
    client: &mut Client,
    stack: &mut Stack,
    running: &[Service],
    prunes: bool,
) -> Result<(), Error> {
    if stack.services.iter().any(|service| !continuously_written(&service.spec).is_empty()) {
        check_other_writers(client, stack, prunes).await?;
    }

    enforce_stop_first(client, stack, running).await;
    Ok(())
}

/// Sets the order stop-first for each service whose task is the only writer of its data, and says so.
async fn enforce_stop_first(client: &mut Client, stack: &mut Stack, running: &[Service]) {
    for spec in stack.services.iter_mut().map(|service| &mut service.spec) {
        if !spec.has_start_first_order() {
            continue;
        }
        let deployed = running.iter().find(|service| name(service) == spec.name());
        let deployed = deployed.and_then(|service| service.spec.as_ref());
        let Some(notice) = client.enforce_stop_first(deployed, spec).await else { continue };

        text::warn_line(format!("service {}: {notice}", spec.name()));
        if stack.project_folder.is_some() {
            compose::keep_image_volumes(spec);
        }
    }
}

/// Fails if a service would write beside its predecessor. Warns of the other services outside the files
/// whose data the stack begins to share.
async fn check_other_writers(
    client: &mut Client,
    stack: &Stack,
    prunes: bool,
) -> Result<(), Error> {
    let deployed = client.service_specs().await?;

    let mut change = WriterChange::default();
    change.is_required_by_default = client.is_required_by_default().await;
    change.inactive.extend(stack.inactive_services.iter().map(String::as_str));
    for service in &stack.services {
        change.wanted.insert(service.spec.name(), &service.spec);
        if !service.depends_on.is_empty() {
            change.delayed.insert(service.spec.name());
        }
    }

    let is_orphan = |spec: &&ServiceSpec| {
        let is_in_files =
            change.wanted.contains_key(spec.name()) || change.inactive.contains(spec.name());
        spec.label(NAMESPACE_LABEL) == Some(&stack.name) && !is_in_files
    };
    let (orphans, others): (Vec<_>, _) = deployed.iter().partition(is_orphan);
    change.deployed = others;
    if !prunes {
        change.deployed.extend(&orphans);
    }

    let found = change.second_writers();
    if let Some(conflict) = found.iter().find(|writer| writer.relation != WriterRelation::Unrelated)
    {
        return Err(Error::Failed(refusal(conflict, &orphans)));
    }
    text::warn(&sharing_warnings(&found));
    Ok(())
}

/// Says why a deployment stops, and names the ways out.
fn refusal(conflict: &SecondWriter<'_>, orphans: &[&ServiceSpec]) -> String {
    let SecondWriter { data, relation, .. } = conflict;
    let old = conflict.old.name();
    let new = conflict.new.name();

    let can_be_scaled = conflict.old.replicas().is_some() && !conflict.old.is_autoscaled();
    let handover = if *relation == WriterRelation::Orphan {
        let command = command_with_pruning(env::args().skip(1));
        let removed = objects::listed(orphans.iter().map(|spec| spec.name()).collect());
        format!("`{command}`, which removes {removed}")
    } else if *relation == WriterRelation::LateHandover && can_be_scaled {
        format!("`swarmctl service scale {old}=0` and deploy again")
    } else {
        format!("`swarmctl service rm {old}` and deploy again")
    };

    format!(
        "nothing was deployed, because service {old} would go on writing to {data} beside {new}: \
         to hand the data over, run {handover}; to run both, give {new} other data, or \
         allow_overlap: true under x-swarm"
    )
}

/// Returns the command with these arguments and `--remove-orphans`, for a shell. The arguments are
/// repeated because with other files or profiles, that flag would remove other services.
pub(super) fn command_with_pruning(arguments: impl Iterator<Item = String>) -> String {
    let is_pruning_flag =
        |word: &String| word.starts_with("--prune=") || word.starts_with("--remove-orphans=");

    let words: Vec<_> = arguments.filter(|word| !is_pruning_flag(word)).map(shell_word).collect();
    format!("swarmctl {} --remove-orphans", words.join(" "))
}

/// Quotes an argument, unless a shell reads it literally.
fn shell_word(word: String) -> String {
    let is_literal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./=:,@".contains(&byte);
    if !word.is_empty() && word.bytes().all(is_literal) {
        return word;
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn way_out_repeats_the_arguments() {
        let arguments = ["up", "--prune=false", "-f", "my shop.yml"].map(str::to_owned);

        let command = command_with_pruning(arguments.into_iter());

        assert_eq!(command, "swarmctl up -f 'my shop.yml' --remove-orphans");
    }
}

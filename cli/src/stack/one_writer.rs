//! Keeps a deployment from giving data a second writer, through a rename or the order start-first.

use std::{collections::BTreeSet, env};

use compose::{NAMESPACE_LABEL, Stack};
use protocol::wire::{ListServicesRequest, Service, ServiceSpec};
use rollout::second_writer::{self, SecondWriter, WriterRelation};
use swarm_client::{Client, Error, object::service::name};

use crate::text;

/// The most warnings about services of other stacks.
const WARNINGS_MAX: usize = 10;

/// Sets the order stop-first for each service whose task is the only writer of its data, and says so.
pub(super) async fn enforce_stop_first(
    client: &mut Client,
    stack: &mut Stack,
    running: &[Service],
) {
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

/// The services that may go on writing after a deployment.
#[derive(Default)]
pub(super) struct PresentWriters {
    specs: Vec<ServiceSpec>,
    is_required_by_default: bool,
}

impl PresentWriters {
    /// Reads the services of the cluster, unless the stack writes to no data. `prunes` says whether the
    /// deployment removes its orphans.
    pub(super) async fn read(
        client: &mut Client,
        stack: &Stack,
        prunes: bool,
    ) -> Result<Self, Error> {
        let wanted = || stack.services.iter().map(|service| &service.spec);
        if wanted().all(|spec| second_writer::continuously_written(spec).is_empty()) {
            return Ok(Self::default());
        }

        let wanted_names: BTreeSet<_> = wanted().map(ServiceSpec::name).collect();
        let is_pruned = |spec: &ServiceSpec| {
            let is_of_stack = spec.label(NAMESPACE_LABEL) == Some(&stack.name);
            prunes && is_of_stack && !wanted_names.contains(spec.name())
        };
        // A service of an inactive profile is still in the files, so it shares on purpose.
        let is_inactive = |spec: &ServiceSpec| stack.inactive_services.contains(spec.name());

        let listed = client.control.list_services(ListServicesRequest::default()).await?;
        let specs = listed.into_inner().services.into_iter().filter_map(|service| service.spec);
        Ok(Self {
            specs: specs.filter(|spec| !is_pruned(spec) && !is_inactive(spec)).collect(),
            is_required_by_default: client.is_required_by_default().await,
        })
    }

    /// Fails if a service would write beside an orphan, or beside itself in a stack of another name.
    /// Returns warnings about the other services whose data the stack begins to share.
    pub(super) fn check(&self, stack: &Stack) -> Result<Vec<String>, Error> {
        let wanted = Vec::from_iter(stack.services.iter().map(|service| &service.spec));
        let deployed = Vec::from_iter(&self.specs);
        let found = second_writer::find(&wanted, &deployed, self.is_required_by_default);

        match found.iter().find(|writer| writer.relation != WriterRelation::Unrelated) {
            Some(conflict) => Err(Error::Failed(refusal(conflict))),
            None => Ok(found.iter().take(WARNINGS_MAX).map(sharing_warning).collect()),
        }
    }
}

/// Says why a deployment stops, and names the ways out.
fn refusal(conflict: &SecondWriter<'_>) -> String {
    let SecondWriter { data, relation, .. } = conflict;
    let old = conflict.old.name();
    let new = conflict.new.name();

    let removal = format!("`swarmctl service rm {old}` and deploy again");
    let handover = if *relation == WriterRelation::Orphan {
        format!("`{}`, or {removal}", command_with_pruning(env::args().skip(1)))
    } else {
        removal
    };
    format!(
        "nothing was deployed, because service {old} is not in the files and would go on writing \
         to {data} beside {new}: to hand the data over, run {handover}; to run both, give {new} \
         other data, or allow_overlap: true under x-swarm"
    )
}

fn sharing_warning(shared: &SecondWriter<'_>) -> String {
    format!(
        "service {}: {} also writes to {}, and two writers on one node corrupt a database",
        shared.new.name(),
        shared.old.name(),
        shared.data
    )
}

/// Returns the command with these arguments and `--remove-orphans`, for a shell. The arguments are
/// repeated because with other files or profiles, that flag would remove other services.
fn command_with_pruning(arguments: impl Iterator<Item = String>) -> String {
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

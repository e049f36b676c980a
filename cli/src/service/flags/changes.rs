//! All flags that change a spec, and their values on one command line.

use std::sync::LazyLock;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use protocol::{
    container_option::SETTING,
    release::ClientProgram,
    settings::SERVICE,
    wire::{ServiceSpec, service_spec::Mode},
};
use swarm_client::{Error, plans::force_new_tasks};

use super::{
    flag::{Flag, Setter, contains, items},
    health, hosts, mounts, options,
    parts::container,
    placement, resources, restart, rollout, routes, security, service, tasks,
};
use crate::{input::FileCache, value};

/// The flags by their heading in the help. They are applied in this order.
const GROUPS: &[(&str, &[Flag])] = &[
    ("Service", service::FLAGS),
    ("Tasks", tasks::FLAGS),
    ("Health checks", health::FLAGS),
    ("HTTP", routes::FLAGS),
    ("Mounts", mounts::FLAGS),
    ("Name resolution", hosts::FLAGS),
    ("Placement", placement::FLAGS),
    ("Resources", resources::FLAGS),
    ("Restarts", restart::FLAGS),
    ("Updates", rollout::UPDATE_FLAGS),
    ("Rollbacks", rollout::ROLLBACK_FLAGS),
    ("Privileges", security::FLAGS),
    ("Container options", options::FLAGS),
];

/// A flag, and its heading in the help.
struct ListedFlag {
    heading: &'static str,
    flag: Flag,
}

static FLAGS: LazyLock<Vec<ListedFlag>> = LazyLock::new(list_flags);

/// Returns all flags in the order in which they are applied: the flags of `GROUPS`, a generated flag for each of
/// swarmd's own settings, such as `--schedule`, and a flag for each option of a setting, such as
/// `--schedule-timeout`. Options come last, because they need their setting in the spec.
fn list_flags() -> Vec<ListedFlag> {
    let mut listed = Vec::new();
    for (heading, flags) in GROUPS {
        listed.extend(flags.iter().map(|flag| ListedFlag { heading, flag: flag.clone() }));
    }

    // A setting without a help text has no generated flag.
    for setting in SERVICE.iter().filter(|setting| !setting.help.is_empty()) {
        let flag = Flag::new(setting.name, setting.help, Setter::Declared(setting));
        listed.push(ListedFlag { heading: setting.heading, flag: flag.aliases(setting.aliases) });
    }

    for group in protocol::workload::GROUPS {
        for option in group.options {
            let flag = Flag::new(option.flag, option.help, Setter::Option(group, option));
            listed.push(ListedFlag { heading: group.heading, flag });
        }
    }
    listed
}

/// All flags.
pub(super) fn flags() -> impl Iterator<Item = &'static Flag> {
    FLAGS.iter().map(|listed| &listed.flag)
}

/// The changes of a spec that the command line asks for.
pub(crate) struct ServiceChanges {
    given: ArgMatches,
    files: FileCache,
    pub(super) force_update: bool,
    pub(super) no_args: bool,
    pub(super) rollback: bool,
}

impl Args for ServiceChanges {
    fn augment_args(command: Command) -> Command {
        command.args(FLAGS.iter().map(|listed| listed.flag.arg().help_heading(listed.heading)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ServiceChanges {
    fn from_arg_matches(given: &ArgMatches) -> Result<Self, clap::Error> {
        let (given, files) = (given.clone(), FileCache::default());
        Ok(Self { given, files, force_update: false, no_args: false, rollback: false })
    }

    fn update_from_arg_matches(&mut self, given: &ArgMatches) -> Result<(), clap::Error> {
        self.given = given.clone();
        Ok(())
    }
}

/// The changes of an update, which can also add and remove items of lists.
pub(super) struct UpdateChanges(pub(super) ServiceChanges);

impl Args for UpdateChanges {
    fn augment_args(command: Command) -> Command {
        let edits = flags().flat_map(Flag::edits);
        ServiceChanges::augment_args(command).args(edits.map(|edit| edit.help_heading("Lists")))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for UpdateChanges {
    fn from_arg_matches(given: &ArgMatches) -> Result<Self, clap::Error> {
        ServiceChanges::from_arg_matches(given).map(Self)
    }

    fn update_from_arg_matches(&mut self, given: &ArgMatches) -> Result<(), clap::Error> {
        self.0.update_from_arg_matches(given)
    }
}

impl ServiceChanges {
    /// Whether a flag was given.
    pub(crate) fn has(&self, flag: &str) -> bool {
        contains(&self.given, flag)
    }

    /// Whether a flag that switches something on was given, and not as `--flag=false`.
    pub(crate) fn is_on(&self, flag: &str) -> bool {
        self.given.get_one::<bool>(flag) == Some(&true)
    }

    /// The name of the config that describes the account of Windows containers.
    pub(super) fn credential_config(&self) -> Option<String> {
        let text = self.given.get_one::<String>("credential-spec")?;
        text.strip_prefix("config://").map(str::to_owned)
    }

    /// Whether `--schedule` or the label `swarm.schedule` gives a new service a schedule. A schedule makes the
    /// service a job, and the mode must be known before the other flags are applied. So `--label` and `--schedule`
    /// are tried on an empty spec here.
    pub(super) fn is_scheduled(&self) -> bool {
        let mut spec = ServiceSpec::default();
        // The spec is only a placeholder, not that of a real service.
        let is_stored = false;
        for flag in flags().filter(|flag| matches!(flag.name, "label" | "schedule")) {
            // An invalid value is reported when all flags are applied.
            let _ = flag.apply(&self.given, &mut spec, &self.files, is_stored);
        }

        // This turns labels into settings. The other arguments matter only in an update.
        let stored_spec = None;
        let labels_applied =
            protocol::settings::resolve(stored_spec, &mut spec, ClientProgram::Other);
        labels_applied.is_ok() && spec.has_schedule()
    }

    /// Whether there is nothing to change.
    pub(crate) fn is_empty(&self) -> bool {
        !self.force_update && !self.no_args && !flags().any(|flag| flag.is_given(&self.given))
    }

    /// Whether the service returns to its previous spec.
    pub(crate) fn is_rollback(&self) -> bool {
        self.rollback
    }

    /// Returns the paths in the container that `--mount-rm` names.
    pub(crate) fn unmounted_paths(&self) -> Vec<String> {
        let texts = items(&self.given, "mount-rm").unwrap_or_default();
        // An item is a record, or only its path.
        let path_of = |text: String| value::mount(&text).map_or(text, |mount| mount.target);

        texts.into_iter().map(path_of).collect()
    }

    /// Returns a warning for each flag that has replaced a list and dropped items of it.
    pub(crate) fn dropped_warnings(
        &self,
        before: &ServiceSpec,
        after: &ServiceSpec,
    ) -> Vec<String> {
        // Both flags replace the options of the log driver.
        let is_covered = |flag: &Flag| flag.name == "log-driver" && self.has("log-opt");
        let given = flags().filter(|flag| self.has(flag.name) && !is_covered(flag));
        given.filter_map(|flag| flag.dropped_warning(before, after)).collect()
    }

    /// Checks the values of the flags for a service in a mode, before its spec is known.
    pub(super) fn check(&self, mode: Mode) -> Result<(), Error> {
        self.change(&mut ServiceSpec { mode: Some(mode), ..ServiceSpec::default() }, false)
    }

    /// Applies the flags to a spec.
    pub(crate) fn apply(&self, spec: &mut ServiceSpec) -> Result<(), Error> {
        let before = spec.clone();
        self.change(spec, true)?;

        flags().try_for_each(|flag| flag.check_drops(&self.given, &before, spec))
    }

    /// Refuses a flag for a single container option, such as `--ipc`, together with `--container-options`. The
    /// latter replaces all options, so the single option would be lost.
    fn check_container_options(&self) -> Result<(), Error> {
        if self.has(SETTING)
            && let Some(flag) = options::FLAGS.iter().find(|flag| flag.is_given(&self.given))
        {
            let text =
                format!("--{SETTING} replaces all options: add --{} to its value", flag.name);
            return Err(Error::usage(text));
        }
        Ok(())
    }

    /// Whether the command line has a flag whose name begins with `prefix`.
    fn has_prefix(&self, prefix: &str) -> bool {
        flags().any(|flag| flag.name.starts_with(prefix) && self.has(flag.name))
    }

    /// Applies all flags to a spec. Unless it `is_stored`, the spec is a placeholder for checking their values.
    fn change(&self, spec: &mut ServiceSpec, is_stored: bool) -> Result<(), Error> {
        container(spec)?;
        self.check_container_options()?;

        if self.force_update {
            force_new_tasks(spec, &spec.clone());
        }
        if self.has_prefix("update-") {
            rollout::make_explicit(&mut spec.update);
        }
        if self.has_prefix("rollback-") {
            rollout::make_explicit(&mut spec.rollback);
        }

        // All replaced lists are emptied first, so that one flag cannot erase what another has added.
        flags().try_for_each(|flag| flag.clear(&self.given, spec))?;
        flags().try_for_each(|flag| flag.apply(&self.given, spec, &self.files, is_stored))?;
        if self.no_args {
            container(spec)?.args.clear();
        }
        Ok(())
    }
}

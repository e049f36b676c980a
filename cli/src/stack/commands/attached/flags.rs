//! The flags that keep `up` attached.

use clap::Args;
use compose::{Diagnostic, Project, StackService};

/// The flags of `up` that keep it attached.
#[derive(Args, Clone, Default)]
#[group(multiple = true, conflicts_with_all = ["detach", "wait", "no_start", "no_recreate", "rollback_on_failure"])]
pub(crate) struct AttachFlags {
    /// Show the output of the services, and stop them all as soon as a container exits
    #[arg(long, conflicts_with = "abort_on_container_failure")]
    abort_on_container_exit: bool,
    /// Show the output of the services, and stop them all as soon as a container fails
    #[arg(long)]
    abort_on_container_failure: bool,
    /// Return the exit code of this service; implies --abort-on-container-exit
    #[arg(long, value_name = "SERVICE")]
    pub(super) exit_code_from: Option<String>,
    /// Show the output of this service until all containers have ended; Ctrl-C stops the services
    #[arg(long, value_name = "SERVICE")]
    pub(super) attach: Vec<String>,
    /// Like --attach for the named services and their dependencies
    #[arg(long, conflicts_with = "attach")]
    pub(super) attach_dependencies: bool,
    /// The services of `--no-attach`.
    #[arg(skip)]
    pub(crate) hidden: Vec<String>,
}

/// Which exit of a container stops the services.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AbortRule {
    Never,
    AnyExit,
    Failure,
}

impl AbortRule {
    pub(super) fn applies_to(self, exit_code: i32) -> bool {
        match self {
            Self::Never => false,
            Self::AnyExit => true,
            Self::Failure => exit_code != 0,
        }
    }
}

impl AttachFlags {
    pub(crate) fn is_set(&self) -> bool {
        let selects_output =
            !self.attach.is_empty() || !self.hidden.is_empty() || self.attach_dependencies;

        self.abort_rule() != AbortRule::Never || selects_output
    }

    pub(super) fn abort_rule(&self) -> AbortRule {
        if self.abort_on_container_failure {
            AbortRule::Failure
        } else if self.abort_on_container_exit || self.exit_code_from.is_some() {
            AbortRule::AnyExit
        } else {
            AbortRule::Never
        }
    }

    /// Whether the output of a service is shown. `named` are the services of the command line.
    pub(super) fn shows(&self, service: &StackService, named: &[String]) -> bool {
        if self.hidden.contains(&service.key) {
            return false;
        }
        if !self.attach.is_empty() {
            return self.attach.contains(&service.key);
        }

        let is_only_dependency = !named.is_empty() && !named.contains(&service.key);
        service.is_attached && (self.attach_dependencies || !is_only_dependency)
    }

    /// Fails if a flag names an unknown service.
    pub(crate) fn check_services(&self, project: &Project<'_>) -> Result<(), Diagnostic> {
        project.check_services(self.attach.iter().chain(&self.exit_code_from).map(String::as_str))
    }

    /// Keeps the cluster from restarting the containers whose exit ends the command, unless their files ask for that.
    /// `named` are the services of the command line.
    pub(crate) fn prevent_restarts(&self, project: &mut Project<'_>, named: &[String]) {
        if self.abort_rule() == AbortRule::Never {
            return;
        }

        let keys = match &self.exit_code_from {
            Some(key) => vec![key.clone()],
            None if named.is_empty() => project.service_keys().cloned().collect(),
            None => named.to_vec(),
        };
        for key in keys {
            project.disable_default_restart(&key);
        }
    }
}

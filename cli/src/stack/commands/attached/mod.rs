//! `up` with the flags that keep it attached: it shows the output of the containers until they end, and can then stop the
//! services and return an exit code, as a test job needs.

mod exits;
mod flags;
mod output;

use std::{collections::BTreeSet, process, time::Duration};

use compose::{Condition, Stack, StackService};
use protocol::{remedy, wire::Service};
use rollout::{
    convergence::ServiceSnapshot,
    health::{ObstacleKind, TaskCondition},
};
use swarm_client::{
    Client, Error,
    object::{service::name, task::is_wanted},
};
use tokio::{
    signal::ctrl_c,
    time::{Instant, sleep},
};

pub(super) use self::flags::AttachFlags;
use self::{
    exits::{ContainerExit, ExitFinder, ExitedReplicas},
    flags::AbortRule,
    output::AttachedOutput,
};
use super::{lifecycle::stop::stop_services, stop_timeout::StopTimeout, target::DeployedProject};
use crate::{
    connection::Connection,
    stack::{files::ProjectFiles, objects::spec_of},
    text,
};

/// The exit code after Ctrl-C, as under Compose.
const INTERRUPTED: i32 = 130;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a task may be without a node that is up. Its exit would otherwise be awaited for good.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);

/// Why the command stops watching the containers.
enum WatchEnd {
    AllEnded,
    /// Contains the exit code of the container that has aborted the command.
    Aborted(i32),
    Interrupted,
}

/// An attached `up`. All names are full names of services.
pub(super) struct Attachment {
    abort_rule: AbortRule,
    deployed: BTreeSet<String>,
    /// The jobs whose completion the deployment awaits. Their exits abort nothing.
    awaited_jobs: BTreeSet<String>,
    shown: BTreeSet<String>,
    exit_code_from: Option<String>,
    finder: ExitFinder,
    /// The result of the service `exit_code_from`: its first failure, or 0 once all its replicas have succeeded.
    chosen_code: Option<i32>,
    output: AttachedOutput,
}

impl Attachment {
    /// Decides whose output and exits an attached `up` follows. Call it before `stack` is deployed: it notes the tasks
    /// that exist already, to tell them from those of the deployment.
    ///
    /// `named` are the services on the command line, such as `web` in `up web`. Fails if `--attach` or
    /// `--exit-code-from` names a service that is not in `stack`.
    pub(super) async fn prepare(
        flags: &AttachFlags,
        stack: &Stack,
        named: &[String],
        project: &mut DeployedProject,
    ) -> Result<Self, Error> {
        let name_of = |key: &String| {
            let service = stack.services.iter().find(|service| service.key == *key);
            service.map(|service| service.spec.name().to_owned()).ok_or_else(|| {
                Error::usage(format!("this command does not start {key}: add it to the services"))
            })
        };
        let names_where = |is_included: &dyn Fn(&StackService) -> bool| {
            let included = stack.services.iter().filter(|service| is_included(service));
            BTreeSet::from_iter(included.map(|service| service.spec.name().to_owned()))
        };

        // A scheduled job runs at its own times, so the command does not wait for it.
        let deployed = names_where(&|service| !service.spec.has_schedule());
        let check_started = |key| name_of(key).map(drop);
        flags.attach.iter().try_for_each(check_started)?;
        let shown = names_where(&|service| flags.shows(service, named));

        let earlier_tasks = project.tasks().await?;
        Ok(Self {
            abort_rule: flags.abort_rule(),
            deployed,
            awaited_jobs: names_where(&|service| is_awaited_job(stack, service)),
            shown,
            exit_code_from: flags.exit_code_from.as_ref().map(name_of).transpose()?,
            finder: ExitFinder::new(&earlier_tasks),
            chosen_code: None,
            output: AttachedOutput::new(&earlier_tasks),
        })
    }

    /// Prints the output of the deployed services until all containers have ended, the user presses Ctrl-C, or an exit
    /// aborts the command (as with `--abort-on-container-exit`). In the last two cases, it then stops the services.
    ///
    /// Returns `Ok` if the exit code of the command is 0. With any other code, it ends this process instead of
    /// returning.
    pub(super) async fn follow(
        mut self,
        files: &ProjectFiles,
        connection: &Connection,
        stop_timeout: StopTimeout,
    ) -> Result<(), Error> {
        let mut project = DeployedProject::open(files, connection).await?;
        let mut services = project.services.clone();
        services.retain(|service| self.deployed.contains(name(service)));

        let end = tokio::select! {
            biased;
            _ = ctrl_c() => Ok(WatchEnd::Interrupted),
            end = Box::pin(self.watch(&mut project.client, &services)) => end,
        };

        let stops_services = match end {
            Ok(WatchEnd::AllEnded) => false,
            Ok(WatchEnd::Aborted(_) | WatchEnd::Interrupted) => true,
            // A flag such as `--abort-on-container-exit` means that the services must not outlive the command, so they
            // are also stopped if watching them has failed.
            Err(_) => self.abort_rule != AbortRule::Never,
        };
        if stops_services {
            Box::pin(self.stop_all_but_jobs(&mut project, files, &services, stop_timeout)).await?;
        }

        let code = self.exit_code(&mut project.client, &services, end?).await;
        self.output.finish().await;
        match code? {
            0 => Ok(()),
            failure => process::exit(failure),
        }
    }

    /// Stops `services`, and goes on printing their output meanwhile. Jobs cannot be stopped, and end by themselves.
    ///
    /// Ctrl-C ends this process at once. The leader then finishes the stop without it.
    async fn stop_all_but_jobs(
        &mut self,
        project: &mut DeployedProject,
        files: &ProjectFiles,
        services: &[Service],
        stop_timeout: StopTimeout,
    ) -> Result<(), Error> {
        let mut servers = services.to_vec();
        servers.retain(|service| !spec_of(service).is_job());

        let stop = Box::pin(stop_services(project, files, &servers, stop_timeout.manner()));
        tokio::select! {
            biased;
            _ = ctrl_c() => process::exit(INTERRUPTED),
            stopped = self.output.during(stop) => stopped?,
        }
        Ok(())
    }

    /// Polls `services`, prints their output, and reports each exit of a container. Returns `Aborted` at the first exit
    /// that a flag such as `--abort-on-container-exit` applies to, and `AllEnded` once no service is active.
    ///
    /// Fails if a task has no node that is up for [`NODE_TIMEOUT`], or if the result that the user waits for can no
    /// longer be known, for example because another command has stopped the service.
    async fn watch(
        &mut self,
        client: &mut Client,
        services: &[Service],
    ) -> Result<WatchEnd, Error> {
        let mut all_had_nodes_at = Instant::now();

        loop {
            let snapshots = self.output.during(Box::pin(observe_all(client, services))).await?;

            let mut exits = Vec::new();
            for seen in &snapshots {
                if self.shown.contains(name(&seen.service)) {
                    self.output.show(client, &self.finder.open_tasks(seen));
                }
                exits.extend(self.finder.take_new_exits(seen));
            }

            let aborting_code = self.record_exits(&exits);
            // The "chosen" service is that of `--exit-code-from`. Once all its replicas have succeeded, that counts as
            // one exit with code 0.
            let has_chosen_succeeded = self.record_success(&snapshots)?;
            if let Some(code) = aborting_code {
                return Ok(WatchEnd::Aborted(code));
            }
            if has_chosen_succeeded && self.abort_rule.applies_to(0) {
                return Ok(WatchEnd::Aborted(0));
            }
            if !snapshots.iter().any(exits::is_active) {
                return self.check_not_stopped(&snapshots).map(|()| WatchEnd::AllEnded);
            }

            let without_node = snapshots.iter().find(|seen| lacks_node(seen));
            match without_node {
                None => all_had_nodes_at = Instant::now(),
                Some(seen) => check_node_timeout(&seen.service, all_had_nodes_at)?,
            }
            self.output.during(sleep(POLL_INTERVAL)).await;
        }
    }

    /// Fails if the command owes a verdict, and another command has stopped a service before it could give one.
    fn check_not_stopped(&self, snapshots: &[ServiceSnapshot]) -> Result<(), Error> {
        let mut services = snapshots.iter().map(|seen| &seen.service);

        match services.find(|service| spec_of(service).is_stopped()) {
            Some(stopped) if self.abort_rule != AbortRule::Never => Err(Error::Failed(format!(
                "another command has stopped {}, so its result is unknown",
                name(stopped)
            ))),
            Some(_) | None => Ok(()),
        }
    }

    /// Names some exits. Returns the code of the one that aborts the command, which is a failure if any is.
    fn record_exits(&mut self, exits: &[ContainerExit]) -> Option<i32> {
        let mut aborting_codes = Vec::new();

        for ContainerExit { service, code } in exits {
            text::report_line(format!("A container of {service} has exited with {code}"));

            let is_chosen = self.exit_code_from.as_ref() == Some(service);
            let is_chosen_failure = is_chosen && *code != 0;
            if is_chosen_failure && self.chosen_code.is_none_or(|earlier| earlier == 0) {
                self.chosen_code = Some(*code);
            }

            // The success of one replica of the chosen service says nothing about the others.
            let may_abort =
                if is_chosen { is_chosen_failure } else { !self.awaited_jobs.contains(service) };
            if may_abort && self.abort_rule.applies_to(*code) {
                aborting_codes.push(*code);
            }
        }
        aborting_codes.into_iter().max()
    }

    /// Returns true at the moment when all replicas of the chosen service have succeeded. Fails if some never will.
    fn record_success(&mut self, snapshots: &[ServiceSnapshot]) -> Result<bool, Error> {
        let undecided = self.exit_code_from.as_deref().filter(|_| self.chosen_code.is_none());
        let Some(seen) = snapshots.iter().find(|seen| undecided == Some(name(&seen.service)))
        else {
            return Ok(false);
        };

        match self.finder.exited_replicas(seen) {
            None | Some(ExitedReplicas::NotYetAll) => Ok(false),
            Some(ExitedReplicas::All) if !spec_of(&seen.service).is_stopped() => {
                self.chosen_code = Some(0);
                Ok(true)
            }
            Some(ExitedReplicas::All | ExitedReplicas::OnlySome) => Err(Error::Failed(format!(
                "not every replica of {} has run to its end, so its result is unknown",
                name(&seen.service)
            ))),
        }
    }

    /// Returns the code with which `up` exits: [`INTERRUPTED`] after Ctrl-C, and otherwise that of the service of
    /// `--exit-code-from`. Without that flag, it is the code of the container that has aborted the command, or 0.
    ///
    /// Fails if the service of the flag never ran, or if it was stopped early and no container has failed.
    async fn exit_code(
        &self,
        client: &mut Client,
        services: &[Service],
        end: WatchEnd,
    ) -> Result<i32, Error> {
        let aborting_code = match end {
            WatchEnd::Interrupted => return Ok(INTERRUPTED),
            WatchEnd::AllEnded => None,
            WatchEnd::Aborted(code) => Some(code),
        };
        let Some(chosen) = &self.exit_code_from else { return Ok(aborting_code.unwrap_or(0)) };
        if let Some(code) = self.chosen_code {
            return Ok(code);
        }

        // No exit of the chosen service was seen. Either the exit of another container has aborted the command first, or
        // the service never ran.
        let service = services.iter().find(|service| name(service) == chosen);
        let (Some(service), Some(aborting_code)) = (service, aborting_code) else {
            return Err(Error::Failed(format!("{chosen} has not run, and so has no exit code")));
        };

        // The abort has stopped the chosen service before it finished. If it exited with 0 on the stop signal, that is
        // no success, so the code of the container that caused the abort is used instead.
        let seen = client.observe_service(&service.id).await?;
        let stopped = seen.tasks.iter().filter(|task| self.finder.is_open(task));
        let failure = stopped.map(exits::reported_code).find(|code| *code > 0);
        match failure.unwrap_or(aborting_code) {
            0 => Err(Error::Failed(format!(
                "another container has exited before {chosen}, so its result is unknown"
            ))),
            code => Ok(code),
        }
    }
}

/// Fails if `service`, which lacks a node that is up, has waited for one for [`NODE_TIMEOUT`].
fn check_node_timeout(service: &Service, waiting_since: Instant) -> Result<(), Error> {
    if waiting_since.elapsed() < NODE_TIMEOUT {
        return Ok(());
    }

    let name = name(service);
    Err(Error::Failed(format!(
        "service {name} has no node that is up: {} tells more",
        remedy::explain_service(name)
    )))
}

async fn observe_all(
    client: &mut Client,
    services: &[Service],
) -> Result<Vec<ServiceSnapshot>, Error> {
    let mut snapshots = Vec::new();

    for service in services {
        let observe = async |client: &mut Client| client.observe_service(&service.id).await;
        snapshots.push(client.until_answered(observe).await?);
    }
    Ok(snapshots)
}

/// Whether a task that should run has no node, or one that is down.
fn lacks_node(seen: &ServiceSnapshot) -> bool {
    let mut conditions =
        seen.tasks.iter().filter(|task| is_wanted(task)).map(|task| seen.condition(task));

    conditions.any(|condition| {
        condition == TaskCondition::Lost || condition.is_held_by(ObstacleKind::Placement)
    })
}

/// Whether another service of a stack waits for the completion of this one, as for a migration or a hook.
fn is_awaited_job(stack: &Stack, job: &StackService) -> bool {
    let condition_of = |other: &StackService| other.depends_on.get(job.spec.name()).copied();

    stack.services.iter().any(|other| condition_of(other) == Some(Condition::Completed))
}

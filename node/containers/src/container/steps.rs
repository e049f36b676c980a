//! All steps that create or start a container, in their order, each with the occasions on which it runs.

use actors_agent::agent::traits::ExecutorError;

use self::Occasion::{Crash, Creation, FirstStart, Interruption, Standby, Takeover};
use super::{TaskContainer, stray_writers};
use crate::{
    networks::{EnsuredNetworks, await_external},
    observed_container::ObservedContainer,
    plan::{ContainerPlan, Routers},
};

/// Why the steps run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// The task gets a new container, which may start much later.
    Creation,
    /// That container starts. The machine may have been rebooted since its creation.
    FirstStart,
    /// The task starts the container of its predecessor, whose end has deleted its secrets.
    Takeover,
    /// The container starts again after its own exit, which has left everything in place.
    Crash,
    /// The container starts again after a stop of its engine or a reboot, which deletes secrets and networks.
    Interruption,
    /// The container stays stopped after such an interruption, but an operator can start it.
    Standby,
}

#[derive(Clone, Copy)]
enum Step {
    CheckStrayWriters,
    WritePayloads,
    RecordTask,
    CreateVolumes,
    CheckSupersededSources,
    CheckLinks,
    CheckProjectFolders,
    CreateMountSources,
    ProvideFolders,
    ForbidNewFolders,
    AwaitMountSources,
    CreateProjectVolumes,
    AwaitNamespaceOwner,
    RestoreNameFiles,
    HandOverPrivateFiles,
    UpdateSentFolders,
    AwaitExternalNetworks,
    EnsureNetworks,
    MountOwnFiles,
    NameImageVolumes,
    LabelBindMounts,
    ProvideVolumeParts,
    MountImages,
    ShareNamespaces,
    Create,
    HandOverNewFolders,
    DeliverJournals,
    RenewJournals,
    RenameAfterTask,
    ClaimName,
    WriteHosts,
    PlanEarlyChecks,
    JoinNetworks,
    ExpectJournals,
    Start,
    ForgetJournals,
}

const EVERY_START: &[Occasion] = &[FirstStart, Takeover, Crash, Interruption];

/// Each step can be repeated, because the agent interrupts and repeats the whole list.
const STEPS: &[(Step, &[Occasion])] = &[
    (Step::CheckStrayWriters, EVERY_START),
    (Step::WritePayloads, &[Creation, FirstStart, Takeover, Interruption, Standby]),
    // The record precedes everything that the engine creates for the task.
    (Step::RecordTask, &[Creation]),
    (Step::CreateVolumes, &[Creation]),
    (Step::CheckSupersededSources, &[Creation, FirstStart, Takeover, Crash, Interruption]),
    (Step::CheckLinks, &[Creation, FirstStart, Takeover, Crash, Interruption]),
    // A missing disk or restore explains a missing folder better than the next step does.
    (Step::AwaitMountSources, &[Creation, FirstStart, Takeover, Crash, Interruption]),
    (Step::CheckProjectFolders, &[Creation, FirstStart, Takeover, Crash, Interruption]),
    (Step::CreateMountSources, &[Creation, Takeover]),
    (Step::ProvideFolders, &[Creation, FirstStart, Takeover, Crash, Interruption]),
    (Step::CreateProjectVolumes, &[Creation]),
    (Step::AwaitNamespaceOwner, &[Takeover, Crash, Interruption]),
    // The next step reads a file of the container, for which the engine needs the sources of all mounts.
    (Step::RestoreNameFiles, &[Takeover, Interruption, Standby]),
    (Step::HandOverPrivateFiles, &[FirstStart, Takeover, Interruption, Standby]),
    (Step::UpdateSentFolders, &[FirstStart, Takeover]),
    (Step::AwaitExternalNetworks, &[Creation, FirstStart, Takeover, Crash, Interruption, Standby]),
    // A missing ingress network replaces the plan, so this step precedes the steps that add to the plan.
    (Step::EnsureNetworks, &[Creation, FirstStart, Takeover, Crash, Interruption, Standby]),
    (Step::MountOwnFiles, &[Creation]),
    (Step::NameImageVolumes, &[Creation]),
    (Step::LabelBindMounts, &[Creation]),
    // The update of a sent folder may have replaced the parts.
    (Step::ProvideVolumeParts, &[Creation, FirstStart, Takeover]),
    (Step::MountImages, &[Creation]),
    (Step::ShareNamespaces, &[Creation]),
    (Step::ForbidNewFolders, &[Creation]),
    (Step::Create, &[Creation]),
    (Step::HandOverNewFolders, &[FirstStart, Takeover]),
    (Step::DeliverJournals, &[FirstStart]),
    (Step::RenewJournals, &[Takeover]),
    (Step::RenameAfterTask, &[Takeover]),
    (Step::ClaimName, &[FirstStart, Takeover]),
    (Step::WriteHosts, &[FirstStart, Takeover, Interruption, Standby]),
    (Step::PlanEarlyChecks, EVERY_START),
    (Step::JoinNetworks, &[FirstStart, Takeover, Crash, Interruption, Standby]),
    (Step::ExpectJournals, EVERY_START),
    (Step::Start, EVERY_START),
    // If the start fails, the next container needs the saved journals.
    (Step::ForgetJournals, &[FirstStart, Takeover]),
];

/// What the steps of one occasion share.
struct StepState<'s> {
    occasion: Occasion,
    plan: ContainerPlan,
    /// `None` before the creation.
    container: Option<&'s ObservedContainer>,
    /// Keeps the networks from being removed until the container uses them.
    networks: EnsuredNetworks,
    /// Whether a new container does without its ingress network if that cannot be created.
    may_lose_ingress: bool,
    /// The paths at which the image is known to declare volumes.
    volume_paths: &'s [String],
}

impl<'s> StepState<'s> {
    fn container(&self) -> &'s ObservedContainer {
        self.container.expect("only the steps of a start need the container")
    }

    fn container_id(&self) -> &'s str {
        &self.container().status.container_id
    }
}

impl TaskContainer {
    /// Creates the files, volumes and networks of the container, and then the container.
    pub(super) async fn run_creation_steps(
        &self,
        plan: ContainerPlan,
        routers: &Routers,
        volume_paths: &[String],
    ) -> Result<(), ExecutorError> {
        let may_lose_ingress = !routers.is_empty();
        let state = StepState {
            occasion: Creation,
            plan,
            container: None,
            networks: EnsuredNetworks::default(),
            may_lose_ingress,
            volume_paths,
        };

        self.run_steps(state).await
    }

    /// Provides what a stopped container needs on an occasion, and starts it.
    pub(super) async fn run_start_steps(
        &self,
        occasion: Occasion,
        container: &ObservedContainer,
    ) -> Result<(), ExecutorError> {
        let routers = self.overlays().routers(Some(container)).await?;
        let state = StepState {
            occasion,
            plan: self.plan(&routers).await?,
            container: Some(container),
            networks: EnsuredNetworks::default(),
            may_lose_ingress: false,
            volume_paths: &[],
        };

        self.run_steps(state).await
    }

    async fn run_steps(&self, mut state: StepState<'_>) -> Result<(), ExecutorError> {
        for (step, occasions) in STEPS {
            if occasions.contains(&state.occasion) {
                Box::pin(self.run_step(*step, &mut state)).await?;
            }
        }
        Ok(())
    }

    async fn run_step(&self, step: Step, state: &mut StepState<'_>) -> Result<(), ExecutorError> {
        match step {
            Step::CheckStrayWriters => {
                stray_writers::check(&self.node, &self.task, state.container_id()).await?
            }
            Step::WritePayloads => self.write_files(&state.plan).await?,
            Step::RecordTask => self.node.records.insert(&self.task.id)?,
            Step::CreateVolumes => self.create_volumes(&state.plan).await?,
            Step::CreateMountSources => self.create_mount_sources(&state.plan).await?,
            Step::ProvideFolders => self.provide_folders(&state.plan, state.occasion).await?,
            Step::ForbidNewFolders => self.forbid_new_folders(&mut state.plan).await,
            Step::CheckSupersededSources => self.check_superseded_sources().await?,
            Step::CheckLinks => self.check_links().await?,
            Step::CheckProjectFolders => self.check_project_folders().await?,
            Step::AwaitMountSources => self.await_sources(&state.plan).await?,
            Step::CreateProjectVolumes => self.create_project_volumes().await?,
            Step::AwaitNamespaceOwner => self.await_same_owner(state.container()).await?,
            Step::RestoreNameFiles => drop(self.name_file_mounts(&state.plan).await?),
            Step::HandOverPrivateFiles => {
                self.hand_over_private_files(state.container(), &state.plan).await?;
            }
            Step::UpdateSentFolders => self.update_sent_folders().await?,
            Step::AwaitExternalNetworks => {
                await_external(&self.node.engine, &state.plan.external_networks).await?;
            }
            Step::EnsureNetworks => {
                state.networks =
                    self.ensure_networks(&mut state.plan, state.may_lose_ingress).await?;
            }
            Step::MountOwnFiles => self.mount_own_files(&mut state.plan).await?,
            Step::NameImageVolumes => {
                self.name_image_volumes(&mut state.plan, state.volume_paths).await?
            }
            Step::LabelBindMounts => self.label_bind_mounts(&mut state.plan).await?,
            Step::ProvideVolumeParts => self.provide_parts(&mut state.plan).await?,
            Step::MountImages => self.mount_images(&mut state.plan).await?,
            Step::ShareNamespaces => self.share_namespaces(&mut state.plan).await?,
            Step::Create => self.create_container(&state.plan, state.networks.guard.take()).await?,
            Step::HandOverNewFolders => self.hand_over_new_folders(state.container()).await?,
            Step::DeliverJournals => self.deliver_journals(state.container_id()).await?,
            Step::RenewJournals => self.renew_journals(state.container_id()).await?,
            Step::ExpectJournals => self.expect_journals().await?,
            Step::ForgetJournals => self.forget_delivered_journals().await,
            Step::RenameAfterTask => {
                self.rename_after_task(state.container(), &state.plan.name).await
            }
            Step::ClaimName => drop(self.claim_name(state.container()).await),
            Step::WriteHosts => self.write_hosts(state.container_id(), &state.plan.body).await?,
            Step::PlanEarlyChecks => self.plan_early_checks(state.container()).await,
            Step::JoinNetworks => {
                self.join_networks(state.container(), &state.plan, &state.networks).await?;
            }
            Step::Start => {
                self.overlays().set_name_sources(None).await;
                self.send_start(state.container_id().to_owned(), state.networks.guard.take())
                    .await?;
            }
        }
        Ok(())
    }
}

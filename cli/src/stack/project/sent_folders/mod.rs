//! Sends the writable folders of a project into their volumes. Their nodes decide about each file
//! (`docs/internals/design/sent-folders.md`).

mod outcome;
mod rules;
mod runs;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use compose::{DataSettings, Stack};
use prost::Message;
use protocol::{
    container_option::Instruction,
    finding::{Finding, FindingCode},
    swarm::{
        CompareFolderRequest, FolderComparison, FolderUpload, Preparation, folder_comparison::State,
    },
    wire::{Service, ServiceSpec},
};
use swarm_client::{Client, Error};

use self::runs::OutdatedCopy;
use super::{
    ProjectImages,
    pack::{self, FolderContent},
};
use crate::{
    image::push::blocking,
    stack::{folder_calls::MergeQuestion, options::DeployOptions},
};

/// What one deployment does with the folders of a project.
#[derive(Default)]
pub(crate) struct SentFolders {
    /// The keys of the folders that `--overwrite` names.
    overwritten: BTreeSet<String>,

    /// Whether the command waits for the rollout, and can then ask what has arrived.
    confirms: bool,
    /// The question about each folder that was sent, by its key.
    sent: BTreeMap<String, MergeQuestion>,
    /// The copies whose files change when the next task starts on them.
    outdated: Vec<OutdatedCopy>,
    /// What the nodes must know before the rollout. A refused plan tells them nothing.
    pub(crate) announcements: Vec<CompareFolderRequest>,
    /// The services that need new tasks for a folder, although their specs stay.
    pub(super) services_without_new_image: BTreeSet<String>,
    /// The announcements with which the leader permits `--overwrite`.
    pub(super) overwrites: Vec<CompareFolderRequest>,
}

/// What the answers of the nodes mean for a folder.
#[derive(Debug, PartialEq)]
enum Verdict<'c> {
    Send,
    /// The volumes have the content of the folder, from this deployed image.
    Unchanged(&'c str),
    /// The volumes hold data.
    Keep,
}

/// The image from which the services that mount a volume fill it.
enum FillImage {
    /// Every service gets this image.
    Chosen(String),
    /// The folder is not sent, so the services keep the images with which they are deployed.
    AsDeployed,
}

impl FillImage {
    /// Returns the image for one service; `None` if that service does not fill the volume.
    fn of_service<'i>(&'i self, service: &str, deployed: &'i DeployedImages) -> Option<&'i String> {
        if let Self::Chosen(image) = self {
            return Some(image);
        }

        let Some(own_image) = deployed.get(service) else {
            // A new service gets the image of the deployed services that mount the volume.
            return deployed.values().flatten().next();
        };
        own_image.as_ref()
    }
}

impl SentFolders {
    /// Fails if `--overwrite` names a folder that is not sent.
    pub(super) fn new(plan: &Preparation, options: &DeployOptions) -> Result<Self, Error> {
        let mut overwritten = BTreeSet::new();
        for named in &options.mounts.overwrite {
            let is_named = |folder: &&FolderUpload| {
                is_same_folder(named, folder) && !Path::new(&folder.source).is_file()
            };
            let Some(folder) = plan.folders.iter().find(is_named) else {
                return Err(Error::usage(format!(
                    "--overwrite: {} is not a writable folder that this deployment sends",
                    named.display()
                )));
            };
            overwritten.insert(folder.key.clone());
        }

        let confirms = !options.manner.dry_run && options.manner.wait_unless_detached().is_some();
        Ok(Self { overwritten, confirms, ..Self::default() })
    }

    /// Uploads the changed local folders that services mount writable, such as `./app`, and adds to each of those
    /// services in `stack` the image from which its node fills the folder's volume. A folder travels to the nodes as
    /// an image.
    ///
    /// `plan` lists the folders, and `running` has the services as they are deployed now. Fails if a folder cannot be
    /// pushed, or if one of its files has changed both here and on a node.
    pub(super) async fn send(
        &mut self,
        images: &mut ProjectImages<'_>,
        stack: &mut Stack,
        plan: &Preparation,
        running: &[Service],
    ) -> Result<(), Error> {
        // Warn of paths under `x-swarm.files` that no service mounts.
        rules::check_declarations(stack, plan, &mut images.findings);
        let project = stack.project_folder.clone().unwrap_or_default();

        for folder in &plan.folders {
            let volume = &folder.volume;
            let deployed = deployed_images(running, volume);
            let specs = stack.services.iter_mut().map(|service| &mut service.spec);
            let mounting_specs = Vec::from_iter(specs.filter(|spec| mounts(spec, volume)));

            let target = FolderTarget {
                folder,
                deployed: &deployed,
                user: mounting_specs[0],
                project: &project,
                settings: &stack.data,
            };
            let is_single_file = Path::new(&folder.source).is_file();
            let is_mounted_first_time = deployed.is_empty();
            let fill = if is_single_file && is_mounted_first_time {
                // Tasks may write to a singly mounted file, such as `./app.db`. So it is sent only as the first
                // content of its volume, and is never merged.
                FillImage::Chosen(target.push(images).await?)
            } else {
                // In all other cases, the volume may have content already that must be compared first.
                self.compare_and_push(images, target).await?
            };

            for spec in mounting_specs {
                self.add_fill_instruction(spec, folder, &fill, &deployed)?;
            }
        }
        Ok(())
    }

    /// Tells a service from which image to fill the volume of a folder. If the folder was sent and the service has that
    /// image already, its spec does not change, so the service is recorded as needing new tasks.
    fn add_fill_instruction(
        &mut self,
        spec: &mut ServiceSpec,
        folder: &FolderUpload,
        fill: &FillImage,
        deployed: &DeployedImages,
    ) -> Result<(), Error> {
        let Some(image) = fill.of_service(spec.name(), deployed) else { return Ok(()) };

        let was_sent = matches!(fill, FillImage::Chosen(_)) && self.sent.contains_key(&folder.key);
        let deployed_image = deployed.get(spec.name()).and_then(Option::as_ref);
        if was_sent && deployed_image == Some(image) {
            self.services_without_new_image.insert(spec.name().to_owned());
        }

        let container = spec.container_mut().expect("it mounts the volume");
        container
            .add_instruction(Instruction::FillVolume { volume: &folder.volume, image })
            .map_err(Error::Failed)?;
        Ok(())
    }

    /// Names each folder that was sent, and has not arrived. Fails if tasks have contested a file meanwhile.
    pub(crate) async fn confirm(
        &self,
        client: &Client,
        findings: &mut Vec<Finding>,
    ) -> Result<(), Error> {
        for (key, question) in &self.sent {
            let copies = question.ask(client).await;
            outcome::check_uncontested(key, &copies).map_err(|why| {
                Error::Failed(format!(
                    "the services run with the old files of {key}, because {why}"
                ))
            })?;

            findings.extend(outcome::unsent(key, &copies));

            // A task that has stopped since the preview may have made data of an ignored folder.
            findings.extend(outcome::planned(key, &copies).into_iter().filter(Finding::is_warning));
        }
        Ok(())
    }

    /// Compares a local folder with the copies of its volume on the nodes, and pushes it as an image if a copy needs
    /// it. Returns the image from which the services fill the volume, and queues an announcement of it for the nodes.
    ///
    /// Returns [`FillImage::AsDeployed`], and pushes nothing, in these cases:
    ///
    /// - The local path is no folder, or deployed services mount it and it cannot be read.
    /// - The folder is empty, so that sending it would delete the files of a copy. `--overwrite` sends it anyway.
    /// - No copy can take the files, for example because tasks keep their own data in all of them.
    ///
    /// Fails if a file has changed both here and on a node.
    async fn compare_and_push(
        &mut self,
        images: &mut ProjectImages<'_>,
        target: FolderTarget<'_>,
    ) -> Result<FillImage, Error> {
        let FolderTarget { folder, deployed, .. } = target;
        let key = &folder.key;
        let overwrites = self.overwritten.contains(key);
        // Sending a folder replaces the tasks that mount it. Only a deployed service has tasks to spare.
        let has_deployed_service = !deployed.is_empty();
        let may_stay_unsent = has_deployed_service && !overwrites;

        let Some(content) = read_content(folder, may_stay_unsent, &mut images.findings).await?
        else {
            return Ok(FillImage::AsDeployed);
        };
        let preview = target.question(&content, overwrites)?;
        let copies = preview.ask(images.client).await;

        outcome::check_uncontested(key, &copies)
            .map_err(|why| Error::Failed(format!("nothing was deployed, because {why}")))?;
        images.findings.extend(outcome::planned(key, &copies));

        let would_empty_volume = !content.has_files && has_copy(&copies, State::Outdated);
        if would_empty_volume && !overwrites {
            images.findings.push(outcome::empty(key));
            return Ok(FillImage::AsDeployed);
        }

        let verdict = if may_stay_unsent {
            judge_content(&content, &copies, deployed)
        } else {
            Verdict::Send
        };
        let is_confirmed_later = verdict == Verdict::Send && self.confirms;
        if overwrites {
            images.findings.push(outcome::overwritten(key, &folder.volume));
        } else if content.has_files && !is_confirmed_later {
            // `confirm` will not ask about this folder after the rollout, so report now which copies lack it.
            images.findings.extend(outcome::unsent(key, &copies));
        }

        // The client cannot permit a node to overwrite files. Only the leader can, so the announcement lacks the flag.
        let mut announcement = CompareFolderRequest { overwrites: false, ..preview.request };
        let fill = match verdict {
            Verdict::Keep => FillImage::AsDeployed,
            Verdict::Unchanged(image) => FillImage::Chosen(image.to_owned()),
            Verdict::Send => {
                let image = target.push(images).await?;
                self.outdated.extend(OutdatedCopy::among(&copies, folder));

                if content.has_files || overwrites {
                    // After the rollout, `confirm` asks the nodes whether this image has arrived.
                    let deployed_images = vec![image.clone()];
                    let request = CompareFolderRequest { deployed_images, ..announcement.clone() };
                    let confirmation = MergeQuestion { request, listing: preview.listing };
                    self.sent.insert(key.clone(), confirmation);
                }
                announcement.announced_image.clone_from(&image);
                FillImage::Chosen(image)
            }
        };

        // The announcement tells the nodes which paths `x-swarm.files` marks as data. A node must know these before it
        // overwrites files, so `--overwrite` is announced even if every node has failed to compare its copy.
        let has_compared = |copy: &FolderComparison| copy.failure.is_empty();
        if copies.iter().any(|copy| overwrites || has_compared(copy)) {
            self.add_announcement(announcement, overwrites);
        }
        Ok(fill)
    }

    fn add_announcement(&mut self, announcement: CompareFolderRequest, overwrites: bool) {
        if overwrites {
            // Viewers can read what the leader stores, and the permission needs neither of these.
            self.overwrites.push(CompareFolderRequest {
                content_digest: String::new(),
                rules: None,
                ..announcement.clone()
            });
        }
        self.announcements.push(announcement);
    }
}

/// A folder, and the volume that stands for it.
#[derive(Clone, Copy)]
struct FolderTarget<'t> {
    folder: &'t FolderUpload,
    deployed: &'t DeployedImages,
    /// One of the services that mount it.
    user: &'t ServiceSpec,
    project: &'t Path,
    settings: &'t DataSettings,
}

impl FolderTarget<'_> {
    async fn push(&self, images: &mut ProjectImages<'_>) -> Result<String, Error> {
        let platform = images.platform(self.user);
        images.push_folder(&self.folder.volume, Path::new(&self.folder.source), platform).await
    }

    fn question(&self, content: &FolderContent, overwrites: bool) -> Result<MergeQuestion, Error> {
        let rules = rules::collect(self.folder, &content.listing, self.project, self.settings)?;
        let deployed_images = BTreeSet::from_iter(self.deployed.values().flatten().cloned());

        let request = CompareFolderRequest {
            volume: self.folder.volume.clone(),
            content_digest: content.digest.clone(),
            deployed_images: deployed_images.into_iter().collect(),
            overwrites,
            rules: Some(rules.into()),
            ..Default::default()
        };
        Ok(MergeQuestion { request, listing: content.listing.encode_to_vec().into() })
    }
}

/// The deployed services that mount a volume, by name, each with the image that it names for the volume. A folder that
/// was absent has none.
type DeployedImages = BTreeMap<String, Option<String>>;

fn deployed_images(running: &[Service], volume: &str) -> DeployedImages {
    let specs = running.iter().filter_map(|service| service.spec.as_ref());
    let named = |spec: &ServiceSpec| {
        let fill = spec.container().and_then(|container| container.instructions().fill_of(volume));
        (spec.name().to_owned(), fill.map(|fill| fill.image.to_owned()))
    };
    specs.filter(|spec| mounts(spec, volume)).map(named).collect()
}

fn mounts(spec: &ServiceSpec, volume: &str) -> bool {
    spec.container()
        .is_some_and(|container| container.mounts.iter().any(|mount| mount.source == volume))
}

/// Whether a value of `--overwrite` is the key of a folder, or leads to it from the working directory.
fn is_same_folder(named: &Path, folder: &FolderUpload) -> bool {
    let real = |path: &Path| path.canonicalize().ok();
    named == Path::new(&folder.key)
        || real(named).is_some_and(|named| Some(named) == real(Path::new(&folder.source)))
}

/// Reads a folder; `None` if there is nothing to send. A folder with the data of a local Compose often belongs to
/// another user, so one that `may_stay` unsent only causes a warning if it cannot be read.
async fn read_content(
    folder: &FolderUpload,
    may_stay: bool,
    findings: &mut Vec<Finding>,
) -> Result<Option<FolderContent>, Error> {
    if !Path::new(&folder.source).is_dir() {
        return Ok(None);
    }

    let source = PathBuf::from(&folder.source);
    let read = move || pack::content(&source).map_err(|error| Error::Failed(error.to_string()));
    match blocking(read).await {
        Err(error) if may_stay => {
            let message = format!("{} stays as it is in the cluster: {error}", folder.key);
            findings.push(FindingCode::FolderUnsent.about(&folder.key, message));
            Ok(None)
        }
        content => content.map(Some),
    }
}

fn has_copy(copies: &[FolderComparison], state: State) -> bool {
    copies.iter().any(|copy| copy.state() == state)
}

/// Decides whether to send a folder that may stay unsent. An empty folder is not sent if a copy matches it already.
fn judge_content<'c>(
    content: &FolderContent,
    copies: &'c [FolderComparison],
    deployed: &DeployedImages,
) -> Verdict<'c> {
    let stays_empty = !content.has_files && has_copy(copies, State::Current);
    if stays_empty {
        return Verdict::Keep;
    }

    let deployed_images = deployed.values().flatten().cloned().collect();
    judge(copies, &deployed_images)
}

/// Decides about a folder that deployed services mount.
fn judge<'c>(copies: &'c [FolderComparison], deployed_images: &BTreeSet<String>) -> Verdict<'c> {
    let can_get_folder =
        |copy: &FolderComparison| matches!(copy.state(), State::Absent | State::Outdated);
    if copies.is_empty() || copies.iter().any(can_get_folder) {
        return Verdict::Send;
    }

    match copies.iter().find(|copy| copy.state() == State::Current) {
        Some(current) if deployed_images.contains(&current.image) => {
            Verdict::Unchanged(&current.image)
        }
        // The managers may have deleted an image that no service names.
        Some(_) => Verdict::Send,
        None => Verdict::Keep,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(states: &[State], deployed_image: &str) -> String {
        let copy = |state: &State| FolderComparison {
            state: (*state).into(),
            image: "v1".into(),
            ..Default::default()
        };
        let copies = Vec::from_iter(states.iter().map(copy));
        format!("{:?}", judge(&copies, &[deployed_image.to_owned()].into()))
    }

    #[test]
    fn data_and_doubt_replace_no_task() {
        assert_eq!(verdict(&[State::Changed, State::Unknown], "v1"), "Keep");
    }

    #[test]
    fn folder_is_sent_if_any_node_can_take_it() {
        assert_eq!(verdict(&[State::Changed, State::Outdated], "v1"), "Send");
    }

    #[test]
    fn unchanged_folder_keeps_its_image_while_a_service_names_it() {
        assert_eq!(verdict(&[State::Current], "v1"), "Unchanged(\"v1\")");
        assert_eq!(verdict(&[State::Current], "v2"), "Send");
    }
}

//! Sends the writable folders of a project into their volumes, unless those hold data
//! (`docs/internals/design/sent-folders.md`).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use compose::Stack;
use protocol::{
    container_option::Instruction,
    finding::{Finding, FindingCode},
    swarm::{
        CompareFolderRequest, FolderComparison, folder_comparison::State,
        sent_folders_client::SentFoldersClient,
    },
    wire::{Service, ServiceSpec},
};
use rollout::mounts::{MountPlan, SentFolder};
use swarm_client::{Client, Error};
use tonic::Code;

use super::{
    ProjectImages,
    pack::{self, FolderContent},
};
use crate::{image::push::blocking, stack::options::DeployOptions};

/// What one deployment does with the folders of a project.
#[derive(Default)]
pub(crate) struct SentFolders {
    /// The keys of the folders that `--overwrite` names.
    overwritten: BTreeSet<String>,
    is_dry: bool,
    /// Whether the command waits for the rollout, and can then ask what has arrived.
    confirms: bool,
    /// The question about each folder that was sent, by its key.
    sent: BTreeMap<String, CompareFolderRequest>,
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

impl SentFolders {
    /// Fails if `--overwrite` names a folder that is not sent.
    pub(super) fn new(plan: &MountPlan, options: &DeployOptions) -> Result<Self, Error> {
        let mut overwritten = BTreeSet::new();
        for named in &options.mounts.overwrite {
            let is_named = |folder: &&SentFolder| is_same_folder(named, folder);
            let Some(folder) = plan.fills.values().find(is_named) else {
                return Err(Error::usage(format!(
                    "--overwrite: {} is not a writable folder that this deployment sends",
                    named.display()
                )));
            };
            overwritten.insert(folder.key.clone());
        }

        let is_dry = options.manner.dry_run;
        let confirms = !is_dry && options.manner.wait_unless_detached().is_some();
        Ok(Self { overwritten, is_dry, confirms, ..Self::default() })
    }

    /// Pushes the folders that have changed, and tells the services from which image each volume gets its content.
    pub(super) async fn send(
        &mut self,
        images: &mut ProjectImages<'_>,
        stack: &mut Stack,
        plan: &MountPlan,
        running: &[Service],
    ) -> Result<(), Error> {
        for (volume, folder) in &plan.fills {
            let deployed = deployed_images(running, volume);
            let specs = stack.services.iter_mut().map(|service| &mut service.spec);
            let users = Vec::from_iter(specs.filter(|spec| mounts(spec, volume)));

            let target = FolderTarget { volume, folder, deployed: &deployed, user: users[0] };
            let choice = Box::pin(self.choose_image(images, target)).await?;

            for spec in users {
                let own = deployed.get(spec.name());
                let image = match (&choice, own) {
                    (Some(_), _) => choice.as_ref(),
                    (None, Some(own)) => own.as_ref(),
                    // A new service names what the others name.
                    (None, None) => deployed.values().flatten().next(),
                };
                let Some(image) = image else { continue };

                if self.sent.contains_key(&folder.key) && own == Some(&choice) {
                    self.services_without_new_image.insert(spec.name().to_owned());
                }
                let container = spec.container_mut().expect("it mounts the volume");
                container
                    .add_instruction(Instruction::FillVolume { volume, image })
                    .map_err(Error::Failed)?;
            }
        }
        Ok(())
    }

    /// Names each folder that was sent, and has not arrived.
    pub(crate) async fn unsent(&self, client: &Client) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (key, request) in &self.sent {
            findings.extend(unsent_copies(key, &compare(client, request.clone()).await));
        }
        findings
    }

    /// Returns the image for a volume; `None` if its services keep what they have.
    async fn choose_image(
        &mut self,
        images: &mut ProjectImages<'_>,
        target: FolderTarget<'_>,
    ) -> Result<Option<String>, Error> {
        let FolderTarget { volume, folder, deployed, user } = target;
        let overwrites = self.overwritten.contains(&folder.key);
        let is_deployed = !deployed.is_empty();
        let Some(content) =
            read_content(folder, is_deployed && !overwrites, &mut images.findings).await?
        else {
            return Ok(None);
        };

        let deployed_images = BTreeSet::from_iter(deployed.values().flatten().cloned());
        let mut request = CompareFolderRequest {
            volume: volume.to_owned(),
            content_digest: content.digest,
            deployed_images: deployed_images.iter().cloned().collect(),
            ..Default::default()
        };
        let copies = compare(images.client, request.clone()).await;

        // Without a deployed service, there is no task to spare, and the node decides when one starts.
        let is_sent_anyway = overwrites || !is_deployed;
        let verdict = if is_sent_anyway { Verdict::Send } else { judge(&copies, &deployed_images) };

        let key = &folder.key;
        let is_confirmed_later = verdict == Verdict::Send && self.confirms;
        if overwrites {
            let message = format!(
                "{key}: if --overwrite replaces files that tasks have written, the old files are \
                 kept on the node, in `overwritten-TIME` beside the data of volume {volume}"
            );
            images.findings.push(FindingCode::FolderOverwritten.about(key, message));
        } else if !content.has_files && copies.iter().any(|copy| copy.state() == State::Outdated) {
            let message = format!("{key} is empty, and is not sent");
            let remedy = format!("`up --overwrite {key}` deletes the files sent earlier");
            let finding = FindingCode::FolderUnsent.about(key, message);
            images.findings.push(finding.with_remedy(remedy));
            return Ok(None);
        } else if content.has_files && !is_confirmed_later {
            images.findings.extend(unsent_copies(key, &copies));
        }

        match verdict {
            Verdict::Keep => return Ok(None),
            Verdict::Unchanged(image) => return Ok(Some(image.to_owned())),
            Verdict::Send => {}
        }

        let platform = images.platform(user);
        let image = Box::pin(images.push_folder(volume, &folder.source, platform)).await?;
        if !self.is_dry && !copies.is_empty() {
            let announcement =
                CompareFolderRequest { announced_image: image.clone(), ..request.clone() };
            if overwrites {
                // Viewers can read what the leader stores, and the permission needs no digest.
                self.overwrites.push(CompareFolderRequest {
                    content_digest: String::new(),
                    ..announcement.clone()
                });
            }
            compare(images.client, announcement).await;
        }

        if content.has_files || overwrites {
            request.deployed_images = vec![image.clone()];
            self.sent.insert(folder.key.clone(), request);
        }
        Ok(Some(image))
    }
}

/// A folder, and the volume that stands for it.
#[derive(Clone, Copy)]
struct FolderTarget<'t> {
    volume: &'t str,
    folder: &'t SentFolder,
    deployed: &'t DeployedImages,
    /// One of the services that mount it.
    user: &'t ServiceSpec,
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
fn is_same_folder(named: &Path, folder: &SentFolder) -> bool {
    let real = |path: &Path| path.canonicalize().ok();
    named == Path::new(&folder.key)
        || real(named).is_some_and(|named| Some(named) == real(&folder.source))
}

/// Reads a folder; `None` if there is nothing to send. A folder with the data of a local Compose often belongs to
/// another user, so one that `may_stay` unsent only causes a warning if it cannot be read.
async fn read_content(
    folder: &SentFolder,
    may_stay: bool,
    findings: &mut Vec<Finding>,
) -> Result<Option<FolderContent>, Error> {
    if !folder.source.is_dir() {
        return Ok(None);
    }

    let source: PathBuf = folder.source.clone();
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

/// Asks the nodes that have a volume. A failed call counts as the answer of a node that cannot tell.
pub(crate) async fn compare(
    client: &Client,
    request: CompareFolderRequest,
) -> Vec<FolderComparison> {
    let failure = match SentFoldersClient::new(client.channel.clone()).compare_folder(request).await
    {
        Ok(answer) => return answer.into_inner().copies,
        Err(status) if status.code() == Code::Unimplemented => {
            "the managers need swarmd 0.4.0".to_owned()
        }
        Err(status) => Error::from(status).to_string(),
    };
    vec![FolderComparison { failure, ..Default::default() }]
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

fn unsent_copies(key: &str, copies: &[FolderComparison]) -> Vec<Finding> {
    let messages = copies.iter().filter_map(|copy| describe_unsent(key, copy));
    messages.map(|message| FindingCode::FolderUnsent.about(key, message)).collect()
}

/// Says why a node lacks the content of a folder, and what the user can do. Returns `None` if it has that content.
fn describe_unsent(key: &str, copy: &FolderComparison) -> Option<String> {
    let node = &copy.node_name;
    let reason = match copy.state() {
        State::Absent | State::Current => return None,
        State::Outdated => {
            return Some(format!(
                "the changes of {key} reach node {node} when a task that mounts the folder \
                 starts, unless tasks have written to the same files; `swarmctl ps` reports such \
                 a conflict"
            ));
        }
        State::Unknown if !copy.failure.is_empty() => {
            return Some(format!("changes of {key} are not sent: {}", copy.failure));
        }
        State::Unknown => "the volume began empty, or differs from what was sent".to_owned(),
        State::Changed => format!("tasks have written to {}", copy.changed_paths.join(", ")),
    };

    Some(format!(
        "{key} is not sent, because it holds data on node {node}: {reason}. To replace files on \
         the node with your local files of the same name, run `swarmctl up --overwrite {key}`"
    ))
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

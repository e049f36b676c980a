//! Packs the files that the mount plan sends, and gives them to their services as secrets.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use compose::{Declared, NAMESPACE_LABEL, Stack, StackService};
use protocol::{
    container_option::{Instruction, volume_name},
    finding::{Finding, FindingCode},
    swarm::{FileUpload, KeptSecret, Preparation},
    wire::{Annotations, FileTarget, SecretReference, SecretSpec, secret_reference::Target},
};
use rollout::payload::PayloadKind;
use swarm_client::{Client, Error};

use super::pack::{self, SecretFile};

/// Turns each file or read-only folder that `plan` sends to the cluster, such as `./nginx.conf`, into a secret of the
/// stack, and mounts that secret in its service. Services that mount the same file share its secret.
///
/// If this checkout has no files at a source, the plan may keep the secret of an earlier deployment, which is then only
/// referred to. Fails if a source cannot be read, or is too large for a secret.
pub(super) fn add_secrets(
    stack: &mut Stack,
    plan: &Preparation,
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    let mut secrets = BTreeMap::new();
    for sent in &plan.files {
        // Folders inside the source that other mounts hide are packed empty.
        let covered = covered_folders(stack, plan, sent);
        let name = match &sent.kept {
            Some(kept) => kept.name.clone(),
            None => secret_name(sent, &covered),
        };

        let service = stack.services.iter_mut().find(|service| service.spec.name() == sent.service);
        let StackService { spec, place, .. } =
            service.expect("the plan names only services of the stack");

        let packed = match &sent.kept {
            Some(kept) => without_data(kept),
            None => pack_source(sent, &covered).map_err(|error| place.diagnostic(error))?,
        };
        let SecretFile { data, is_packed, file, private_path } = packed;

        let container = spec.container_mut().expect("every service of a stack has one");
        let sets_user = !container.user.is_empty();
        if !sets_user && let Some(path) = private_path {
            findings.push(unreadable_file_warning(&sent.service, &path));
        }
        // A folder, or a file that is empty or large, travels as an archive that the node unpacks.
        if is_packed {
            let unpack = Instruction::Unpack { target: &sent.target };
            container.add_instruction(unpack).map_err(|error| place.diagnostic(error))?;
        }
        container.secrets.push(SecretReference {
            secret_name: name.clone(),
            target: Some(Target::File(FileTarget { name: sent.target.clone(), ..file })),
            ..Default::default()
        });

        let keeps_deployed_secret = sent.kept.is_some();
        if keeps_deployed_secret {
            // Declaring the secret as external makes the deployment look it up, and leave its data as it is.
            stack.secrets.external.push(Declared { place: place.clone(), value: name });
        } else {
            let value = secret_spec(&stack.name, &name, data);
            secrets.insert(name, Declared { place: place.clone(), value });
        }
    }

    stack.secrets.own.extend(secrets.into_values());
    Ok(())
}

/// Warns that a service without `user` may be unable to read a file that not everyone may read. The node makes the
/// container's user its owner. That does not help if the container starts as root and switches to another user.
fn unreadable_file_warning(service: &str, path: &Path) -> Finding {
    let statement = format!("not everyone may read {}", path.display());
    let remedy = "if the container switches from root to another user, run `chmod a+rX` on that \
                  path, or set `user`";

    FindingCode::FileUnreadable.of_service(service, statement).with_remedy(remedy)
}

/// Warns of each source whose deployed secret is kept, unless that secret is as empty as the source.
pub(super) async fn warn_of_kept_files(
    client: &mut Client,
    stack: &Stack,
    plan: &Preparation,
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    for sent in &plan.files {
        let Some(kept) = &sent.kept else { continue };

        if let Ok(packed) = pack_source(sent, &covered_folders(stack, plan, sent)) {
            let deployed = client.payload(PayloadKind::Secret, &kept.name).await?;
            let wanted = SecretSpec { data: packed.data.into(), ..Default::default() };
            if client.has_data(PayloadKind::Secret, &deployed, &wanted).await? {
                continue;
            }
        }

        let statement = format!("{} has no files, so it keeps what was last sent", sent.source);
        let finding = FindingCode::FolderUnsent.of_service(&sent.service, statement);
        findings.push(finding.with_remedy("to replace that, put any file there"));
    }
    Ok(())
}

/// Describes a secret that stays as it is deployed.
fn without_data(kept: &KeptSecret) -> SecretFile {
    let KeptSecret { uid, gid, mode, is_packed, .. } = kept.clone();
    let file = FileTarget { name: String::new(), uid, gid, mode };

    SecretFile { data: Vec::new(), is_packed, file, private_path: None }
}

fn pack_source(sent: &FileUpload, covered: &[PathBuf]) -> io::Result<SecretFile> {
    if is_missing(sent) && !covered.is_empty() {
        return pack::empty_folder(covered);
    }
    pack::secret(Path::new(&sent.source), covered)
}

/// Whether this checkout lacks a sent source, as it may lack a folder that only surrounds live data.
fn is_missing(sent: &FileUpload) -> bool {
    Path::new(&sent.source).try_exists().is_ok_and(|exists| !exists)
}

/// Returns the written folders inside a sent one over which its service mounts their live data. In a missing folder, every
/// inner mount counts, because none has a mount point.
fn covered_folders(stack: &Stack, plan: &Preparation, sent: &FileUpload) -> Vec<PathBuf> {
    let project = stack.project_folder.clone().unwrap_or_default();
    let service = stack.services.iter().find(|service| service.spec.name() == sent.service);
    let mounts = service
        .and_then(|service| service.spec.container())
        .into_iter()
        .flat_map(|container| &container.mounts);

    let is_written = |inner: &&Path| {
        let source = Path::new(&sent.source).join(inner);
        let is_volume = plan.folders.iter().any(|folder| Path::new(&folder.source) == source);
        is_volume
            || (!source.is_file() && plan.placed_keys.iter().any(|key| project.join(key) == source))
    };

    let lacks_all = is_missing(sent);
    let inner = mounts
        .filter(|mount| lacks_all || mount.readonly)
        .filter_map(|mount| Path::new(&mount.target).strip_prefix(&sent.target).ok());
    inner.filter(|path| lacks_all || is_written(path)).map(Path::to_owned).collect()
}

/// Returns the name of a secret. Another service may need the same folder with the content of the `covered` ones.
fn secret_name(sent: &FileUpload, covered: &[PathBuf]) -> String {
    if covered.is_empty() {
        return sent.secret.clone();
    }

    let variant = volume_name(&sent.secret, &PathBuf::from_iter(covered).to_string_lossy());
    let (words, _) = sent.secret.rsplit_once('-').expect("it ends in a checksum");
    let (_, checksum) = variant.rsplit_once('-').expect("it ends in a checksum");
    format!("{words}-{checksum}")
}

fn secret_spec(stack: &str, name: &str, data: Vec<u8>) -> SecretSpec {
    let labels = [(NAMESPACE_LABEL.to_owned(), stack.to_owned())].into();
    let mut annotations = Annotations { name: name.to_owned(), labels, ..Default::default() };
    annotations.set_sent_file(true);

    SecretSpec { annotations: Some(annotations), data: data.into(), ..Default::default() }
}

//! Packs the files that the mount plan sends, and gives them to their services as secrets.

use std::collections::BTreeMap;

use compose::{Declared, NAMESPACE_LABEL, Stack, StackService};
use protocol::{
    compose_project::SENT_FILE_LABEL,
    container_option::Instruction,
    finding::{Finding, FindingCode},
    wire::{Annotations, FileTarget, SecretReference, SecretSpec, secret_reference::Target},
};
use rollout::mounts::SentFile;
use swarm_client::Error;

use super::pack::{self, SecretFile};

/// Adds a secret for each sent file to a stack. Services that mount the same file share its secret.
pub(super) fn add_secrets(
    stack: &mut Stack,
    sent_files: &[SentFile],
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    let mut secrets = BTreeMap::new();
    for sent in sent_files {
        let service = stack.services.iter_mut().find(|service| service.spec.name() == sent.service);
        let StackService { spec, place, .. } = service.expect("the plan has got only these");

        let packed = pack::secret(&sent.source).map_err(|error| place.diagnostic(error))?;
        let SecretFile { data, is_packed, file, private_path } = packed;

        let container = spec.container_mut().expect("every service of a stack has one");
        // The node gives such a file to the user of the container, but cannot know of a later change of user.
        if let Some(path) = private_path.filter(|_| container.user.is_empty()) {
            let statement = format!("not everyone may read {}", path.display());
            let remedy = "if the container switches from root to another user, run `chmod a+rX` on that \
                 path, or set `user`";
            let finding = FindingCode::FileUnreadable.of_service(&sent.service, statement);
            findings.push(finding.with_remedy(remedy));
        }
        if is_packed {
            let unpack = Instruction::Unpack { target: &sent.target };
            container.add_instruction(unpack).map_err(|error| place.diagnostic(error))?;
        }
        container.secrets.push(SecretReference {
            secret_name: sent.secret.clone(),
            target: Some(Target::File(FileTarget { name: sent.target.clone(), ..file })),
            ..Default::default()
        });

        let value = secret_spec(&stack.name, &sent.secret, data);
        secrets.insert(&sent.secret, Declared { place: place.clone(), value });
    }

    stack.secrets.own.extend(secrets.into_values());
    Ok(())
}

fn secret_spec(stack: &str, name: &str, data: Vec<u8>) -> SecretSpec {
    let labels = [(NAMESPACE_LABEL, stack), (SENT_FILE_LABEL, "true")];
    let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let annotations = Annotations { name: name.to_owned(), labels, ..Default::default() };

    SecretSpec { annotations: Some(annotations), data: data.into(), ..Default::default() }
}

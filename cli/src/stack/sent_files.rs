//! Removes the secrets that carried files of a Compose project to the nodes, once nothing needs them.
//!
//! Every change of a sent file makes another version of its secret. The secrets and configs that compose files declare
//! belong to the user, who may have no other copy, so only `--prune-secrets` removes those.

use std::collections::BTreeSet;

use compose::Stack;
use protocol::{
    compose_project::SENT_FILE_LABEL,
    swarm::ListUnusedRequest,
    wire::{Secret, SecretSpec, list_secrets_request::Filters},
};
use swarm_client::{
    Client, Error,
    payload::{PayloadKind, versions},
};
use tonic::Code;

use super::objects;
use crate::annotations;

/// Removes the unused versions of a project's sent files.
pub(super) async fn remove_unused(client: &mut Client, stack: &Stack) -> Result<(), Error> {
    let filters = Filters { labels: objects::label(&stack.name), ..Filters::default() };
    let mut secrets = client.payloads(PayloadKind::Secret, filters).await?;

    let specs = stack.secrets.own.iter().map(|declared| &declared.value);
    let sent_now: BTreeSet<_> = specs
        .filter(|spec| has_label(spec))
        .map(|spec| annotations::name(spec.annotations.as_ref()))
        .collect();
    secrets.retain(|secret| is_sent_file(secret, &sent_now));
    if secrets.is_empty() {
        return Ok(());
    }

    // The leader leaves out what a concurrent deployment has created and may still use.
    let request = ListUnusedRequest { name: stack.name.clone() };
    let unused = client.stacks.list_unused(request).await?.into_inner().secrets;

    for secret in secrets.iter().filter(|secret| unused.contains_key(&secret.id)) {
        match client.remove_payload(PayloadKind::Secret, &secret.id).await {
            // Another deployment was faster, or the secret is left to an admin's deployment.
            Err(error)
                if error.has_code(Code::NotFound) || error.has_code(Code::PermissionDenied) => {}
            outcome => outcome?,
        }
    }
    Ok(())
}

fn has_label(spec: &SecretSpec) -> bool {
    let annotations = spec.annotations.as_ref();
    annotations.is_some_and(|annotations| annotations.labels.contains_key(SENT_FILE_LABEL))
}

/// Whether a secret of a stack carries a sent file. Without the label, its name must be among `sent_now`, those of the
/// files that the project still sends.
fn is_sent_file(secret: &Secret, sent_now: &BTreeSet<&str>) -> bool {
    let name = versions::shared_name(secret);
    secret.spec.as_ref().is_some_and(has_label) || sent_now.contains(name)
}

#[cfg(test)]
mod tests {
    use protocol::{container_option::volume_name, wire::Annotations};

    use super::*;

    fn secret(name: &str, label: Option<(&str, &str)>) -> Secret {
        let labels = label.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        let annotations = Some(Annotations { name: name.into(), labels, ..Default::default() });
        let spec = Some(SecretSpec { annotations, ..Default::default() });
        Secret { spec, ..Default::default() }
    }

    #[test]
    fn labelled_secret_is_a_sent_file() {
        let labelled = secret("shop_any", Some((SENT_FILE_LABEL, "true")));
        assert!(is_sent_file(&labelled, &BTreeSet::new()));
    }

    #[test]
    fn unlabelled_version_of_a_file_that_is_still_sent_is_recognized() {
        let version = secret("shop_any.2", Some((versions::SHARED_NAME, "shop_any")));
        assert!(is_sent_file(&version, &BTreeSet::from(["shop_any"])));
    }

    #[test]
    fn unlabelled_file_that_is_no_longer_sent_is_left_to_pruning() {
        for path in ["site", ".env", "../conf.d/my_app"] {
            let unlabelled = secret(&volume_name("shop", path), None);
            assert!(!is_sent_file(&unlabelled, &BTreeSet::new()), "{path}");
        }
    }

    #[test]
    fn secret_of_the_user_is_no_sent_file() {
        for name in ["key", "shop_key", "shop_key-20250101", "shop_tls-key-8f3c9b77"] {
            assert!(!is_sent_file(&secret(name, None), &BTreeSet::new()), "{name}");
        }
    }
}

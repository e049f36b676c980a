//! Removes the secrets that carried files of a Compose project to the nodes, once nothing needs them.
//!
//! Every change of a sent file makes another version of its secret. The secrets and configs that compose files declare
//! belong to the user, who may have no other copy, so only `--prune-secrets` removes those.

use std::collections::BTreeSet;

use compose::Stack;
use protocol::{
    container_option::volume_name,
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

/// The label of a secret that carries a sent file. Those of release 0.3 lack it.
pub(super) const SENT_FILE_LABEL: &str = "swarm.sent-file";

/// The usual characters of a path that become hyphens in the name of its secret.
const SEPARATORS: [char; 4] = ['/', '.', '-', '_'];

/// The most hyphens in a name for which all paths are tried. Each one multiplies their number by four.
const HYPHENS_MAX: usize = 6;

/// Removes the unused versions of a project's sent files.
pub(super) async fn remove_unused(client: &mut Client, stack: &Stack) -> Result<(), Error> {
    let filters = Filters { labels: objects::label(&stack.name), ..Filters::default() };
    let mut secrets = client.payloads(PayloadKind::Secret, filters).await?;

    let specs = stack.secrets.own.iter().map(|declared| &declared.value);
    let sent_now: BTreeSet<_> = specs
        .filter(|spec| has_label(spec))
        .map(|spec| annotations::name(spec.annotations.as_ref()))
        .collect();
    secrets.retain(|secret| is_sent_file(secret, &stack.name, &sent_now));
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

/// Whether a secret of a stack carries a sent file. Without the label, its name tells: the name is among `sent_now`,
/// those of the files that the project still sends, or it ends in the checksum of a path.
fn is_sent_file(secret: &Secret, stack: &str, sent_now: &BTreeSet<&str>) -> bool {
    let name = versions::shared_name(secret);
    secret.spec.as_ref().is_some_and(has_label)
        || sent_now.contains(name)
        || is_named_after_path(name, stack)
}

/// Whether a name such as `shop_index-html-CHECKSUM` has the checksum of a path that it can stand for. The form alone
/// proves nothing, because users also end names in a date or a hash.
fn is_named_after_path(name: &str, stack: &str) -> bool {
    let Some(own_part) = name.strip_prefix(&format!("{stack}_")) else { return false };
    let Some((readable, checksum)) = own_part.rsplit_once('-') else { return false };
    if u32::from_str_radix(checksum, 16).is_err() || readable.matches('-').count() > HYPHENS_MAX {
        return false;
    }

    possible_paths(readable).iter().any(|path| volume_name(stack, path) == name)
}

/// Returns the paths that have any of the separators in place of each hyphen.
fn possible_paths(readable: &str) -> Vec<String> {
    let Some((word, rest)) = readable.split_once('-') else { return vec![readable.to_owned()] };

    let mut paths = Vec::new();
    for ending in possible_paths(rest) {
        paths.extend(SEPARATORS.map(|separator| format!("{word}{separator}{ending}")));
    }
    paths
}

#[cfg(test)]
mod tests {
    use protocol::wire::Annotations;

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
        assert!(is_sent_file(&labelled, "shop", &BTreeSet::new()));
    }

    #[test]
    fn unlabelled_version_of_a_file_that_is_still_sent_is_recognized() {
        let version = secret("shop_any.2", Some((versions::SHARED_NAME, "shop_any")));
        assert!(is_sent_file(&version, "shop", &BTreeSet::from(["shop_any"])));
    }

    #[test]
    fn unlabelled_file_that_is_no_longer_sent_is_recognized_by_its_checksum() {
        for path in ["site", ".env", "../conf.d/my_app"] {
            let unlabelled = secret(&volume_name("shop", path), None);
            assert!(is_sent_file(&unlabelled, "shop", &BTreeSet::new()), "{path}");
        }
    }

    #[test]
    fn secret_of_the_user_is_no_sent_file() {
        for name in ["key", "shop_key", "shop_key-20250101", "shop_tls-key-8f3c9b77"] {
            assert!(!is_sent_file(&secret(name, None), "shop", &BTreeSet::new()), "{name}");
        }
    }
}

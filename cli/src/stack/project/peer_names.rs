//! Finds the names of a project's services in the files that they read. The leader takes services that name each other for
//! one clustered program.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use compose::Stack;
use protocol::{local_volume::is_system_path, wire::ServiceSpec};
use rollout::group::words;

/// Larger files are taken to be data.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Returns the DNS names that occur in the files and configs of each service. It must be called while the specs still have
/// their bind mounts.
pub(super) fn find(stack: &Stack) -> BTreeMap<String, Vec<String>> {
    let specs = Vec::from_iter(stack.services.iter().map(|service| &service.spec));
    let attachments = specs.iter().flat_map(|spec| &spec.task).flat_map(|task| &task.networks);
    let known = BTreeSet::from_iter(attachments.flat_map(|one| &one.aliases).map(String::as_str));

    let mut by_service = BTreeMap::new();
    for spec in specs {
        let mut texts = mounted_texts(spec);
        texts.extend(config_texts(stack, spec));

        let named = texts.iter().flat_map(|text| words(text)).filter(|word| known.contains(word));
        let named = BTreeSet::from_iter(named.map(str::to_owned));
        by_service.insert(spec.name().to_owned(), Vec::from_iter(named));
    }
    by_service
}

fn mounted_texts(spec: &ServiceSpec) -> Vec<String> {
    let is_small_file = |path: &&String| {
        let facts = fs::metadata(path);
        facts.is_ok_and(|facts| facts.is_file() && facts.len() <= FILE_BYTES_MAX)
    };
    let sources =
        spec.bind_mounts().map(|mount| &mount.source).filter(|path| !is_system_path(path));

    sources.filter(is_small_file).filter_map(|path| fs::read_to_string(path).ok()).collect()
}

fn config_texts(stack: &Stack, spec: &ServiceSpec) -> Vec<String> {
    let references = spec.container().into_iter().flat_map(|container| &container.configs);
    let used = BTreeSet::from_iter(references.map(|reference| &reference.config_name));

    let mut texts = Vec::new();
    for config in stack.configs.own.iter().map(|declared| &declared.value) {
        if config.annotations.as_ref().is_some_and(|own| used.contains(&own.name)) {
            texts.push(String::from_utf8_lossy(&config.data).into_owned());
        }
    }
    texts
}

//! Whether a one-off run would write to project data that its user does not expect.
//!
//! The plan of a deployment gives a path such as `./data` its recorded place, from whichever checkout it comes. Under
//! Compose, each checkout has its own `./data`. A migration needs the recorded place, and tests in a scratch clone must
//! not touch it. Only the user knows which of the two a command is, so a run in a further checkout stops.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use protocol::{
    finding::{Finding, FindingCode},
    injected_bug,
    swarm::{MountPlace, PrepareRequest, ProjectCheckout},
    writers::{is_named_like_configuration, is_named_like_state},
};

/// The key of the project folder itself.
pub const PROJECT_FOLDER: &str = "./";

/// What the folder of a command is to its project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckoutRole {
    /// The last deployment came from here.
    Last,
    /// The next deployment will come from here: it is a job of the pipeline that deploys, or the path of the last deployment now leads here.
    Next,
    /// The last deployment came from this other folder, which still exists on the same machine.
    BesideLast(String),
    /// The last deployment came from another machine, or from a folder that is gone.
    Remote,
}

/// A path of a checkout at or inside a source that has a recorded place.
pub struct RecordedSource<'p> {
    pub key: &'p str,
    pub place: &'p MountPlace,
    /// The rest of the path below the key. It is empty for the source itself.
    pub inner: PathBuf,
}

impl<'p> RecordedSource<'p> {
    /// Returns the innermost recorded source around an absolute path. A place of the whole project `folder` does not
    /// cover the paths in it, because most of these are source code.
    pub fn around(
        path: &Path,
        folder: &Path,
        places: &'p BTreeMap<String, MountPlace>,
    ) -> Option<Self> {
        Self::innermost(path, places, |key| path_of_key(key, folder))
    }

    /// Like [`Self::around`], for a caller that knows the path of each key on its machine.
    pub fn innermost(
        path: &Path,
        places: &'p BTreeMap<String, MountPlace>,
        local_path: impl Fn(&str) -> Option<PathBuf>,
    ) -> Option<Self> {
        let mut candidates = Vec::new();

        for (key, place) in places {
            let Some(source) = local_path(key) else { continue };
            let Ok(inner) = path.strip_prefix(source) else { continue };

            if key != PROJECT_FOLDER || inner.as_os_str().is_empty() {
                candidates.push(Self { key, place, inner: inner.to_owned() });
            }
        }
        candidates.into_iter().min_by_key(|source| source.inner.components().count())
    }

    /// Whether the data of this source lies at a path of a node.
    pub fn is_at(&self, node_id: &str, path: &Path) -> bool {
        self.place.node_id == node_id && self.recorded_path().is_some_and(|own| own == path)
    }

    /// Returns where the source is on its node; `None` if a volume stands for it.
    fn recorded_path(&self) -> Option<PathBuf> {
        let has_path = !self.place.path.is_empty();
        has_path.then(|| Path::new(&self.place.path).join(&self.inner))
    }

    /// Returns the other folder of this machine to which the data belongs, if there is one.
    fn owning_folder(&self, checkout: &ProjectCheckout, role: &CheckoutRole) -> Option<String> {
        // The client looks only at the recorded paths of its own node.
        let found = checkout.found_paths.get(&self.place.path);
        if found.is_some_and(|found| !found.is_missing) {
            let folder = self.place.project_folder(self.key);
            return Some(folder.unwrap_or_else(|| self.place.path.clone()));
        }

        // A recorded path that is missing here has moved with this folder, or the plan refuses it.
        let CheckoutRole::BesideLast(last) = role else { return None };
        found.is_none().then(|| last.clone())
    }
}

/// Whether a file inside the writable folder `outer_key` is named like one that only the user edits, such as a script.
pub fn is_settings_file(path: &str, outer_key: &str) -> bool {
    let may_be_saved = outer_key != PROJECT_FOLDER && is_named_like_state(path);
    is_named_like_configuration(path) && !may_be_saved
}

/// Returns the path that a relative key such as `../shared` has in a project folder.
pub fn path_of_key(key: &str, folder: &Path) -> Option<PathBuf> {
    if !key.starts_with('.') {
        return None;
    }

    let steps_up = key.matches("../").count();
    let base = folder.ancestors().nth(steps_up)?;
    Some(base.join(key.trim_start_matches("../")))
}

/// Checks whether `swarmctl run` in one checkout of a project would write to the live data of another checkout on
/// this machine. For example, `./data` in `/tmp/clone` stands for `/srv/shop/data` if the project was deployed from
/// `/srv/shop`. Returns a harm, which is a finding that stops the command unless the user accepts it, for each such
/// path.
///
/// `request` has the service to run and the dependencies that it uses. `places` says where the project keeps the data
/// of each relative path. Returns nothing if the request describes no checkout, or if `role` says that the project is
/// deployed from this one, because the live data is then its own.
pub fn writes_of_other_checkout(
    request: &PrepareRequest,
    places: &BTreeMap<String, MountPlace>,
    role: &CheckoutRole,
) -> Vec<Finding> {
    let Some(checkout) = &request.checkout else { return Vec::new() };
    let is_deploying_checkout = matches!(role, CheckoutRole::Last | CheckoutRole::Next);
    if is_deploying_checkout || injected_bug!(CloneWritesLiveData) {
        return Vec::new();
    }

    let specs = request.services.iter().filter_map(|service| service.spec.as_ref());
    let written = specs.flat_map(|spec| spec.bind_mounts()).filter(|mount| !mount.readonly);

    let mut harms = BTreeMap::new();
    for mount in written {
        let path = Path::new(&mount.source);
        let described = checkout.sources.get(&mount.source);
        let resolved = described.map_or(path, |described| Path::new(&described.resolved_path));

        // The plan also gives a link into a data folder the place of that folder.
        let real_folder =
            checkout.origin.as_ref().map_or(&checkout.folder, |origin| &origin.folder);
        let named = RecordedSource::around(path, Path::new(&checkout.folder), places);
        let behind_link = || RecordedSource::around(resolved, Path::new(real_folder), places);
        let Some(source) = named.or_else(behind_link) else {
            // The project keeps no data for this path.
            continue;
        };

        // If the path is the live data itself, or a symbolic link to it, the user expects to write there. Docker Compose
        // would do so too.
        if source.is_at(&checkout.node_id, path) || source.is_at(&checkout.node_id, resolved) {
            continue;
        }

        if let Some(owner) = source.owning_folder(checkout, role) {
            harms.insert(source.key, harm(&request.project, source.key, &owner));
        }
    }
    harms.into_values().collect()
}

fn harm(project: &str, key: &str, owner: &str) -> Finding {
    let message = format!(
        "the run could change the live data that the project {project} has for {key}, which \
         belongs to {owner} and not to this folder"
    );
    let remedy = "to give this folder its own data, choose another project name with -p; to work \
                  on the live data, run the command in the folder of the project";

    FindingCode::MountElsewhere.about(key, message).with_remedy(remedy).as_harm()
}

#[cfg(test)]
mod tests {
    use protocol::{
        swarm::{FoundPath, MountSource, StackService},
        wire::{ContainerSpec, Mount, ServiceSpec, TaskSpec, mount::Type, task_spec::Runtime},
    };

    use super::*;

    const LIVE_DATA: &str = "/srv/shop/data";

    fn direct_place() -> MountPlace {
        MountPlace { node_id: "n1".into(), path: LIVE_DATA.into(), ..Default::default() }
    }

    fn bind(source: &str) -> Mount {
        Mount { r#type: Type::Bind.into(), source: source.into(), ..Default::default() }
    }

    /// Returns the request of a run on the node of the live data.
    fn run_in(folder: &str, mount: Mount) -> PrepareRequest {
        let container = ContainerSpec { mounts: vec![mount], ..Default::default() };
        let task = TaskSpec { runtime: Some(Runtime::Container(container)), ..Default::default() };
        let spec = ServiceSpec { task: Some(task), ..Default::default() };
        let checkout = ProjectCheckout {
            folder: folder.into(),
            node_id: "n1".into(),
            found_paths: [(LIVE_DATA.into(), FoundPath::default())].into(),
            ..Default::default()
        };

        PrepareRequest {
            checkout: Some(checkout),
            services: vec![StackService { spec: Some(spec), ..Default::default() }],
            ..Default::default()
        }
    }

    fn stops(request: &PrepareRequest, place: MountPlace, role: &CheckoutRole) -> bool {
        let places = BTreeMap::from([("./data".to_owned(), place)]);
        !writes_of_other_checkout(request, &places, role).is_empty()
    }

    #[test]
    fn clone_does_not_reach_the_live_data_through_a_link_to_its_own_folder() {
        let mut request = run_in("/tmp/clone", bind("/tmp/clone/alias"));
        let link = MountSource { resolved_path: "/tmp/clone/data".into(), ..Default::default() };
        request.checkout.as_mut().unwrap().sources.insert("/tmp/clone/alias".into(), link);

        assert!(stops(&request, direct_place(), &CheckoutRole::Remote));
    }

    #[test]
    fn clone_writes_to_the_live_data_only_if_it_deploys_the_project() {
        let request = run_in("/tmp/clone", bind("/tmp/clone/data/db"));

        assert!(stops(&request, direct_place(), &CheckoutRole::Remote));
        assert!(!stops(&request, direct_place(), &CheckoutRole::Next));
        assert!(!stops(&request, direct_place(), &CheckoutRole::Last));
    }

    #[test]
    fn folder_of_the_data_may_write_to_it_after_a_deployment_from_elsewhere() {
        let request = run_in("/srv/shop", bind(LIVE_DATA));

        assert!(!stops(&request, direct_place(), &CheckoutRole::Remote));
    }

    #[test]
    fn clone_may_read_the_live_data() {
        let request = run_in("/tmp/clone", Mount { readonly: true, ..bind("/tmp/clone/data") });

        assert!(!stops(&request, direct_place(), &CheckoutRole::Remote));
    }

    #[test]
    fn clone_with_a_link_to_the_live_data_may_write_to_it() {
        let mut request = run_in("/tmp/clone", bind("/tmp/clone/data"));
        let link = MountSource { resolved_path: LIVE_DATA.into(), ..Default::default() };
        request.checkout.as_mut().unwrap().sources.insert("/tmp/clone/data".into(), link);

        assert!(!stops(&request, direct_place(), &CheckoutRole::Remote));
    }

    #[test]
    fn sent_folder_belongs_to_the_last_checkout_only_on_its_machine() {
        let request = run_in("/tmp/clone", bind("/tmp/clone/data"));
        let volume = MountPlace::default;

        assert!(stops(&request, volume(), &CheckoutRole::BesideLast("/srv/shop".into())));
        assert!(!stops(&request, volume(), &CheckoutRole::Remote));
    }
}

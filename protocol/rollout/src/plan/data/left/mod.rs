//! Finds the paths in containers that would start without the data which they have had.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use protocol::{
    finding::{Finding, FindingCode},
    project_path::FILE_NAME,
    remedy,
    swarm::{DataFacts, DataUse, FoundVolume, ImagePaths, ProjectData, data_use::Kind},
    writers::is_named_like_configuration,
};

use super::{
    DataSnapshot,
    uses::{ServiceMounts, is_below, is_part_of, is_same_place, mounted_path, program_of},
};

/// A path that starts without its data.
pub struct LeftData<'d> {
    service: &'d ServiceMounts<'d>,
    path: &'d str,
    pub old: &'d DataUse,
    /// What the service writes to at the path instead.
    new: Option<&'d DataUse>,
    cause: LossCause,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LossCause {
    /// The path gets another place, or none.
    OtherPlace,
    /// A new mount covers a part of the old place.
    MountBelow,
    /// A part of the old place is covered by something that gets no data, such as a read-only mount or a tmpfs.
    CoverBelow,
    /// The new image declares its volume at another path.
    MovedByImage,
    /// The folder on the node is no longer the same.
    ReplacedFolder,
}

/// Compares the recorded uses with those of `services`. A `staying` service is not taken for a renamed one.
pub fn find<'d>(
    before: &'d ProjectData,
    services: &'d [ServiceMounts<'d>],
    staying: &BTreeSet<&String>,
) -> Vec<LeftData<'d>> {
    let by_name = BTreeMap::from_iter(services.iter().map(|service| (service.name, service)));
    let known = BTreeSet::from_iter(before.uses.iter().map(|one| (&one.service, &one.target)));
    let additions = |service: &'d ServiceMounts<'d>| {
        Vec::from_iter(
            service.written.iter().filter(|one| !known.contains(&(&one.service, &one.target))),
        )
    };

    let goes_on_writing = |one: &DataUse| match by_name.get(one.service.as_str()) {
        Some(service) => service.written.iter().any(|own| is_same_place(own, one)),
        None => staying.contains(&one.service) && !may_be_added_by_plan(one, before),
    };

    let mut left = Vec::new();
    for old in before.uses.iter().chain(&before.read_only_uses) {
        let was_written = !before.read_only_uses.contains(old);
        let successor = match by_name.get(old.service.as_str()) {
            Some(service) => Some(*service),
            None if staying.contains(&old.service) => None,
            None => heir(old, before.programs.get(&old.service), services, additions),
        };
        let Some(service) = successor else { continue };

        let mut new_paths = additions(service);
        new_paths.retain(|new| !known.contains(&(&old.service, &new.target)));

        for loss in loss_of_use(old, before.images.get(&old.service), service, &new_paths) {
            let sharers = before
                .uses
                .iter()
                .filter(|one| one.service != old.service && is_same_place(one, old));
            let other_writers = Vec::from_iter(sharers.filter(|one| goes_on_writing(one)));

            let matters = was_written || loss.gets_other_data();
            if matters && !loss.stays_in_use(&other_writers) {
                left.push(loss);
            }
        }
        if was_written {
            left.extend(new_covers(old, before, service));
        }
    }
    left
}

/// Whether a use is the volume of a project folder below another folder of its service, as `./data` below `.:/app`. The plan
/// adds such a mount only while another service names its source, so it does not keep the data in use.
fn may_be_added_by_plan(inner: &DataUse, record: &ProjectData) -> bool {
    let is_folder_around = |outer: &DataUse| {
        let is_folder = matches!(outer.kind(), Kind::NodePath | Kind::SentFolder);
        is_folder && outer.service == inner.service && is_below(&inner.target, &outer.target)
    };

    inner.kind() == Kind::SentFolder && record.uses.iter().any(is_folder_around)
}

/// Returns the parts of a place that a `service` still mounts, but now hides below something without data. A file with
/// settings is meant to hide the one below it.
fn new_covers<'d>(
    old: &'d DataUse,
    before: &ProjectData,
    service: &'d ServiceMounts<'d>,
) -> Vec<LeftData<'d>> {
    let Some(covered) = before.covered_paths.get(&old.service) else { return Vec::new() };

    let mut left = Vec::new();
    for cover in &service.covers {
        let was_written =
            before.uses.iter().any(|one| one.service == old.service && one.target == cover.target);
        let is_new = !was_written && !covered.targets.contains(&cover.target);
        let lies_on_old = service.continues(old)
            && service.place_below(cover).is_some_and(|below| below.target == old.target);
        let hides_data = !is_part_of(cover, old) && !is_named_like_configuration(&cover.target);

        if is_new && lies_on_old && hides_data {
            let cause = LossCause::CoverBelow;
            left.push(LeftData { service, path: &cover.target, old, new: None, cause });
        }
    }
    left
}

/// Returns the service that may be a removed one under a new name: it begins to write at or near the path of a use.
///
/// Unrelated programs share paths such as `/data`, so there the service must also run the `old_program`, or mount its data.
/// A path such as `/var/lib/mysql` is evidence enough, because a compatible image can have another name.
fn heir<'d>(
    old: &DataUse,
    old_program: Option<&String>,
    services: &'d [ServiceMounts<'d>],
    additions: impl Fn(&'d ServiceMounts<'d>) -> Vec<&'d DataUse>,
) -> Option<&'d ServiceMounts<'d>> {
    let is_near = |new: &&DataUse| {
        Path::new(&new.target).starts_with(&old.target)
            || Path::new(&old.target).starts_with(&new.target)
    };

    let is_specific = |new: &&DataUse| !is_top_level(&old.target) && !is_top_level(&new.target);

    let may_be_heir = |service: &&'d ServiceMounts<'d>| {
        let is_related = service.has_place_of(old)
            || old_program.is_none_or(|program| program == program_of(service.spec));
        additions(service).iter().any(|new| is_near(new) && (is_related || is_specific(new)))
    };
    services.iter().filter(may_be_heir).min_by_key(|service| !service.continues(old))
}

/// Whether a path lies directly below the root, where unrelated programs use the same names.
pub fn is_top_level(path: &str) -> bool {
    Path::new(path).parent() == Some(Path::new("/"))
}

/// Returns how the new spec of a `service` loses data, once for each path. `old` says which volume or folder
/// the service has had at one container path, such as the volume `db` at `/var/lib/mysql`. The first of these
/// applies:
///
/// - The new image declares its `VOLUME` at another path than `old_image` did.
/// - The path gets another volume or folder, or none.
/// - A new mount below the path hides a part of the data.
///
/// `additions` are the service's mounts and image volumes at paths that it has not used before.
fn loss_of_use<'d>(
    old: &'d DataUse,
    old_image: Option<&ImagePaths>,
    service: &'d ServiceMounts<'d>,
    additions: &[&'d DataUse],
) -> Vec<LeftData<'d>> {
    let has_volume_at = |image: &ImagePaths, target: &str| {
        image.paths.iter().any(|path| Path::new(path) == Path::new(target))
    };
    // An unknown image (`None`) proves nothing, so both of these are false for it.
    let is_known_to_declare = |image: Option<&ImagePaths>, target: &str| {
        image.is_some_and(|image| has_volume_at(image, target))
    };
    let is_known_to_lack = |image: Option<&ImagePaths>, target: &str| {
        image.is_some_and(|image| !has_volume_at(image, target))
    };

    let has_lost_declaration = is_known_to_declare(old_image, &old.target)
        && is_known_to_lack(service.image.as_ref(), &old.target);
    let at_new_path = |new: &'d DataUse, cause| LeftData {
        service,
        path: &new.target,
        old,
        new: Some(new),
        cause,
    };

    // A volume of an image is new only if the last image is known to lack it.
    let added = additions
        .iter()
        .filter(|new| new.kind() != Kind::ImageVolume || is_known_to_lack(old_image, &new.target));

    // The new image keeps its data at another path than the old image.
    if has_lost_declaration
        && let Some(new) = added.clone().find(|new| new.kind() == Kind::ImageVolume)
    {
        return vec![at_new_path(new, LossCause::MovedByImage)];
    }

    let still_mounts_old_data = service.continues(old);
    if !still_mounts_old_data {
        return vec![LeftData::at_old_path(service, old, LossCause::OtherPlace)];
    }

    // The old data is still mounted, but a new mount inside it can hide a part.
    let covering = added
        .filter(|new| Path::new(&new.target).starts_with(&old.target) && !is_part_of(new, old));
    covering.map(|new| at_new_path(new, LossCause::MountBelow)).collect()
}

/// Finds the uses of the `paths` that were deleted or replaced on their node.
pub fn replaced<'d>(
    before: &'d ProjectData,
    services: &'d [ServiceMounts<'d>],
    paths: &[String],
) -> Vec<LeftData<'d>> {
    let is_replaced =
        |old: &&DataUse| paths.iter().any(|path| Path::new(path) == Path::new(&old.location));

    let mut left = Vec::new();
    for old in before.uses.iter().filter(is_replaced) {
        let writers = services
            .iter()
            .filter(|service| service.continues(old) && service.writes_below(&old.location));
        left.extend(
            writers.map(|service| LeftData::at_old_path(service, old, LossCause::ReplacedFolder)),
        );
    }
    left
}

impl<'d> LeftData<'d> {
    fn at_old_path(service: &'d ServiceMounts<'d>, old: &'d DataUse, cause: LossCause) -> Self {
        let new = service.written.iter().find(|new| new.target == old.target);
        Self { service, path: &old.target, old, new, cause }
    }

    /// Whether the path only gives up data that goes on being used: at another path of its service, or by the
    /// `other_writers`, which are the uses of the services that have shared it.
    ///
    /// If the path gets another place, its program would take that for its data. This is a loss, unless the data has
    /// only been borrowed, as the anonymous volume of another service is through `volumes_from`.
    fn stays_in_use(&self, other_writers: &[&DataUse]) -> bool {
        if self.cause != LossCause::OtherPlace {
            return false;
        }

        let facts = self.service.spec.facts();
        let is_borrowed = !self.old.is_anonymous(&facts.project)
            && other_writers.iter().any(|one| one.is_anonymous(&facts.project));
        let is_still_mounted = self.service.has_place_of(self.old) || !other_writers.is_empty();
        let gets_other_data =
            self.service.has_place_at(self.path) || self.service.has_shifted(self.old);

        is_borrowed || (is_still_mounted && !gets_other_data)
    }

    /// Whether other data takes the place of the old one. Another read-only folder does not count, because such a source comes
    /// from whichever checkout deploys.
    fn gets_other_data(&self) -> bool {
        let replaces_volume =
            self.old.kind() != Kind::NodePath && self.service.has_place_at(self.path);

        self.cause == LossCause::OtherPlace && (self.new.is_some() || replaces_volume)
    }

    pub fn is_due_to_image(&self) -> bool {
        [self.old].into_iter().chain(self.new).any(|one| one.kind() == Kind::ImageVolume)
    }

    /// Whether the old place is a mounted file with settings, such as `nginx.conf`, that merely lacks `:ro`.
    fn is_configuration(&self) -> bool {
        matches!(self.old.kind(), Kind::NodePath | Kind::SentFolder)
            && is_named_like_configuration(&self.old.target)
    }

    /// Whether the path gives up a folder or a volume in which nothing was found.
    fn is_empty(&self, facts: &DataFacts) -> bool {
        self.cause != LossCause::ReplacedFolder && facts.empty_paths.contains(&self.old.location)
    }

    /// Whether a new mount covers only a path at which nothing was found.
    pub fn hides_nothing(&self, facts: &DataFacts) -> bool {
        matches!(self.cause, LossCause::MountBelow | LossCause::CoverBelow)
            && self.lies_over_any(&facts.empty_paths)
    }

    /// Whether the path stands for one of these paths of a node or a volume within the old place.
    fn lies_over_any(&self, paths: &[String]) -> bool {
        let Ok(inner) = Path::new(self.path).strip_prefix(&self.old.target) else { return false };
        let covered = mounted_path(self.old).join(inner);

        paths.iter().any(|path| Path::new(path) == covered)
    }

    /// Names the place that has the data.
    fn place(&self, cluster: &DataSnapshot) -> String {
        let location = &self.old.location;

        let whole = match cluster.bound_volumes.get(location) {
            Some(node) => format!("volume {location} on {node}"),
            None if self.old.kind() == Kind::NodePath => location.clone(),
            None => format!("volume {location}"),
        };
        match self.old.subpath() {
            "" | FILE_NAME => whole,
            folder => format!("{folder} in {whole}"),
        }
    }

    /// Whether the data still exists, and no service has it.
    pub fn stays_unused(&self) -> bool {
        self.cause == LossCause::OtherPlace
    }

    /// Whether the path shows another part of the same volume.
    fn has_other_part(&self) -> bool {
        self.new.is_some_and(|new| new.location == self.old.location)
    }

    /// Returns the finding, which is a harm unless the user has asked for the change, or nothing of value stays behind.
    pub fn judged(&self, facts: &DataFacts, cluster: &DataSnapshot) -> Finding {
        let found = facts.found.as_ref().map_or(&[][..], |found| &found.volumes);
        let is_gone = self.stays_unused() && facts.replaced_paths.contains(&self.old.location);
        let finding = if is_gone {
            self.finding_of_lost_folder()
        } else {
            self.finding_beside(found, cluster)
        };

        let is_reset =
            facts.resets_mounts && matches!(self.old.kind(), Kind::NodePath | Kind::SentFolder);
        let is_asked_for = is_reset || facts.leaving_services.contains(&finding.subject);
        // Most read-only mounts and tmpfs lie over nothing, and no data goes into them. So only proof makes them a harm.
        let is_unproven =
            self.cause == LossCause::CoverBelow && !self.lies_over_any(&facts.filled_paths);
        let is_harmless = is_unproven || self.is_configuration() || self.is_empty(facts);
        let is_harm = !is_asked_for && !is_harmless;
        if is_harm { finding.as_harm() } else { finding }
    }

    /// Returns the finding for a path that gives up a folder which is no longer where it was.
    fn finding_of_lost_folder(&self) -> Finding {
        let Self { path, old, .. } = self;
        let statement = format!(
            "{path} may lack its data, because {} was moved, deleted or replaced",
            old.location
        );
        let remedy =
            format!("unless {path} now gets that data, put the folder back, and mount it there");

        FindingCode::DataLeftBehind.of_service(self.service.name, statement).with_remedy(remedy)
    }

    pub fn finding(&self, cluster: &DataSnapshot) -> Finding {
        self.finding_beside(&[], cluster)
    }

    /// Returns the finding for a cluster whose nodes also have the `found` volumes, which are not bound.
    fn finding_beside(&self, found: &[FoundVolume], cluster: &DataSnapshot) -> Finding {
        let Self { path, old, .. } = self;
        let place = self.place(cluster);

        let statement = match self.cause {
            LossCause::OtherPlace if old.service != self.service.name => {
                format!("{path} lacks the data of {}, which stays behind in {place}", old.service)
            }
            LossCause::OtherPlace => {
                format!("{path} no longer has its data, which stays behind in {place}")
            }
            LossCause::MountBelow => format!(
                "{path} has a new mount, and what was written there stays behind in {place}"
            ),
            LossCause::CoverBelow => {
                format!("{path} has a new mount, which hides any files at that path in {place}")
            }
            LossCause::MovedByImage => {
                let has_earlier_data =
                    self.new.is_some_and(|new| cluster.bound_volumes.contains_key(&new.location));
                let content =
                    if has_earlier_data { "is a separate volume" } else { "starts empty" };

                format!(
                    "the new image keeps its data in {path}, which {content}, and the data of {} \
                     stays behind in {place}",
                    old.target
                )
            }
            LossCause::ReplacedFolder => {
                format!("{path} may lack its data, because {place} was deleted or replaced")
            }
        };

        FindingCode::DataLeftBehind
            .of_service(self.service.name, statement)
            .with_remedy(self.remedy(found, cluster))
    }

    /// Returns advice on how the service gets its old data back, for the cause of this loss. If the old data is a
    /// whole volume, the advice also offers to copy it into the new volume, provided that neither `cluster` nor
    /// `found` (further volumes on the nodes) shows that the new one exists already.
    fn remedy(&self, found: &[FoundVolume], cluster: &DataSnapshot) -> String {
        let DataUse { location, target, .. } = self.old;

        match self.cause {
            LossCause::MountBelow | LossCause::CoverBelow => {
                "to use that data, remove the new mount".to_owned()
            }
            LossCause::MovedByImage => {
                "to use that data, deploy the earlier image, and follow its steps for an upgrade"
                    .to_owned()
            }
            LossCause::ReplacedFolder => {
                "to use that data, run `swarmctl stop`, put the folder back, and run `up`"
                    .to_owned()
            }
            // The path now shows other data. The advice depends on what it showed before: first, a folder of a node.
            LossCause::OtherPlace if self.old.kind() == Kind::NodePath => {
                format!("to use that data, mount {location} at {target}")
            }
            // Another subfolder of the volume that it still mounts.
            LossCause::OtherPlace if self.has_other_part() => {
                format!("to use that data, give {target} its earlier source or subpath")
            }
            // A subfolder of another volume.
            LossCause::OtherPlace if !self.old.subpath().is_empty() => format!(
                "to use that data, mount a volume with `name: {location}` and `subpath: {}` at {target}",
                self.old.subpath()
            ),
            // A whole volume.
            LossCause::OtherPlace => {
                let mounting =
                    format!("to use that data, mount a volume with `name: {location}` at {target}");
                let copying = self.copy_advice(found, cluster).unwrap_or_default();
                format!("{mounting}{copying}")
            }
        }
    }

    /// Says how the data gets into the volume that takes its place, unless that would overwrite other data.
    fn copy_advice(&self, found: &[FoundVolume], cluster: &DataSnapshot) -> Option<String> {
        let new = &self
            .new
            .filter(|new| new.kind() != Kind::NodePath && !new.location.is_empty())?
            .location;
        let old = &self.old.location;

        let has_data = |volume| cluster.bound_volumes.contains_key(volume);
        let is_new_empty = !has_data(new) && found.iter().all(|copy| copy.name != *new);
        (has_data(old) && is_new_empty).then(|| {
            format!(", or after the deployment copy it with {}", remedy::copy_volume(old, new))
        })
    }
}

#[cfg(test)]
mod tests;

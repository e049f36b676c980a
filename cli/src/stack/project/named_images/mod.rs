//! Finds the images of the services that name one and build none.
//!
//! Under Compose, such a name means the image that this machine has. So it stands for the first of these: the image
//! that the project builds under that name, a local build or an admin's push, whichever is newer, and the image in the
//! registry.

mod logic;
mod mounted;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use compose::Stack;
use protocol::{
    finding::FindingCode,
    image::is_host,
    remedy,
    swarm::StoredImage,
    wire::{Service, ServiceSpec, Task},
};
use swarm_client::{
    Error,
    image::{PinnedImage, is_absence},
    object::{service::name, task::image},
};

use self::logic::{DeployedImage, ImageChoice, ImagePlan, LocalImage, Origin};
use super::{builds::ProjectImages, local_engine};
use crate::{
    image::{builder::Builder, push::platform_name, stored_name},
    service::pinning,
    stack::{images::ImageResolution, options::DeployOptions},
};

/// How long the engine of this machine may take to describe all images.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The deployed services of a project, and their tasks.
#[derive(Clone, Copy)]
pub(super) struct Deployed<'d> {
    pub(super) services: &'d [Service],
    pub(super) tasks: &'d [Task],
}

impl ProjectImages<'_> {
    /// Decides which image each service gets that has only a name such as `app:1`, without a digest, and writes it into the
    /// spec. An image that this command has built under that name comes first, so the builds must be done. A spec whose name
    /// simply means the image in the registry may stay unchanged, and is pinned to a digest later.
    pub(super) async fn assign_named_images(
        &mut self,
        stack: &mut Stack,
        deployed: Deployed<'_>,
        options: &DeployOptions,
    ) -> Result<(), Error> {
        let local_images = local_images(stack, options).await?;

        for service in stack.services.iter_mut().filter(|service| is_only_named(&service.spec)) {
            let spec = &mut service.spec;
            let named = image(spec.task.as_ref()).to_owned();
            if let Some(built) = self.built.get(&stored_name(&named)) {
                self.assign_by_name(&built.stored.clone(), spec);
                continue;
            }

            // `Changed` asks the registry only for a new image name. Two kinds of services deviate from that.
            let resolution = match options.image_resolution() {
                // The service has `pull_policy: always`, or `swarmctl pull` has fetched a new image for it.
                ImageResolution::Changed if stack.pulled_always.contains(spec.name()) => {
                    ImageResolution::Always
                }
                // The service has a `build` that was skipped, as with `--no-build`. An unrelated image of the same name
                // in the registry must not replace the deployed build.
                ImageResolution::Changed if stack.builds.contains_key(spec.name()) => {
                    ImageResolution::Never
                }
                requested @ (ImageResolution::Always
                | ImageResolution::Changed
                | ImageResolution::Never) => requested,
            };

            let local = local_images.get(&named);
            let assigning = self.assign_unbuilt_image(spec, local, deployed, resolution, options);
            Box::pin(assigning).await.map_err(|error| service.place.diagnostic(error))?;
        }
        Ok(())
    }

    /// Writes the image into the spec of a service whose image name no build of this deployment has produced. `local` is
    /// the image that this machine has under that name.
    ///
    /// [`Self::choose_and_assign`] normally decides. Unless `resolution` is `Always`, two cases keep the image that runs:
    /// `swarmctl run` with an unchanged local image, and the correction of a mistyped tag.
    async fn assign_unbuilt_image(
        &mut self,
        spec: &mut ServiceSpec,
        local: Option<&LocalImage>,
        deployed: Deployed<'_>,
        resolution: ImageResolution,
        options: &DeployOptions,
    ) -> Result<(), Error> {
        let running = deployed.services.iter().find(|running| name(running) == spec.name());
        // After a failed update from `app:1` to the mistyped `app:11`, the old tasks still serve. If the files are back at
        // `app:1`, this is the service as those tasks know it, and their image counts as the deployed one.
        let before_mistake =
            running.and_then(|running| logic::before_mistake(running, spec, deployed.tasks));
        let deployed_image =
            DeployedImage::of(before_mistake.as_ref().or(running), spec, deployed.tasks);
        let follows_tag = resolution == ImageResolution::Always;

        // `swarmctl run` saves the slow export and push if the deployed image was pushed from this same local image.
        if options.is_for_run
            && !follows_tag
            && let Some(stored) = self.deployed_copy(local, &deployed_image)
        {
            self.assign(&stored, spec);
            return Ok(());
        }

        self.choose_and_assign(spec, local, &deployed_image, resolution).await?;

        // After the correction of a tag, use the digest of the serving tasks. A look-up of the tag could find a newer
        // image, which would replace those tasks.
        let still_lacks_digest = is_only_named(spec);
        if still_lacks_digest
            && !follows_tag
            && let Some(pinned) = before_mistake.as_ref().and_then(logic::pinned_image)
        {
            pinned.apply(spec);
        }
        Ok(())
    }

    /// Returns the image with which a service is deployed, if that was pushed from the local one.
    fn deployed_copy(
        &self,
        local: Option<&LocalImage>,
        deployed: &DeployedImage,
    ) -> Option<StoredImage> {
        let DeployedImage::Cluster(pinned) = deployed else { return None };
        let stored = self.pusher.stored.iter().find(|stored| stored.pinned() == pinned.image)?;

        local?.was_pushed_as(stored).then(|| stored.clone())
    }

    /// Chooses the image that the name in `spec` stands for, and writes it into `spec`. The first of these applies:
    ///
    /// 1. An image that an admin has pushed to the cluster under that name, unless the build on this machine is newer.
    /// 2. The image in the registry, if [`logic::choose`] says to look there, and the look-up succeeds.
    /// 3. The choice of [`logic::choose`]: the local build, the deployed image, or the unchanged name.
    ///
    /// `local` is the image of that name on this machine, and `deployed` is what the service runs under that name.
    async fn choose_and_assign(
        &mut self,
        spec: &mut ServiceSpec,
        local: Option<&LocalImage>,
        deployed: &DeployedImage,
        resolution: ImageResolution,
    ) -> Result<(), Error> {
        let named = image(spec.task.as_ref()).to_owned();
        let build = self.usable_local_build(spec, local, deployed).await;

        let wanted = stored_name(&named);
        let is_pushed_by_admin = |stored: &&StoredImage| {
            stored.name == wanted.name && stored.admin_tags.contains(&wanted.tag)
        };
        if let Some(pushed) = self.pusher.stored.iter().find(is_pushed_by_admin)
            && build.is_none_or(|build| !build.is_newer_than(pushed))
        {
            self.assign_by_name(pushed, spec);
            return Ok(());
        }

        let ImagePlan { asks_registry, choice } = logic::choose(build, deployed, resolution);
        if asks_registry {
            match pinning::look_up(self.client, spec).await {
                Ok(found) => {
                    found.apply(spec);
                    return Ok(());
                }
                // The user has asked for the newest image of the registry, and must learn that it is not used.
                Err(error) if resolution == ImageResolution::Always => {
                    let message = format!("cannot look up {named}: {error}");
                    self.findings.push(FindingCode::ImageUnresolved.about(spec.name(), message));
                }
                // The failure is not reported, because most names of local builds are in no registry.
                Err(_) => {}
            }
        }

        Box::pin(self.apply_choice(choice, spec)).await
    }

    /// Carries out the choice of an image for a service. A local build is pushed to the cluster and written into `spec`, and a
    /// deployed build is written into `spec` again. The other two choices mean the image in the registry, and leave `spec`
    /// unchanged. A finding tells the user about each choice but the ordinary one, `AsNamed`.
    async fn apply_choice(
        &mut self,
        choice: ImageChoice<'_>,
        spec: &mut ServiceSpec,
    ) -> Result<(), Error> {
        let named = image(spec.task.as_ref()).to_owned();

        match choice {
            // The spec keeps the name, which is resolved later like that of any other service.
            ImageChoice::AsNamed => {}
            ImageChoice::NewerThanLocal => {
                let statement = format!(
                    "the local image {named} is not used, because the image from the registry was \
                     deployed later"
                );
                let remedy = format!(
                    "to use the local image, run {} and deploy again",
                    remedy::docker_tag_again(&named)
                );
                let finding = FindingCode::ImageUnused.of_service(spec.name(), statement);
                self.findings.push(finding.with_remedy(remedy));
            }
            ImageChoice::Deployed(pinned) => self.keep_deployed(pinned, spec),
            ImageChoice::Local(build) => {
                let statement = format!("uses the local image {named}");
                self.findings.push(FindingCode::ImageSource.of_service(spec.name(), statement));
                let platform = build.platform.clone();
                let pushed = self.push_local(
                    Builder::Docker,
                    stored_name(&named).name,
                    build.id.clone(),
                    platform,
                );
                let stored = pushed.await?;
                self.assign(&stored, spec);
            }
        }
        Ok(())
    }

    /// Returns `local`, the image that this machine has under the name in `spec`, if it is a build that can be sent to the
    /// nodes. Returns `None` if there is no such image, if the nodes can pull it from a registry, or if it is for another
    /// platform than theirs. Only the last case adds a finding.
    async fn usable_local_build<'l>(
        &mut self,
        spec: &ServiceSpec,
        local: Option<&'l LocalImage>,
        deployed: &DeployedImage,
    ) -> Option<&'l LocalImage> {
        let local = local?;
        let is_build = match &local.origin {
            Origin::Built => true,
            Origin::Registry => false,
            // An engine with the containerd image store does not tell a build from a pulled image.
            Origin::Unknown { pinned } => self.must_be_sent(pinned, spec, deployed).await,
        };
        if !is_build {
            return None;
        }

        let needed = self.platform(spec);
        if local.platform != needed {
            let statement = format!(
                "the local image {} is not used, because it is for {}",
                image(spec.task.as_ref()),
                platform_name(&local.platform)
            );
            let remedy = format!("build it with --platform {}", platform_name(&needed));
            let finding = FindingCode::ImageUnused.of_service(spec.name(), statement);
            self.findings.push(finding.with_remedy(remedy));
            return None;
        }
        Some(local)
    }

    /// Whether a local image of unknown origin must be sent to the cluster, because the nodes may be unable to pull it. The
    /// containerd image store gives a digest to builds and pulled images alike, so `pinned` (`NAME@DIGEST`) may be in no
    /// registry. `deployed` is what the service runs under that name now.
    async fn must_be_sent(
        &self,
        pinned: &str,
        spec: &ServiceSpec,
        deployed: &DeployedImage,
    ) -> bool {
        // The service is deployed with this digest from the registry already.
        if deployed.has_digest_of(pinned) {
            return false;
        }
        // The service runs an image that was sent before, perhaps only because the registry was down. Switching to the
        // registry now would change the spec, and replace the tasks although the image is the same.
        if matches!(deployed, DeployedImage::Cluster(_)) {
            return true;
        }

        match self.client.resolve_image(pinned, pinning::credentials(spec)).await {
            // The registry has the image, so the nodes can pull it.
            Ok(_) => return false,
            // The registry says that it lacks the image.
            Err(error) if is_absence(&error) => return true,
            // The registry gives no clear answer, for example because it is down.
            Err(_) => {}
        }

        // The local engine notes the registry from which it has pulled an image. But it makes the same note for a build
        // that was used in a `FROM`, so the note is trusted only if the service already runs an image from the registry.
        let runs_image_from_registry = matches!(deployed, DeployedImage::Registry { .. });
        if !runs_image_from_registry {
            return true;
        }

        // The note is in the index of the exported image. If that cannot be read, the service stays with the registry.
        let named = image(spec.task.as_ref());
        let index = local_engine::exported_index(named).await;
        index.is_some_and(|index| !logic::is_from_registry(named, &index))
    }

    /// Lets a service keep its build. An admin learns if a deployer has made it.
    fn keep_deployed(&mut self, pinned: &PinnedImage, spec: &mut ServiceSpec) {
        let line =
            format!("{}: keeps the deployed build of {}", spec.name(), image(spec.task.as_ref()));
        let stored = self.pusher.stored.iter().find(|stored| stored.pinned() == pinned.image);
        if stored.is_some_and(|stored| !stored.is_from_admin) {
            let message = format!("{line}, which a deployer has pushed");
            self.findings.push(FindingCode::ImageOfDeployer.about(spec.name(), message));
        } else {
            self.findings.push(FindingCode::ImageSource.about(spec.name(), line));
        }

        pinned.apply(spec);
    }

    fn assign_by_name(&mut self, stored: &StoredImage, spec: &mut ServiceSpec) {
        let named = image(spec.task.as_ref());
        let name = spec.name();
        let statement = format!("uses the image {named} that is stored in the cluster");
        self.findings.push(FindingCode::ImageSource.of_service(name, statement));
        self.assign(stored, spec);
    }
}

/// Whether a service runs a container whose image has no digest yet.
fn is_only_named(spec: &ServiceSpec) -> bool {
    !pinning::has_digest(spec) && !is_host(image(spec.task.as_ref()))
}

/// Returns what this machine has under the names of a project's images. `--resolve-image never` leaves these names to
/// the nodes.
async fn local_images(
    stack: &Stack,
    options: &DeployOptions,
) -> Result<BTreeMap<String, LocalImage>, Error> {
    if options.resolve_image == Some(ImageResolution::Never) {
        return Ok(BTreeMap::new());
    }

    let specs = stack.services.iter().map(|service| &service.spec);
    let names = specs.filter(|spec| is_only_named(spec)).map(|spec| image(spec.task.as_ref()));
    let Some(inspections) = local_engine::inspect_all(names.collect(), INSPECTION_TIMEOUT).await
    else {
        let text = "the Docker engine of this machine does not answer, so its images are unknown: \
             restart the engine, or ignore local images with --resolve-image never";
        return Err(Error::Failed(text.to_owned()));
    };

    let read = |(name, inspection): (String, _)| {
        let local = LocalImage::read(&name, &inspection);
        (name, local)
    };
    Ok(inspections.into_iter().map(read).collect())
}

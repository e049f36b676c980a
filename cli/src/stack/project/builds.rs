//! Builds the images of a project, packs the folders that fill its volumes, and pushes both to the cluster.

use std::{collections::BTreeMap, path::Path};

use compose::{Build, Declared, Stack};
use protocol::{
    finding::{Finding, FindingCode},
    fitness::Fitness,
    swarm::StoredImage,
    wire::{Platform, Service, ServiceSpec},
};
use rollout::compare::named_image;
use swarm_client::{Client, Error, image::PinnedImage};

use super::{BuildArguments, pack};
use crate::{
    image::{
        StoredName,
        archive::ImageArchive,
        build_output::BuildOutput,
        builder::Builder,
        push::{Pusher, blocking, platform_name, platform_of},
        saved_images::SavedImages,
        stored_name,
    },
    stack::options::{BuildPolicy, DeployOptions},
};

/// The images that one command brings into the cluster.
pub(crate) struct ProjectImages<'p> {
    pub(super) client: &'p mut Client,
    pub(super) pusher: &'p Pusher,
    /// A dry run builds, and sends nothing.
    is_dry: bool,
    /// Whether the command builds without a flag for that, and so names each image that a build replaces.
    is_build_implied: bool,
    /// The last build under each name.
    pub(super) built: BTreeMap<StoredName, BuiltImage>,
    /// For which platform this command has last built each local image, including those that are only contexts.
    local_platforms: BTreeMap<String, String>,
    /// What this command has stored, by the ID and the platform of the local image.
    pushed: BTreeMap<(String, String), StoredImage>,
    /// The images of the cluster that services have got.
    pub(super) used: Vec<StoredImage>,
    pub(super) findings: Vec<Finding>,
}

/// An image that this command has built, and what from.
pub(super) struct BuiltImage {
    build: Build,
    platform: Platform,
    pub(super) stored: StoredImage,
    local_id: String,
}

impl<'p> ProjectImages<'p> {
    pub(crate) fn new(client: &'p mut Client, pusher: &'p Pusher, is_dry: bool) -> Self {
        Self {
            client,
            pusher,
            is_dry,
            is_build_implied: false,
            built: BTreeMap::new(),
            local_platforms: BTreeMap::new(),
            pushed: BTreeMap::new(),
            used: Vec::new(),
            findings: Vec::new(),
        }
    }

    /// Builds the images that the flags of a deployment ask for.
    pub(super) async fn build_as_asked(
        &mut self,
        stack: &mut Stack,
        running: &[Service],
        options: &DeployOptions,
    ) -> Result<(), Error> {
        let output = match options {
            DeployOptions { has_quiet_builds: true, .. } => BuildOutput::OnlyErrors,
            DeployOptions { verbose: true, .. } => BuildOutput::Always,
            _ => BuildOutput::UnlessCached,
        };
        let is_skipped = |service: &String, build: &mut Declared<Build>| match options.builds {
            BuildPolicy::All => false,
            BuildPolicy::Missing => is_available(service, &build.value.image, running),
            BuildPolicy::Nothing => true,
        };

        self.is_build_implied = options.is_build_implied;

        // Later steps must still know which services have a build.
        let skipped = Vec::from_iter(stack.builds.extract_if(.., is_skipped));
        if !options.is_build_requested {
            self.findings.extend(add_earlier_arguments(stack)?);
        }
        self.build(stack, output).await?;
        if options.is_build_requested && !self.is_dry {
            for build in stack.builds.values() {
                BuildArguments::default().save(&build.value.image)?;
            }
        }

        stack.builds.extend(skipped);
        Ok(())
    }

    /// Builds the image of each service with the key `build`, pushes it to the cluster, and writes it into the spec.
    /// Services with equal builds share one image. An error names the position of that `build` in the compose files.
    pub(crate) async fn build(
        &mut self,
        stack: &mut Stack,
        output: BuildOutput,
    ) -> Result<(), Error> {
        if stack.builds.is_empty() {
            return Ok(());
        }
        let builder = Builder::find()?;

        for spec in stack.services.iter_mut().map(|service| &mut service.spec) {
            let Some(Declared { place, value: build }) = stack.builds.get(spec.name()) else {
                continue;
            };
            let name = stored_name(&build.image);
            let platform = self.platform(spec);

            // `up` builds even without `--build`, which Compose does not. Only in that case is the earlier image noted,
            // to tell the user if the unrequested build changes it.
            let id_before_implied_build =
                if self.is_build_implied { builder.image_id(&build.image).ok() } else { None };
            let built = self.build_or_reuse(builder, build, &platform, output).await;
            let local_id = built.map_err(|error| place.diagnostic(error))?;
            if id_before_implied_build.is_some_and(|earlier| earlier != local_id) {
                let statement = "has a new image, because `up` builds unless it has --no-build";
                self.findings.push(FindingCode::UnlikeCompose.of_service(spec.name(), statement));
            }

            let pushed =
                self.push_local(builder, name.name.clone(), local_id.clone(), platform.clone());
            let stored = pushed.await.map_err(|error| place.diagnostic(error))?;

            self.assign(&stored, spec);
            self.built
                .insert(name, BuiltImage { build: build.clone(), platform, stored, local_id });
        }
        Ok(())
    }

    /// Gives a service an image of the cluster.
    pub(super) fn assign(&mut self, stored: &StoredImage, spec: &mut ServiceSpec) {
        PinnedImage::of(stored).apply(spec);
        self.used.push(stored.clone());
    }

    /// Returns the platform of the oldest node that can run a service.
    pub(super) fn platform(&self, spec: &ServiceSpec) -> Platform {
        let mut suitable =
            self.pusher.nodes.iter().filter(|node| node.fitness_for(spec) >= Fitness::StartsLater);
        suitable.find_map(platform_of).unwrap_or(self.pusher.platform.clone())
    }

    /// Returns the ID of the local image for a build. One that differs from an earlier build only in its name is not repeated.
    async fn build_or_reuse(
        &mut self,
        builder: Builder,
        build: &Build,
        platform: &Platform,
        output: BuildOutput,
    ) -> Result<String, Error> {
        let is_same = |earlier: &&BuiltImage| {
            let mut renamed = earlier.build.clone();
            renamed.image.clone_from(&build.image);
            renamed == *build && earlier.platform == *platform
        };
        let Some(earlier) = self.built.values().find(is_same) else {
            return self.build_one(builder, build.clone(), platform, output).await;
        };

        if earlier.build.image != build.image {
            builder.tag(&earlier.local_id, &build.image).map_err(|error| {
                Error::Failed(format!("cannot name the image {}: {error}", build.image))
            })?;
        }
        if let Some(target) = self.local_platforms.get(&earlier.build.image).cloned() {
            self.local_platforms.insert(build.image.clone(), target);
        }
        Ok(earlier.local_id.clone())
    }

    async fn build_one(
        &mut self,
        builder: Builder,
        build: Build,
        platform: &Platform,
        output: BuildOutput,
    ) -> Result<String, Error> {
        let target = if build.platform.is_empty() {
            platform_name(platform)
        } else {
            build.platform.clone()
        };
        let output = if self.pusher.is_quiet { BuildOutput::OnlyErrors } else { output };
        let bases = self.new_bases(&build, &target);
        let build = move || {
            let built = bases
                .iter()
                .try_for_each(|base| builder.build(base, &target, output).map(drop))
                .and_then(|()| builder.build(&build, &target, output));
            built.map_err(|error| Error::Failed(format!("the build has failed ({error})")))
        };
        blocking(build).await
    }

    /// Returns the builds that must precede one, in their order, and notes them all as done.
    fn new_bases(&mut self, build: &Build, platform: &str) -> Vec<Build> {
        let mut bases = Vec::new();
        for base in &build.bases {
            if self.local_platforms.get(&base.image).is_none_or(|built| built != platform) {
                bases.extend(self.new_bases(base, platform));
                bases.push(base.clone());
            }
        }

        self.local_platforms.insert(build.image.clone(), platform.to_owned());
        bases
    }

    /// Stores the image of this machine that has an ID, unless the cluster has it.
    pub(super) async fn push_local(
        &mut self,
        builder: Builder,
        name: String,
        id: String,
        platform: Platform,
    ) -> Result<StoredImage, Error> {
        let key = (id.clone(), platform_name(&platform));
        match self.pushed.get(&key) {
            Some(earlier) if earlier.name == name => return Ok(earlier.clone()),
            // The cluster has the layers, so another name needs no export.
            Some(earlier) if !self.is_dry => {
                let renamed = StoredImage { name: name.clone(), ..earlier.clone() };
                if let Some(stored) = self.commit_again(renamed).await {
                    return Ok(stored);
                }
            }
            Some(_) | None => {}
        }

        let stored = self.push_unless_stored(builder, name, id, platform).await?;
        self.pushed.insert(key, stored.clone());
        Ok(stored)
    }

    /// Stores an image without reading its layers. Returns `None` if the cluster has lost one.
    async fn commit_again(&self, known: StoredImage) -> Option<StoredImage> {
        let untagged =
            StoredImage { tags: Vec::new(), projects: self.pusher.projects.clone(), ..known };
        let stored = self.client.images().commit_push(untagged).await.ok()?;
        Some(stored.into_inner())
    }

    /// Stores the local image `id` in the cluster under `name`, and returns the stored image. A dry run sends nothing, and
    /// returns what would be stored.
    ///
    /// Exporting an image from the local engine is slow. If the cluster has the same content already, that image is only
    /// registered again. The export still follows if that fails, for example because the cluster has lost a layer.
    async fn push_unless_stored(
        &mut self,
        builder: Builder,
        name: String,
        id: String,
        platform: Platform,
    ) -> Result<StoredImage, Error> {
        // A cache on this machine lists the blobs (configuration and layers) of the images that were exported before.
        let export_cache = SavedImages::of_user();
        let same_content = match export_cache.as_ref().and_then(|cache| cache.blobs(&id, &platform))
        {
            Some(blobs) => self.with_blobs(&name, &blobs),
            // Only the ID can be compared, which is the digest of the configuration. A user with the role of a deployer
            // could have pushed that configuration with other layers, so only an admin's image is trusted.
            None => self.known(&name, &id).filter(|image| image.is_from_admin),
        };

        if !self.is_dry
            && let Some(same_content) = same_content
            && let Some(stored) = self.commit_again(same_content).await
        {
            return Ok(stored);
        }

        let export = move || {
            let archive = builder.save(&id, &platform)?;
            if let Some(cache) = export_cache
                && archive.platform == platform
            {
                let blobs = Vec::from_iter(archive.digests());
                // A failure is ignored: without the cache entry, the next command merely exports the image again.
                cache.remember(&id, &platform, &blobs).ok();
            }
            Ok(archive)
        };
        let archive = blocking(export).await?;
        self.push(name, &archive).await
    }

    fn with_blobs(&self, name: &str, digests: &[String]) -> Option<StoredImage> {
        let mut versions = self.pusher.stored.iter().filter(|image| image.name == name);
        versions.find(|image| image.blobs.iter().map(|blob| &blob.digest).eq(digests)).cloned()
    }

    /// Returns the stored image with this configuration. An admin's comes first, because a deployer can push the same
    /// configuration with other layers.
    fn known(&self, name: &str, config: &str) -> Option<StoredImage> {
        let versions = self.pusher.stored.iter().filter(|image| image.name == name);
        versions
            .filter(|image| image.blobs.first().is_some_and(|blob| blob.digest == config))
            .min_by_key(|image| !image.is_from_admin)
            .cloned()
    }

    /// Stores an archive. In a dry run, a new image has the digest of its configuration.
    async fn push(&mut self, name: String, archive: &ImageArchive) -> Result<StoredImage, Error> {
        if !self.is_dry {
            return self.pusher.push(self.client, &name, None, archive).await;
        }

        let digest = archive.config_digest().to_owned();
        Ok(self.known(&name, &digest).unwrap_or(StoredImage {
            name,
            digest,
            platform: Some(archive.platform.clone()),
            volumes: Some(archive.volumes.clone()),
            ..Default::default()
        }))
    }

    /// Stores a folder as an image, and returns its reference.
    pub(super) async fn push_folder(
        &mut self,
        volume: &str,
        folder: &Path,
        platform: Platform,
    ) -> Result<String, Error> {
        let folder = folder.to_owned();
        let pack = move || {
            pack::image(&folder, &platform).map_err(|error| Error::Failed(error.to_string()))
        };
        let archive = blocking(pack).await?;

        let name = format!("files/{}", volume.to_lowercase().replace('_', "-"));
        Ok(self.push(name, &archive).await?.pinned())
    }
}

/// Gives each build the arguments of the last `build --build-arg`. Returns a note for each build that has some.
fn add_earlier_arguments(stack: &mut Stack) -> Result<Vec<Finding>, Error> {
    let mut notes = Vec::new();
    for (service, build) in &mut stack.builds {
        let arguments = BuildArguments::load(&build.value.image)?;
        let names = arguments.names();
        if names.is_empty() {
            continue;
        }

        build.value.add_flags(&arguments.builder_flags());
        let statement = format!(
            "is built with {} from the last `build`; --build leaves that out",
            names.join(", ")
        );
        notes.push(FindingCode::ImageSource.of_service(service, statement));
    }
    Ok(notes)
}

/// Whether a service is deployed with an image, or the local Docker has it.
fn is_available(service: &str, image: &String, running: &[Service]) -> bool {
    let mut specs = running.iter().filter_map(|deployed| deployed.spec.as_ref());
    let is_deployed = specs.any(|spec| spec.name() == service && named_image(spec) == Some(image));

    is_deployed || Builder::Docker.image_id(image).is_ok()
}

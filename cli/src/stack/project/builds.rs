//! Builds and pushes the images of a project.

use std::{collections::BTreeMap, path::PathBuf};

use compose::{Build, Declared, Stack};
use protocol::{
    container_option::Instruction,
    image::is_host,
    swarm::StoredImage,
    wire::{ContainerSpec, Platform, Service, ServiceSpec},
};
use swarm_client::{Client, Error, image::PinnedImage, object::task::image};

use super::{ImageVolumes, pack, suits};
use crate::{
    image::{
        archive::ImageArchive,
        builder::Builder,
        push::{Pusher, blocking, platform_name, platform_of},
        stored_name,
    },
    text,
};

pub(super) struct ProjectImages<'p> {
    pub(super) client: &'p mut Client,
    pub(super) pusher: &'p Pusher,
    pub(super) is_dry: bool,
}

impl ProjectImages<'_> {
    /// Gives services their built images. Others get an image of their name that the project builds, or that an
    /// admin has pushed. `volumes` learns what these images declare.
    pub(super) async fn build(
        &mut self,
        stack: &mut Stack,
        volumes: &mut ImageVolumes,
    ) -> Result<(), Error> {
        let (mut built, mut builder) = (BTreeMap::<_, (_, StoredImage)>::new(), None);
        for spec in stack.services.iter_mut().map(|it| &mut it.spec) {
            let Some(Declared { place, value: build }) = stack.builds.get(spec.name()) else {
                continue;
            };
            let builder = *builder.insert(builder.map_or_else(Builder::find, Ok)?);
            let (name, input) = (stored_name(&build.image), (build, self.platform(spec)));
            let stored = match built.get(&name).filter(|it| it.0 == input) {
                Some((_, stored)) => stored.clone(),
                None => self
                    .build_one(builder, build.clone(), input.1.clone())
                    .await
                    .map_err(|error| place.diagnostic(error))?,
            };
            PinnedImage::of(&stored).apply(spec);
            volumes.add_image(&stored);
            built.insert(name, (input, stored));
        }
        for spec in stack.services.iter_mut().map(|it| &mut it.spec) {
            let own = image(spec.task.as_ref());
            let wanted = stored_name(own);
            let pushed = self
                .pusher
                .stored
                .iter()
                .find(|it| it.name == wanted.name && it.admin_tags.contains(&wanted.tag));
            if let Some(stored) = built
                .get(&wanted)
                .map(|it| &it.1)
                .or(pushed)
                .filter(|_| !own.contains('@') && !is_host(own))
            {
                text::report_line(format!(
                    "{}: {own} is the image of that name in the cluster",
                    spec.name()
                ));
                PinnedImage::of(stored).apply(spec);
                volumes.add_image(stored);
            }
        }
        Ok(())
    }

    /// That of the oldest node that suits a service.
    fn platform(&self, spec: &ServiceSpec) -> Platform {
        self.pusher
            .nodes
            .iter()
            .filter(|it| suits(it, spec))
            .find_map(platform_of)
            .unwrap_or(self.pusher.platform.clone())
    }

    async fn build_one(
        &mut self,
        builder: Builder,
        build: Build,
        platform: Platform,
    ) -> Result<StoredImage, Error> {
        let (name, is_quiet) = (stored_name(&build.image).name, self.pusher.is_quiet);
        let target = if build.platform.is_empty() {
            platform_name(&platform)
        } else {
            build.platform.clone()
        };
        self.pusher.report(format!("Building {name} for {target}"));
        let id = blocking(move || {
            builder
                .build(&build, &target, is_quiet)
                .map_err(|error| Error::Failed(format!("the build has failed ({error})")))
        })
        .await?;
        // Saving reads all layers. This commit fails if the cluster has lost one.
        if let Some(known) = self.known(&name, &id).filter(|_| !self.is_dry)
            && let Ok(stored) =
                self.client.images().commit_push(StoredImage { tags: Vec::new(), ..known }).await
        {
            return Ok(stored.into_inner());
        }
        self.push(name, &blocking(move || builder.save(&id, &platform)).await?).await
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

    /// In a dry run, a new image has the digest of its configuration.
    async fn push(&mut self, name: String, archive: &ImageArchive) -> Result<StoredImage, Error> {
        if !self.is_dry {
            return Box::pin(self.pusher.push(self.client, &name, None, archive)).await;
        }
        let (digest, platform) =
            (archive.config_digest().to_owned(), Some(archive.platform.clone()));
        Ok(self.known(&name, &digest).unwrap_or(StoredImage {
            name,
            digest,
            platform,
            volumes: Some(archive.volumes.clone()),
            ..Default::default()
        }))
    }

    /// Pushes the folders that fill volumes. A volume that running services mount keeps what they name for it.
    pub(super) async fn fill(
        &mut self,
        stack: &mut Stack,
        folders: &BTreeMap<String, PathBuf>,
        running: &[Service],
    ) -> Result<(), Error> {
        for (volume, folder) in folders {
            let mounts =
                |container: &ContainerSpec| container.mounts.iter().any(|it| it.source == *volume);
            let users = Vec::from_iter(
                stack
                    .services
                    .iter_mut()
                    .map(|it| &mut it.spec)
                    .filter(|it| it.container().is_some_and(mounts)),
            );
            let image = match running
                .iter()
                .filter_map(|it| it.spec.as_ref()?.container())
                .find(|it| mounts(it))
            {
                Some(user) => user.instructions().fill_of(volume).map(|fill| fill.image.to_owned()),
                None if !folder.is_dir() => None,
                None => {
                    let (folder, platform) = (folder.clone(), self.platform(users[0]));
                    let archive = blocking(move || {
                        pack::image(&folder, &platform)
                            .map_err(|error| Error::Failed(error.to_string()))
                    })
                    .await?;
                    Some(
                        self.push(
                            format!("files/{}", volume.to_lowercase().replace('_', "-")),
                            &archive,
                        )
                        .await?
                        .pinned(),
                    )
                }
            };
            for (container, image) in
                users.into_iter().filter_map(|it| it.container_mut().zip(image.as_ref()))
            {
                container
                    .add_instruction(Instruction::FillVolume { volume, image })
                    .map_err(Error::Failed)?;
            }
        }
        Ok(())
    }
}

//! Images that a container mounts read-only. SwarmKit's spec has no such type of mount.

use super::table::IMAGE_MOUNT;
use crate::wire::ContainerSpec;

/// One mounted image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageMount<'a> {
    /// The reference of the image.
    pub image: &'a str,
    /// The mounted path, relative to the root of the image.
    pub subpath: &'a str,
    /// The path in the container.
    pub target: &'a str,
}

impl ContainerSpec {
    /// Mounts a path of an image.
    pub fn add_image_mount(
        &mut self,
        image: &str,
        subpath: &str,
        target: &str,
    ) -> Result<(), String> {
        if subpath.contains('=') || target.contains('=') {
            return Err("the paths of a mounted image cannot contain `=`".to_owned());
        }
        self.add_option(IMAGE_MOUNT, &format!("{target}={subpath}={image}"))
    }

    /// Returns the mounted images.
    pub fn image_mounts(&self) -> impl Iterator<Item = ImageMount<'_>> {
        self.option_pairs(IMAGE_MOUNT).filter_map(|(target, source)| {
            let (subpath, image) = source.split_once('=')?;
            Some(ImageMount { image, subpath, target })
        })
    }
}

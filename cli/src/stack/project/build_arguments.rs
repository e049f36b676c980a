//! Remembers the values of `build --build-arg`, so that the build of the next `up` does not drop them.
//!
//! Under Compose, `up` uses the image of the last build, whatever its arguments were. Like that image, the record belongs
//! to one machine and one name, and the next build that the user asks for replaces it.

use std::{
    env, fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use ring::digest::{SHA256, digest};
use swarm_client::{Error, error::reason};
use tempfile::NamedTempFile;

use crate::user_state;

/// The arguments of a build, as `NAME=VALUE`.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct BuildArguments(Vec<String>);

impl BuildArguments {
    /// Takes the values of the flag. As in Docker, a name alone has the value of that variable, if it is set.
    pub(crate) fn of_flags(values: &[String]) -> Self {
        let with_value = |given: &String| {
            if given.contains('=') {
                return Some(given.clone());
            }
            Some(format!("{given}={}", env::var(given).ok()?))
        };

        Self(values.iter().filter_map(with_value).collect())
    }

    /// Returns the arguments of the last `build` of an image.
    pub(super) fn load(image: &str) -> Result<Self, Error> {
        let Some(file) = file_of(image).filter(|file| file.exists()) else {
            return Ok(Self::default());
        };

        match fs::read(&file).and_then(|content| Ok(serde_json::from_slice(&content)?)) {
            Ok(arguments) => Ok(Self(arguments)),
            Err(error) => Err(Error::Failed(format!(
                "cannot read the build arguments in {}: {}: run `swarmctl build` again",
                file.display(),
                reason(&error)
            ))),
        }
    }

    /// Makes these the arguments of an image.
    pub(crate) fn save(&self, image: &str) -> Result<(), Error> {
        let file = file_of(image);
        let saved = match &file {
            Some(file) if self.0.is_empty() && file.exists() => fs::remove_file(file),
            Some(_) | None if self.0.is_empty() => Ok(()),
            Some(file) => self.write(file),
            None => Err(io::Error::other("HOME is not set")),
        };

        saved.map_err(|error| {
            Error::Failed(format!(
                "cannot remember the build arguments of {image}: {}: deploy it with `swarmctl up \
                 --no-build`",
                reason(&error)
            ))
        })
    }

    /// Only the user can read the file, because an argument can be a password.
    fn write(&self, file: &Path) -> io::Result<()> {
        let folder = file.parent().expect("the file is in a folder");
        fs::create_dir_all(folder)?;

        let mut new_file = NamedTempFile::new_in(folder)?;
        new_file.write_all(&serde_json::to_vec(&self.0)?)?;
        new_file.persist(file)?;
        Ok(())
    }

    pub(crate) fn builder_flags(&self) -> Vec<String> {
        self.0.iter().map(|pair| format!("--build-arg={pair}")).collect()
    }

    pub(super) fn names(&self) -> Vec<&str> {
        self.0.iter().filter_map(|pair| Some(pair.split_once('=')?.0)).collect()
    }
}

fn file_of(image: &str) -> Option<PathBuf> {
    let checksum = hex::encode(digest(&SHA256, image.as_bytes()));
    Some(user_state::folder()?.join("build-arguments").join(checksum))
}

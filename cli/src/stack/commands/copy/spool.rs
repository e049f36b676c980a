//! The temporary file of an archive that is not streamed. Its errors blame neither the source nor the destination.

use std::{
    fs::File,
    io::{self, ErrorKind},
};

use swarm_client::{Error, error::reason};

use crate::image::{archive::scratch_file, push::blocking};

pub(super) fn create() -> Result<File, Error> {
    scratch_file().map_err(|error| unusable(&error))
}

/// Lets `write` fill the temporary file on another thread. `source` names what it reads.
pub(super) async fn fill(
    mut file: File,
    source: &str,
    write: impl FnOnce(&mut File) -> io::Result<()> + Send + 'static,
) -> Result<File, Error> {
    let filled = blocking(move || Ok(write(&mut file).map(|()| file))).await?;

    filled.map_err(|error| {
        if is_lack_of_space(&error) {
            unusable(&error)
        } else {
            Error::Failed(format!("cannot read {source}: {error}"))
        }
    })
}

/// Whether an error is one that only a write can cause.
fn is_lack_of_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge
    )
}

pub(super) fn unusable(error: &io::Error) -> Error {
    Error::Failed(format!(
        "cannot use the temporary folder ($TMPDIR or /var/tmp): {}; set TMPDIR to a folder with \
         room for the whole copy",
        reason(error)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn error_of_fill(kind: ErrorKind) -> String {
        let filled = fill(create().unwrap(), "album", move |_| Err(kind.into())).await;

        filled.unwrap_err().to_string()
    }

    #[tokio::test]
    async fn lack_of_space_is_blamed_on_the_temporary_folder() {
        for kind in [ErrorKind::StorageFull, ErrorKind::QuotaExceeded, ErrorKind::FileTooLarge] {
            let error = error_of_fill(kind).await;

            assert!(error.starts_with("cannot use the temporary folder"), "{error}");
        }
    }

    #[tokio::test]
    async fn unreadable_source_is_named() {
        let error = error_of_fill(ErrorKind::PermissionDenied).await;

        assert_eq!(error, "cannot read album: permission denied");
    }
}

//! Adds a file to a tar archive while a program may be writing to that file.

use std::{
    fs::File,
    io::{self, Read, Write},
    path::Path,
};

use tar::{Builder, Header};

/// Adds a file with the metadata that it has when it is opened.
pub(super) fn append_whole_file(
    archive: &mut Builder<impl Write>,
    path: &Path,
    name: &Path,
) -> io::Result<()> {
    let file = File::open(path)?;
    let mut header = Header::new_gnu();
    header.set_metadata(&file.metadata()?);

    append_file(archive, header, name, file)
}

/// Adds exactly as many bytes of a file as `header` states. The library would add all that it can read, which damages
/// the archive if the length of the file has changed.
pub(super) fn append_file(
    archive: &mut Builder<impl Write>,
    mut header: Header,
    name: &Path,
    file: File,
) -> io::Result<()> {
    let mut data = file.take(header.size()?);
    archive.append_data(&mut header, name, &mut data)?;

    let has_shrunk = data.limit() > 0;
    if has_shrunk {
        return Err(io::Error::other(
            "it has shrunk while it was being read, so its copy is incomplete: try again",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_that_shrinks_is_refused() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(100).unwrap();
        let mut header = Header::new_gnu();
        header.set_metadata(&file.metadata().unwrap());
        let mut archive = Builder::new(io::sink());

        file.set_len(99).unwrap();
        let error = append_file(&mut archive, header, Path::new("log"), file).unwrap_err();

        assert!(error.to_string().starts_with("it has shrunk"), "{error}");
    }
}

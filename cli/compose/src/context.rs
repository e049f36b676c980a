//! What all steps share: access to files, the limits on their content, and the warnings.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    fs::File,
    io::{self, Read},
    path::{Component, Path, PathBuf},
};

use protocol::text_file;

use crate::diagnostic::{Diagnostic, Place, Result};

/// The maximum size of one file.
pub(crate) const FILE_BYTES_MAX: usize = 4 << 20;
/// The maximum number of times that files are read for one stack.
const READS_MAX: usize = 10_000;
/// The maximum number of keys and values, after aliases, `extends` and port ranges are expanded.
const VALUES_MAX: usize = 500_000;
/// The maximum size of all files and of all text that is expanded from them.
const TEXT_BYTES_MAX: usize = 64 << 20;
/// The maximum length of a chain of `include` or `extends`, and of variables within variables.
pub(crate) const NESTING_MAX: usize = 16;

/// Returns the content of a file.
pub type FileReader<'r> = &'r dyn Fn(&Path) -> io::Result<Vec<u8>>;

/// Reads a file, or standard input for `-`. Stops one byte after the maximum size.
pub fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> = match path == Path::new("-") {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path)?),
    };
    let mut bytes = Vec::new();
    source.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// A variable that is not set, in a value that uses it without a default.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct VariableGap {
    pub(crate) variable: String,
    /// The signs before and after the variable. Empty unless the file has both.
    pub(crate) seam: String,
}

/// The state of reading one stack.
pub(crate) struct Context<'r> {
    reader: FileReader<'r>,
    /// The working directory. Messages name files relative to it.
    folder: PathBuf,
    /// Whether files mean what they mean to Compose, and not to `docker stack deploy`.
    pub(crate) is_compose: bool,
    /// Whether the variables in compose files stay as they are written.
    pub(crate) keeps_variables: bool,
    /// The texts that `peek` has read, until `text` takes them.
    peeked: BTreeMap<PathBuf, String>,
    reads: usize,
    values: usize,
    bytes: usize,
    pub(crate) warnings: BTreeSet<Diagnostic>,
    /// The data of secrets and configs, by the place of their key `environment`. It stays out of the
    /// tree, which `stack config` prints.
    pub(crate) payload_variables: BTreeMap<Place, String>,
    /// The variables that are not set and have no default, by the place of the value that uses them.
    pub(crate) unset_variables: BTreeMap<Place, BTreeSet<VariableGap>>,
    /// The positions of the values that aliases refer to.
    aliased: BTreeSet<Place>,
    /// The first warning about something that looks like `protect: true`, and has no effect.
    pub(crate) unread_protection: Option<Diagnostic>,
    /// Where a file that `extends` names has `protect: true`.
    pub(crate) protection_of_extended_file: Option<Place>,
}

impl<'r> Context<'r> {
    pub(crate) fn new(reader: FileReader<'r>, folder: PathBuf) -> Self {
        Self {
            reader,
            folder,
            is_compose: false,
            keeps_variables: false,
            peeked: BTreeMap::new(),
            reads: 0,
            values: 0,
            bytes: 0,
            warnings: BTreeSet::new(),
            payload_variables: BTreeMap::new(),
            unset_variables: BTreeMap::new(),
            aliased: BTreeSet::new(),
            unread_protection: None,
            protection_of_extended_file: None,
        }
    }

    pub(crate) fn warn(&mut self, place: &Place, text: impl Display) {
        self.warnings.insert(place.diagnostic(text));
    }

    pub(crate) fn warn_of_unread_protection(&mut self, place: &Place, text: impl Display) {
        let warning = place.diagnostic(text);

        self.warnings.insert(warning.clone());
        self.unread_protection.get_or_insert(warning);
    }

    /// Records that an alias refers to the value at a place.
    pub(crate) fn note_alias_of(&mut self, place: &Place) {
        self.aliased.insert(place.without_key());
    }

    pub(crate) fn is_aliased(&self, place: &Place) -> bool {
        self.aliased.contains(&place.without_key())
    }

    /// Counts values and bytes before they are created. Fails past the limits.
    pub(crate) fn count(&mut self, place: &Place, values: usize, bytes: usize) -> Result<()> {
        self.values += values;
        self.bytes += bytes;
        if self.values <= VALUES_MAX && self.bytes <= TEXT_BYTES_MAX {
            return Ok(());
        }
        Err(place.diagnostic(format!(
            "the stack expands to more than {VALUES_MAX} values or {} MiB: use fewer aliases, \
             variables and port ranges, or split it",
            TEXT_BYTES_MAX >> 20
        )))
    }

    /// Returns the place that stands for a whole file.
    pub(crate) fn place_of(&self, path: &Path) -> Place {
        match path.strip_prefix(&self.folder).unwrap_or(path).to_string_lossy().as_ref() {
            "-" => Place::file("standard input"),
            name => Place::file(name),
        }
    }

    /// Whether a file exists. An unreadable file counts, so that its error is reported when it is read.
    pub(crate) fn exists(&self, path: &Path) -> bool {
        match (self.reader)(path) {
            Ok(_) => true,
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }

    /// Reads a file that must exist. `asker` is the place that names it.
    pub(crate) fn bytes(&mut self, path: &Path, asker: &Place) -> Result<Vec<u8>> {
        self.read(path, asker, true)
    }

    /// Reads a text file, or takes the text that `peek` has kept, because a pipe can be read only once. A file that
    /// is missing and not required is empty. `asker` is the place that names the file, for errors.
    pub(crate) fn text(&mut self, path: &Path, asker: &Place, is_required: bool) -> Result<String> {
        match self.peeked.remove(path) {
            Some(text) => Ok(text),
            None => decode(&self.read(path, asker, is_required)?, &self.place_of(path)),
        }
    }

    /// Reads a text file that must exist, and keeps its text for the next call of `text`. The file may be a
    /// pipe, which can be read only once.
    pub(crate) fn peek(&mut self, path: &Path, asker: &Place) -> Result<String> {
        let text = self.text(path, asker, true)?;
        self.peeked.insert(path.to_owned(), text.clone());
        Ok(text)
    }

    fn read(&mut self, path: &Path, asker: &Place, is_required: bool) -> Result<Vec<u8>> {
        self.reads += 1;
        if self.reads > READS_MAX {
            return Err(
                asker.diagnostic(format!("the stack reads more than {READS_MAX} files: split it"))
            );
        }
        // Python's virtual environments are often folders called `.env`.
        let missing = [io::ErrorKind::NotFound, io::ErrorKind::IsADirectory];
        let bytes = match (self.reader)(path) {
            Err(error) if !is_required && missing.contains(&error.kind()) => Vec::new(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(unreadable(path, asker, "no such file"));
            }
            read => read.map_err(|error| unreadable(path, asker, error.kind()))?,
        };
        if bytes.len() > FILE_BYTES_MAX {
            let why = format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20);
            return Err(unreadable(path, asker, why));
        }
        self.count(asker, 0, bytes.len())?;
        Ok(bytes)
    }
}

/// Returns the text of a file, in which all lines end with a line feed.
fn decode(bytes: &[u8], file: &Place) -> Result<String> {
    match text_file::decode(bytes) {
        Ok(text) => Ok(text.replace("\r\n", "\n").replace('\r', "\n")),
        Err(error) => Err(file.at(error.line, error.column).diagnostic(format!("this {error}"))),
    }
}

fn unreadable(path: &Path, asker: &Place, why: impl Display) -> Diagnostic {
    asker.diagnostic(format!("cannot read {}: {why}", path.display()))
}

/// Joins a path to a folder and resolves `.` and `..`, without looking at any file.
pub(crate) fn absolute(folder: &Path, path: impl AsRef<Path>) -> PathBuf {
    let mut whole = PathBuf::new();
    for part in folder.join(path).components() {
        if part == Component::ParentDir {
            whole.pop();
        } else {
            whole.push(part);
        }
    }
    whole
}

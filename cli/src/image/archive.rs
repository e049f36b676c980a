//! Finds images in the archives of `docker save` and in OCI archives, without unpacking them. Also wraps a tar
//! archive of plain files as an image.

use std::{
    env,
    fs::File,
    io::{self, Write},
};

use protocol::{cluster_image, swarm::Blob, swarm::DeclaredVolumes, wire::Platform};
use serde_json::{Value, json};
use swarm_client::{Error, error::reason};

use super::{
    file_range::{FileRange, can_read_in_place, decompressed},
    tar_index::TarIndex,
};

/// How deep OCI indexes can be nested. The limit ends a cycle.
const NESTING_MAX: usize = 4;

/// The annotations that can name an image in an OCI index. The first has precedence.
const NAME_ANNOTATIONS: [&str; 2] =
    ["io.containerd.image.name", "org.opencontainers.image.ref.name"];

/// Creates a temporary file without a name. It prefers `/var/tmp`, because images are large and `/tmp` is
/// often in memory.
pub(crate) fn scratch_file() -> io::Result<File> {
    let folder = env::var_os("TMPDIR").unwrap_or("/var/tmp".into());
    tempfile::tempfile_in(folder).or_else(|_| tempfile::tempfile())
}

/// The configuration or a layer of an image.
#[derive(Clone, Debug)]
pub(super) struct ArchivedBlob {
    /// The digest of the decompressed data.
    pub(super) digest: String,
    /// The data as the archive has it, which may be compressed.
    pub(super) data: FileRange,
}

impl ArchivedBlob {
    /// Returns the digest and the size with which a push announces this blob to the leader.
    pub(super) fn description(&self) -> Blob {
        Blob { digest: self.digest.clone(), bytes: self.data.bytes }
    }
}

/// One image whose data is in local files.
#[derive(Clone, Debug)]
pub(crate) struct ImageArchive {
    pub(crate) names: Vec<String>,
    pub(crate) platform: Platform,
    pub(crate) volumes: DeclaredVolumes,
    /// The configuration, then the layers.
    pub(super) blobs: Vec<ArchivedBlob>,
}

impl ImageArchive {
    /// Returns the images in a file, or on standard input for `-`. The archive may be compressed.
    pub(super) fn open(path: &str, preferred: &Platform) -> Result<Vec<Self>, Error> {
        let file = open_plain(path)
            .map_err(|error| Error::Failed(format!("cannot read {path}: {}", reason(&error))))?;
        Self::read(file, preferred)
    }

    /// Returns the images in a plain tar archive, at least one. An image for several platforms is read for
    /// the preferred platform if the archive has it.
    pub(super) fn read(file: File, preferred: &Platform) -> Result<Vec<Self>, Error> {
        let tar = TarIndex::read(file).map_err(damaged)?;

        let images = all_images(&tar, preferred).map_err(damaged)?;
        if images.is_empty() {
            return Err(damaged("it has no image"));
        }
        Ok(images)
    }

    /// Wraps a tar archive as the only layer of an image, so that files can reach nodes the way images do.
    pub(crate) fn of_layer(layer: File, platform: &Platform) -> io::Result<Self> {
        let layer = FileRange::whole(layer)?;
        let mut config_file = scratch_file()?;

        let config = json!({
            "os": platform.os,
            "architecture": platform.architecture,
            "config": {},
            "rootfs": { "type": "layers", "diff_ids": [layer.digest()?] },
        });
        write!(config_file, "{config}")?;
        Self::new(FileRange::whole(config_file)?, vec![layer])
    }

    /// Assembles an image without a name. The digests of the layers come from the configuration, which saves
    /// hashing the layers.
    fn new(config: FileRange, layers: Vec<FileRange>) -> io::Result<Self> {
        let json = config.json()?;
        let layer_digests = items(&json["rootfs"]["diff_ids"]);
        if layer_digests.len() != layers.len() {
            return Err(io::Error::other("its configuration names another number of layers"));
        }

        let mut blobs = vec![ArchivedBlob { digest: config.digest()?, data: config }];
        for (digest, data) in layer_digests.iter().zip(layers) {
            blobs.push(ArchivedBlob { digest: text(digest), data });
        }

        let platform =
            Platform { os: text(&json["os"]), architecture: text(&json["architecture"]) };
        let declared = json["config"]["Volumes"].as_object().into_iter().flatten();
        let volumes = DeclaredVolumes::new(declared.map(|(path, _)| path));
        Ok(Self { names: Vec::new(), platform, volumes, blobs })
    }

    /// Returns the digests of the configuration and the layers.
    pub(crate) fn digests(&self) -> impl Iterator<Item = &str> {
        self.blobs.iter().map(|blob| blob.digest.as_str())
    }

    /// Returns the digest of the configuration, which identifies the image with all its layers. The configuration
    /// is always the first blob.
    pub(crate) fn config_digest(&self) -> &str {
        &self.blobs[0].digest
    }
}

/// Returns the error for an unusable archive. The reason is shortened, because it can quote the archive.
pub(super) fn damaged(why: impl ToString) -> Error {
    Error::Failed(format!(
        "the archive is damaged or is not that of an image ({:.200}): create it again with \
         `docker save`",
        why.to_string()
    ))
}

/// Opens an archive for reading at any position. A pipe or a compressed file is first copied to a plain file.
fn open_plain(path: &str) -> io::Result<File> {
    let file = File::open(if path == "-" { "/dev/stdin" } else { path })?;
    if can_read_in_place(&file) {
        return Ok(file);
    }

    let mut copy = scratch_file()?;
    io::copy(&mut decompressed(file)?, &mut copy)?;
    Ok(copy)
}

/// Returns the images that the OCI index of an archive lists, without attestations, which only describe an image.
/// An archive without a usable index is read in Docker's own format.
fn all_images(tar: &TarIndex, preferred: &Platform) -> io::Result<Vec<ImageArchive>> {
    let index = tar.file("index.json").and_then(|file| file.json()).unwrap_or_default();
    let descriptors = items(&index["manifests"]);
    if descriptors.is_empty() {
        return docker_images(tar);
    }

    let mut images = Vec::new();
    for descriptor in descriptors {
        let annotations = &descriptor["annotations"];
        let is_attestation = annotations["io.containerd.manifest.subject"].is_string();
        if !is_attestation {
            let mut image = oci_image(tar, descriptor, preferred, NESTING_MAX)?;
            image.names.extend(annotated_name(annotations));
            images.push(image);
        }
    }
    Ok(images)
}

/// Returns the images that the `manifest.json` of `docker save` lists.
fn docker_images(tar: &TarIndex) -> io::Result<Vec<ImageArchive>> {
    let manifest = tar.file("manifest.json")?.json()?;

    let mut images = Vec::new();
    for entry in items(&manifest) {
        let layer_paths = items(&entry["Layers"]).iter().map(text);
        let mut image = image_at(tar, &text(&entry["Config"]), layer_paths)?;
        image.names = items(&entry["RepoTags"]).iter().map(text).collect();
        images.push(image);
    }
    Ok(images)
}

/// Returns the name of an image in an OCI index. An annotation can also be a bare tag, which is no name.
fn annotated_name(annotations: &Value) -> Option<String> {
    let mut candidates = NAME_ANNOTATIONS.iter().map(|key| text(&annotations[key]));
    candidates.find(|name| name.contains([':', '/']))
}

/// Returns the image that an OCI descriptor points to. If the descriptor points to an index with a variant for each
/// platform, a readable variant is chosen, for `preferred` if possible. `levels_left` limits the nesting of
/// indexes.
fn oci_image(
    tar: &TarIndex,
    descriptor: &Value,
    preferred: &Platform,
    levels_left: usize,
) -> io::Result<ImageArchive> {
    let manifest = tar.file(&blob_path(descriptor))?.json()?;

    if levels_left > 0 {
        // Only an index has `manifests`. Its entries for the platform `unknown` are attestations, not images.
        let variants = items(&manifest["manifests"])
            .iter()
            .filter(|nested| nested["platform"]["os"] != "unknown")
            .map(|nested| oci_image(tar, nested, preferred, levels_left - 1));
        if let Some(best) = variants.max_by_key(|variant| VariantRank::of(variant, preferred)) {
            return best;
        }
    }

    let layer_paths = items(&manifest["layers"]).iter().map(blob_path);
    image_at(tar, &blob_path(&manifest["config"]), layer_paths)
}

/// How well one variant of an image for several platforms serves, from worst to best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum VariantRank {
    /// An index also lists the platforms whose data the archive lacks.
    Unreadable,
    OtherPlatform,
    PreferredPlatform,
}

impl VariantRank {
    /// Ranks the variant of an image for one platform; the highest rank is pushed. An unreadable variant is normal,
    /// because an index can list platforms whose data the archive lacks.
    fn of(variant: &io::Result<ImageArchive>, preferred: &Platform) -> Self {
        match variant {
            Ok(image) if image.platform == *preferred => Self::PreferredPlatform,
            Ok(_) => Self::OtherPlatform,
            Err(_) => Self::Unreadable,
        }
    }
}

/// Returns where an OCI archive has the data of a descriptor: `blobs/sha256/HEX`.
fn blob_path(descriptor: &Value) -> String {
    format!("blobs/{}", text(&descriptor["digest"]).replace(':', "/"))
}

/// Returns the image whose configuration and layers are at these paths. If the configuration's file is named after
/// a digest, its content must have that digest. The layers are verified later, by the leader.
fn image_at(
    tar: &TarIndex,
    config_path: &str,
    layer_paths: impl Iterator<Item = String>,
) -> io::Result<ImageArchive> {
    let config = tar.file(config_path)?;
    let layers = layer_paths.map(|path| tar.file(&path)).collect::<io::Result<_>>()?;
    let image = ImageArchive::new(config, layers)?;

    if digest_in_path(config_path).is_some_and(|expected| expected != image.config_digest()) {
        return Err(io::Error::other("its configuration has changed"));
    }
    Ok(image)
}

/// Returns the digest that a file is named after, as in `HEX.json`, `sha256:HEX` or `blobs/sha256/HEX`.
fn digest_in_path(path: &str) -> Option<String> {
    let hex = path.trim_end_matches(".json").rsplit(['/', ':']).next()?;
    let digest = format!("sha256:{hex}");

    let is_valid = cluster_image::hex(&digest).is_some();
    is_valid.then_some(digest)
}

/// Returns the items of a JSON array. A missing value, or one of another type, has none.
fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns a JSON string. A missing value, or one of another type, is empty.
fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

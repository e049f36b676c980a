//! `image ls`.

use std::cmp::Reverse;

use protocol::{
    cluster_image::PREFIX,
    swarm::{ImageList, ImageRequest, StoredImage},
};
use serde_json::{Value, json};
use swarm_client::{Client, Error};

use super::push::{platform_name, size};
use crate::{
    output::{Format, json},
    text::{
        self, Page, human,
        table::{Layout, Table},
    },
};

const COLUMNS: [&str; 8] =
    ["Name", "Tags", "Digest", "Platform", "Size", "Pushed", "Copies", "Used by"];

/// Lists the images of the cluster by name, the newest version first, and says how much of the quota they use.
pub(super) async fn print(client: &Client, format: Format) -> Result<(), Error> {
    let request = ImageRequest { with_users: true, ..Default::default() };
    let mut list = client.stored_images(request).await?;
    list.images.sort_by_key(|image| {
        let newest_first = image.pushed_at.map(|time| Reverse((time.seconds, time.nanos)));
        (image.name.clone(), newest_first)
    });

    if format == Format::Json {
        let objects: Vec<_> = list.images.iter().map(|image| json_object(image, &list)).collect();
        return json::print(&objects);
    }

    text::print(&table(&list))?;
    let used = size(list.used_bytes);
    let quota = size(list.quota_bytes);
    text::report_line(format!("{used} of the quota of {quota} are used"));
    Ok(())
}

/// Returns the table of `image ls`, with a row for each image. The number of holders says how many managers have a
/// copy.
fn table(list: &ImageList) -> Page {
    let mut table = Table::new(&COLUMNS);
    for image in &list.images {
        table.row(&[
            &format!("{PREFIX}{}", image.name),
            &image.tags.join(","),
            &image.digest,
            &image.platform.as_ref().map(platform_name).unwrap_or_default(),
            &size(image.bytes()),
            &human::relative(&image.pushed_at.unwrap_or_default(), &text::now()),
            &image.holders.len().to_string(),
            used_by(image, list),
        ]);
    }
    table.align(Layout::LIST)
}

/// Returns the columns of an image for `--format json`, with its exact size and time. `copies` counts the managers
/// that have the image.
fn json_object(image: &StoredImage, list: &ImageList) -> Value {
    json!({
        "name": format!("{PREFIX}{}", image.name),
        "tags": image.tags,
        "digest": image.digest,
        "platform": image.platform.as_ref().map(platform_name).unwrap_or_default(),
        "bytes": image.bytes(),
        "pushed_at": image.pushed_at.unwrap_or_default().to_string(),
        "copies": image.holders.len(),
        "used_by": used_by(image, list),
    })
}

/// Returns the leader's description of what needs an image; empty if the image is unused.
fn used_by<'l>(image: &StoredImage, list: &'l ImageList) -> &'l str {
    list.users.get(&image.key()).map_or("", String::as_str)
}

//! The names and labels of secrets, configs, extensions and resources: their flags, and how they are shown.

use std::collections::BTreeMap;

use clap::Args;
use protocol::wire::{Annotations, Meta};
use swarm_client::Error;

use crate::{
    text::{self, Page, human},
    value::{self, List},
};

/// The labels of a new object.
#[derive(Args)]
pub(crate) struct NewLabels {
    /// Labels (key=value)
    #[arg(short, long, allow_hyphen_values = true, value_parser = value::pairs)]
    label: Option<Vec<List>>,
}

impl NewLabels {
    /// Returns the annotations of an object with this name.
    pub(crate) fn named(&self, name: String) -> Result<Annotations, Error> {
        let labels = value::labels(&List::join(self.label.as_deref()).unwrap_or_default())?;
        Ok(Annotations { name, labels, ..Annotations::default() })
    }
}

/// The flags that change labels.
#[derive(Args)]
pub(crate) struct LabelEdits {
    /// Add labels, or change their values (key=value)
    #[arg(long, allow_hyphen_values = true, value_parser = value::pairs)]
    label_add: Option<Vec<List>>,
    /// Remove labels (key)
    #[arg(long, allow_hyphen_values = true)]
    label_rm: Option<Vec<List>>,
}

impl LabelEdits {
    /// Checks the flags, and returns a function that applies them and says whether a label has changed.
    pub(crate) fn checked(
        &self,
    ) -> Result<impl Fn(&mut BTreeMap<String, String>) -> Result<bool, Error> + use<>, Error> {
        let added = value::labels(&List::join(self.label_add.as_deref()).unwrap_or_default())?;
        let removed = List::join(self.label_rm.as_deref()).unwrap_or_default();
        Ok(move |labels: &mut BTreeMap<String, String>| {
            let before = labels.clone();
            value::remove_labels(labels, &removed)?;
            labels.extend(added.clone());
            Ok(*labels != before)
        })
    }
}

/// Returns the name in the annotations of an object.
pub(crate) fn name(annotations: Option<&Annotations>) -> &str {
    annotations.map_or("", |annotations| &annotations.name)
}

/// Returns how long ago an object was created.
pub(crate) fn age(meta: Option<&Meta>) -> String {
    let created = meta.and_then(|meta| meta.created_at.as_ref());
    created.map(|time| human::relative(time, &text::now())).unwrap_or_default()
}

/// Returns the first lines of an object's page, not aligned yet.
pub(crate) fn page_head(id: &str, annotations: Option<&Annotations>, meta: Option<&Meta>) -> Page {
    let mut page = Page::default();
    page.field("ID", id);
    page.field("Name", name(annotations));
    if let Some(annotations) = annotations.filter(|annotations| !annotations.labels.is_empty()) {
        page.heading("Labels");
        for (key, value) in &annotations.labels {
            page.field(format!("  {key}"), value);
        }
    }
    if let Some(created) = meta.and_then(|meta| meta.created_at.as_ref()) {
        page.field("Created", human::absolute(created));
    }
    page
}

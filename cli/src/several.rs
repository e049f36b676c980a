//! Commands for several objects: one that fails does not stop the others.

use crate::{output::Format, text};
use swarm_client::Error;

/// Runs `act` for each item, then returns all errors as one.
pub(crate) async fn for_each<T>(
    items: impl IntoIterator<Item = T>,
    mut act: impl AsyncFnMut(T) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut errors = Vec::new();
    for item in items {
        errors.extend(act(item).await.err());
    }
    Error::combined(errors)
}

/// Shows the page of each object. An empty line separates pages for people.
pub(crate) async fn show_each<'n>(
    names: &'n [String],
    format: Format,
    mut show: impl AsyncFnMut(&'n str) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut left = names.len();
    for_each(names, async |name: &'n String| {
        left -= 1;
        show(name.as_str()).await?;
        if left == 0 || format != Format::Table { Ok(()) } else { text::print_line("") }
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn all_items_are_tried_and_all_errors_reported() {
        let mut tried = Vec::new();
        let outcome = for_each([1, 2, 3, 4], async |item| {
            tried.push(item);
            if item % 2 == 0 { Ok(()) } else { Err(Error::usage(format!("{item} is odd"))) }
        });
        assert_eq!(outcome.await.unwrap_err().to_string(), "1 is odd; 3 is odd");
        assert_eq!(tried, [1, 2, 3, 4]);
        let outcome = for_each(["a"], async |item| Err(Error::usage(item))).await;
        assert!(matches!(outcome, Err(Error::Usage(text)) if text == "a"), "it stays as it is");
        for_each([(); 2], async |()| Ok(())).await.unwrap();
    }
}

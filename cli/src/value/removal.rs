//! Flags that take items out of a list: those that remove some, and those that replace all.

use std::collections::{BTreeMap, BTreeSet};

use super::Invalid;

/// The maximum number of present items that an error names.
const NAMED_ITEMS_MAX: usize = 20;

/// Removes the items that the values of `flag` name, by their `key` or as `is_named` decides. If a
/// value names no item, nothing is removed.
pub(crate) fn remove<T>(
    flag: &str,
    list: &mut Vec<T>,
    texts: &[String],
    key: impl Fn(&T) -> String,
    is_named: impl Fn(&str, &T) -> bool,
) -> Result<(), Invalid> {
    let is_named = |text: &str, item: &T| key(item) == text || is_named(text, item);
    if let Some(text) = texts.iter().find(|text| !list.iter().any(|item| is_named(text, item))) {
        let mut present: Vec<_> = list.iter().take(NAMED_ITEMS_MAX).map(&key).collect();
        if list.len() > NAMED_ITEMS_MAX {
            present.push(format!("and {} more", list.len() - NAMED_ITEMS_MAX));
        }
        let present = if list.is_empty() { "no items".to_owned() } else { present.join(", ") };
        return Err(Invalid::new(format!(
            "--{flag} {text} matches nothing: the list has {present}"
        )));
    }
    list.retain(|item| !texts.iter().any(|text| is_named(text, item)));
    Ok(())
}

/// Removes the labels that the values of `--label-rm` name, as `key` or `key=value`.
pub(crate) fn remove_labels(
    labels: &mut BTreeMap<String, String>,
    texts: &[String],
) -> Result<(), Invalid> {
    let mut pairs = Vec::from_iter(labels.clone());
    let is_named = |text: &str, (key, value): &(String, String)| text == format!("{key}={value}");
    remove("label-rm", &mut pairs, texts, |(key, _)| key.clone(), is_named)?;
    *labels = pairs.into_iter().collect();
    Ok(())
}

/// Returns the warning for a flag that replaces a list, if items are lost. `adder` is the flag that
/// keeps them, if one exists.
pub(crate) fn dropped_warning(
    flag: &str,
    adder: Option<&str>,
    before: impl IntoIterator<Item = String>,
    after: impl IntoIterator<Item = String>,
) -> Option<String> {
    let after = BTreeSet::from_iter(after);
    let dropped: Vec<_> = before.into_iter().filter(|key| !after.contains(key)).collect();
    let remedy = match adder {
        Some(adder) => format!("use --{adder} to keep the other items"),
        None => "repeat the items that should stay".to_owned(),
    };
    (!dropped.is_empty()).then(|| {
        format!("--{flag} replaces the whole list and drops {}: {remedy}", dropped.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_removed_by_key_or_pair_and_unknown_ones_are_errors() {
        let removed = |count: usize, texts: &[&str]| {
            let mut labels = (0..count).map(|index| (format!("k{index}"), "v".into())).collect();
            let texts: Vec<_> = texts.iter().map(|text| (*text).to_owned()).collect();
            let outcome = remove_labels(&mut labels, &texts).map_err(|error| error.to_string());
            outcome.map(|()| Vec::from_iter(labels.into_keys()))
        };
        assert_eq!(removed(3, &["k0", "k0", "k2=v"]).unwrap(), ["k1"]);
        let error = removed(2, &["k0", "k1=w"]).unwrap_err();
        assert_eq!(error, "--label-rm k1=w matches nothing: the list has k0, k1");
        assert!(removed(0, &["a"]).unwrap_err().ends_with("the list has no items"));
        assert!(removed(25, &["a"]).unwrap_err().ends_with(", and 5 more"));
    }
}

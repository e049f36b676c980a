//! The keys of `x-swarm`, and the words that look like `x-swarm` or like its setting `protect`.

use protocol::settings::SERVICE;

pub(crate) const EXTENSION_KEY: &str = "x-swarm";

pub(crate) const PROTECT_KEY: &str = "protect";

/// The keys of the top-level `x-swarm`.
pub(crate) const PROJECT_KEYS: [&str; 2] = ["files", PROTECT_KEY];

/// The key of a service's group. It becomes a label, so that a change replaces no task.
pub(crate) const GROUP_KEY: &str = "group";

/// The key that says how a service is backed up, and the keys below it.
pub(crate) const BACKUP_KEY: &str = "backup";
pub(crate) const WRITERS_KEY: &str = "writers";
pub(crate) const DUMP_KEY: &str = "dump";

/// `x-swarm` in the form that [`letters`] returns.
const EXTENSION_LETTERS: &str = "xswarm";

/// How much of a word is compared. The comparison is quadratic, and no key is this long.
const COMPARED_CHARS_MAX: usize = 100;

/// Returns the keys of the `x-swarm` of a service.
pub(crate) fn service_keys() -> Vec<String> {
    let names = SERVICE.iter().flat_map(|setting| setting.names()).chain([BACKUP_KEY, GROUP_KEY]);
    names.map(|name| name.replace('-', "_")).collect()
}

/// Whether a key is `x-swarm` or a near miss, such as `x-Swarm`, `x_swarm` or `x-swam`.
pub(crate) fn resembles_extension(key: &str) -> bool {
    // Without a space after the colon, `x-swarm:{protect: true}` has the key `x-swarm:{protect`.
    let name = key.split([':', '.']).next().unwrap_or(key);

    is_one_slip_from(&letters(name), EXTENSION_LETTERS)
}

/// Whether a key begins like `x-swarm`, as `x-swarmctl` and `x-swarm-settings` do.
pub(crate) fn begins_like_extension(key: &str) -> bool {
    letters(key).starts_with(EXTENSION_LETTERS)
}

/// Whether a word is `protect` or a near miss, such as `Protect`, `protection` or `portect`.
pub(crate) fn resembles_protect(word: &str) -> bool {
    let word = letters(word);

    // It differs by one letter, but is a common word in compose files.
    if word.starts_with("project") {
        return false;
    }
    word.starts_with(PROTECT_KEY)
        || is_one_slip_from(&word, PROTECT_KEY)
        || is_one_slip_from(&word, "protected")
}

/// Whether any word of a key resembles `protect`, as in `protect:true` and `is_protected`.
pub(crate) fn names_protection(key: &str) -> bool {
    words(key).any(resembles_protect)
}

pub(crate) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_alphabetic()).filter(|word| !word.is_empty())
}

/// Says how to protect a project. `written` is the key or the text with which the user has tried that.
pub(crate) fn protection_advice(written: &str) -> String {
    let advice = "to protect the project, write `x-swarm: {protect: true}` at the top level";

    if written.contains(':') {
        return format!("{advice}, with a space after each colon");
    }
    advice.to_owned()
}

/// Returns what to write instead of an unknown key, if the key looks like `x-swarm` or `protect`.
pub(crate) fn advice_for_key(key: &str) -> Option<String> {
    if names_protection(key) {
        return Some(protection_advice(key));
    }
    resembles_extension(key).then(|| format!("did you mean `{EXTENSION_KEY}`?"))
}

/// Returns the letters and digits of a text in lower case.
fn letters(text: &str) -> String {
    let kept = text.chars().filter(|character| character.is_alphanumeric());
    kept.take(COMPARED_CHARS_MAX).flat_map(char::to_lowercase).collect()
}

/// Whether a word differs from another by at most one wrong, missing or extra letter, or two swapped ones.
fn is_one_slip_from(word: &str, intended: &str) -> bool {
    strsim::damerau_levenshtein(word, intended) <= 1
}

//! Searches and filters the texts of users and tasks.

const JOIN_TOKEN_PREFIX: &str = "SWMTKN-";
const UNLOCK_KEY_PREFIX: &str = "SWMKEY-";

/// Whether each word of a search is in one of the texts, ignoring case. An empty search matches
/// everything.
pub(crate) fn has_words(search: &str, texts: &[&str]) -> bool {
    search
        .split_whitespace()
        .map(str::to_lowercase)
        .all(|word| texts.iter().any(|text| text.to_lowercase().contains(&word)))
}

/// Hides join tokens and unlock keys, wherever users or tasks have put them, and replaces the
/// characters that control or reorder text.
pub(crate) fn filtered(page: &str) -> String {
    let page = page.replace(can_disguise_text, "\u{fffd}");
    let page = hide_tokens(&page, JOIN_TOKEN_PREFIX);
    hide_tokens(&page, UNLOCK_KEY_PREFIX)
}

/// Whether a character can make text look different from what it says. Line breaks and tabs cannot.
fn can_disguise_text(character: char) -> bool {
    let is_control = character.is_control() && !matches!(character, '\n' | '\t');
    let changes_direction = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    is_control || changes_direction
}

/// Replaces each token that begins with `prefix` with `(hidden)`.
fn hide_tokens(text: &str, prefix: &str) -> String {
    let is_of_token =
        |character: char| character.is_ascii_alphanumeric() || "-+/".contains(character);

    let mut parts = text.split(prefix);
    let mut hidden = parts.next().unwrap_or_default().to_owned();
    for after_prefix in parts {
        hidden.push_str("(hidden)");
        hidden.push_str(after_prefix.trim_start_matches(is_of_token));
    }
    hidden
}

#[cfg(test)]
mod tests {
    use super::filtered;

    #[test]
    fn join_tokens_and_unlock_keys_are_hidden() {
        assert_eq!(filtered("a SWMTKN-1-ab-c<b>SWMKEY-1-x+/y "), "a (hidden)<b>(hidden) ");
    }

    #[test]
    fn carriage_return_and_direction_override_are_replaced_but_newline_stays() {
        // U+202E reverses the direction of text, and U+FFFD is the replacement character.
        assert_eq!(filtered("\r\u{202e}\n"), "\u{fffd}\u{fffd}\n");
    }
}

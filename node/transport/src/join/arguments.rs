//! Reads what an operator passes to join a cluster, and keeps tokens out of error texts.

use std::ffi::OsStr;

use clap::{Arg, Command, builder::TypedValueParser, error::ErrorKind};
use protocol::{address::Address, text_file::BYTE_ORDER_MARK, token::JoinToken};

/// The port of the remote API, unless an address names another one.
pub const DEFAULT_PORT: u16 = 4242;

/// The start of every token.
const TOKEN_PREFIX: &str = "SWMTKN";

/// Removes what copying and files add around a value.
pub fn trimmed(text: &str) -> &str {
    text.trim_matches(|one: char| one.is_whitespace() || one == BYTE_ORDER_MARK)
}

/// Parses the address of a manager, whose port is optional.
pub fn manager_address(text: &str) -> Result<String, String> {
    let text = trimmed(text);
    // It is a valid host name, which would go to the name servers and into the log.
    if is_like_token(text) {
        return Err("expected the address of a manager, not a join token".to_owned());
    }
    let forms =
        [text.to_owned(), format!("{text}:{DEFAULT_PORT}"), format!("[{text}]:{DEFAULT_PORT}")];
    let address = forms.into_iter().find(|form| form.parse::<Address>().is_ok());
    address
        .ok_or_else(|| format!("expected HOST or HOST:PORT, for example 10.0.0.1:{DEFAULT_PORT}"))
}

/// Parses a join token. Unlike clap's own parsers, it does not repeat a wrong value: a token with a
/// typing error still contains most of the secret.
#[derive(Clone)]
pub struct JoinTokenParser;

impl TypedValueParser for JoinTokenParser {
    type Value = JoinToken;

    fn parse_ref(
        &self,
        _: &Command,
        flag: Option<&Arg>,
        value: &OsStr,
    ) -> Result<JoinToken, clap::Error> {
        trimmed(&value.to_string_lossy()).parse().map_err(|error| {
            let flag = flag.and_then(Arg::get_long).unwrap_or_default();
            let text = format!(
                "--{flag}: {error}; `swarmctl cluster inspect default` shows the tokens on a manager"
            );
            clap::Error::raw(ErrorKind::ValueValidation, text)
        })
    }
}

fn is_like_token(word: &str) -> bool {
    word.to_ascii_uppercase().contains(TOKEN_PREFIX)
}

/// Replaces the tokens in a text, such as one that was passed without its flag.
pub fn without_tokens(text: &str) -> String {
    let is_separator = |one: char| !one.is_ascii_alphanumeric() && one != '-';
    let hide = |part: &str| match is_like_token(part) {
        true => format!("<join token>{}", &part[part.trim_end_matches(is_separator).len()..]),
        false => part.to_owned(),
    };
    text.split_inclusive(is_separator).map(hide).collect()
}

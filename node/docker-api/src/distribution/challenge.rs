//! Reads how a registry wants its clients to authenticate.

use std::collections::BTreeMap;

use http::HeaderMap;

/// The parameters of a challenge, such as `realm`, by their names in lower case.
pub(super) type ChallengeParameters = BTreeMap<String, String>;

/// Returns the parameters of the first `Bearer` challenge in the headers of a response.
pub(super) fn bearer_challenge(headers: &HeaderMap) -> Option<ChallengeParameters> {
    let challenges = headers.get_all("www-authenticate");
    challenges.iter().find_map(|header| parse_bearer(header.to_str().ok()?))
}

/// Finds the `Bearer` challenge in one header, which can offer several schemes.
fn parse_bearer(header: &str) -> Option<ChallengeParameters> {
    // Some registries omit required quotes, so an invalid header is parsed again with quotes added.
    let quoted = quote_values(header);
    let challenges = http_auth::parse_challenges(header)
        .or_else(|_| http_auth::parse_challenges(&quoted))
        .ok()?;
    let bearer =
        challenges.iter().find(|challenge| challenge.scheme.eq_ignore_ascii_case("bearer"))?;

    let parameters = bearer.params.iter();
    Some(parameters.map(|(name, value)| (name.to_lowercase(), value.to_unescaped())).collect())
}

/// Quotes the bare values in a header. Some registries leave out the quotes that a URL needs.
fn quote_values(header: &str) -> String {
    let parts = header.split(',').map(|part| match part.split_once('=') {
        Some((name, value)) if !part.contains('"') => format!("{name}=\"{}\"", value.trim()),
        Some(_) | None => part.to_owned(),
    });
    Vec::from_iter(parts).join(",")
}

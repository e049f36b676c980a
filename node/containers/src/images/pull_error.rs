//! Decides whether a pull that has failed may succeed later.

use actors_agent::agent::traits::ExecutorError;
use http::StatusCode;

use crate::engine::EngineError;

/// Statuses that no retry changes: the image does not exist, or access to it is denied.
const FINAL_STATUSES: [StatusCode; 3] =
    [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN, StatusCode::NOT_FOUND];

/// Statuses of an engine or a registry that is overloaded or down.
const TEMPORARY_STATUSES: [StatusCode; 5] = [
    StatusCode::REQUEST_TIMEOUT,
    StatusCode::TOO_MANY_REQUESTS,
    StatusCode::BAD_GATEWAY,
    StatusCode::SERVICE_UNAVAILABLE,
    StatusCode::GATEWAY_TIMEOUT,
];

/// The words of engines and registries for the final statuses, in lower case.
const FINAL_REASONS: [&str; 14] = [
    ": denied",
    ": not found",
    "access denied",
    "access to the resource is denied",
    "authentication required",
    "incorrect username or password",
    "insufficient_scope",
    "manifest unknown",
    "name unknown",
    "no basic auth credentials",
    "no match for platform",
    "no matching manifest",
    "repository does not exist",
    "unauthorized",
];

/// Returns the error of a task. Without `has_credentials`, the next pull may have those that this
/// one lacked.
pub(crate) fn pull_error(image: &str, error: &EngineError, has_credentials: bool) -> ExecutorError {
    match error {
        EngineError::Refused { status, message }
            if has_credentials && is_final(image, *status, message) =>
        {
            ExecutorError::Failed(error.to_string())
        }
        EngineError::Refused { .. } | EngineError::Unreachable { .. } => {
            ExecutorError::Temporary(error.to_string())
        }
    }
}

/// The engine's status decides. For most errors of registries that is 500: then the registry's
/// status in the text decides, and at last its words.
fn is_final(image: &str, status: u16, message: &str) -> bool {
    if status == 400 || FINAL_STATUSES.iter().any(|known| *known == status) {
        return true;
    }
    if TEMPORARY_STATUSES.iter().any(|known| *known == status) {
        return false;
    }
    // The image and URLs can contain any word.
    let words = message.split_whitespace().map(|word| {
        let is_name = word.contains('/') || word.trim_matches(['"', ':']) == image;
        if is_name { ":" } else { word }
    });
    let text = format!(": {}", Vec::from_iter(words).join(" ").to_lowercase());
    // A status contains a space, so it is no part of a name.
    let whole = message.to_lowercase();
    let has_status = |status: &StatusCode| whole.contains(&status.to_string().to_lowercase());
    if TEMPORARY_STATUSES.iter().chain([&StatusCode::INTERNAL_SERVER_ERROR]).any(has_status) {
        return false;
    }
    FINAL_STATUSES.iter().any(has_status) || FINAL_REASONS.iter().any(|part| text.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_decides_before_the_text_and_case_does_not_matter() {
        let head = |status: &str| {
            format!(
                "failed to resolve reference \"r.test/app:1\": unexpected status from HEAD request \
                 to https://r.test/v2/app/manifests/1: {status}"
            )
        };
        for (status, message, expected) in [
            (400, "invalid reference format", true),
            (401, "error from registry: no", true),
            (403, "error from registry: no", true),
            (404, "", true),
            (429, "unauthorized clients have a rate limit", false),
            (503, "upstream: not found", false),
            (500, &head("401 Unauthorized"), true),
            (500, &head("403 Forbidden"), true),
            (500, &head("403 FORBIDDEN"), true),
            (500, "error parsing HTTP 403 response body: <h1>403 Forbidden</h1>", true),
            (500, &head("404 Not Found"), true),
            (500, &head("429 Too Many Requests"), false),
            (500, &head("503 Service Unavailable: backend: not found"), false),
            (500, "failed to resolve reference \"r.test/app:1\": r.test/app:1: not found", true),
            (500, "DENIED: Permission to download is missing", true),
            (500, "error from registry: Manifest Unknown", true),
            (500, "no match for platform in manifest", true),
            (500, "Get \"https://r.test/v2/unauthorized/manifests/1\": i/o timeout", false),
            (500, "pull of unauthorized:1: connection reset by peer", false),
            (500, "open /var/lib/docker/tmp/x: permission denied", false),
        ] {
            assert_eq!(is_final("unauthorized:1", status, message), expected, "{status} {message}");
        }
    }

    #[test]
    fn denial_without_the_stored_credentials_is_not_final() {
        let message = "pull access denied for private".to_owned();
        let denied = EngineError::Refused { status: 404, message };
        assert!(matches!(pull_error("private", &denied, true), ExecutorError::Failed(_)));
        assert!(matches!(pull_error("private", &denied, false), ExecutorError::Temporary(_)));
    }
}

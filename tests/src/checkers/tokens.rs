//! CA-4: no node joins without a valid token, and a rotated token is invalid as soon as the rotation is
//! committed.

use actors::{control, store::View};

use crate::{cluster::Cluster, counts::Counts};

/// Whether a token is not among the newest committed ones that any member knows. It never becomes valid
/// again.
pub fn is_void(cluster: &Cluster, token: &str) -> bool {
    cluster.newest_view().is_some_and(|view| !lets_in(&view, token))
}

fn lets_in(view: &View, token: &str) -> bool {
    let Some(cluster) = view.default_cluster() else { return true };
    let tokens = cluster.root_ca.join_tokens.iter();
    tokens.into_iter().any(|tokens| tokens.manager == token || tokens.worker == token)
}

/// Compares the outcome of a request with the validity that its token had before.
pub fn check<T>(is_void: bool, outcome: &Option<Result<T, control::Error>>, counts: &Counts) {
    let is_in = matches!(outcome, Some(Ok(_)));
    assert!(!(is_void && is_in), "tokens: a token that is void has admitted a node");
    if is_void && outcome.is_some() {
        counts.count("check: no join without a token");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "tokens: a token that is void has admitted a node")]
    fn join_with_void_token_is_found() {
        let counts = Counts::default();
        check(false, &Some(Ok(())), &counts);
        check::<()>(true, &None, &counts);
        check(true, &Some(Ok(())), &counts);
    }
}

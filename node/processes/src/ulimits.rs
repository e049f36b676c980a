//! Translates the ulimits of a spec.

use node_shim::Ulimit;
use protocol::wire::container_spec;

use super::unsupported_spec::UnsupportedSpec;

/// Returns the ulimits of a task, and `usual` unless the spec sets the same one.
pub(super) fn ulimits(
    limits: &[container_spec::Ulimit],
    usual: Option<&Ulimit>,
) -> Result<Vec<Ulimit>, UnsupportedSpec> {
    let mut found = limits.iter().map(ulimit).collect::<Result<Vec<_>, _>>()?;
    found.extend(usual.filter(|usual| limits.iter().all(|set| set.name != usual.name)).cloned());
    Ok(found)
}

/// Converts a ulimit; -1 means no limit.
fn ulimit(limit: &container_spec::Ulimit) -> Result<Ulimit, UnsupportedSpec> {
    let name = limit.name.clone();
    if !Ulimit::is_known(&name) {
        return Err(UnsupportedSpec::Ulimit(name));
    }
    let value = |value: i64| match value {
        -1 => Some(Ulimit::INFINITE),
        value => u64::try_from(value).ok(),
    };
    match (value(limit.soft), value(limit.hard)) {
        (Some(soft), Some(hard)) if soft <= hard => Ok(Ulimit { name, soft, hard }),
        (Some(_) | None, Some(_) | None) => Err(UnsupportedSpec::UlimitValues(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ulimits_by_name() {
        #[track_caller]
        fn check(name: &str, soft: i64, hard: i64, expected: Result<(u64, u64), UnsupportedSpec>) {
            let limit = container_spec::Ulimit { name: name.into(), soft, hard };
            let expected = expected.map(|(soft, hard)| Ulimit { name: name.into(), soft, hard });
            assert_eq!(ulimits(&[limit], None), expected.map(|limit| vec![limit]));
        }
        check("nofile", 100, 200, Ok((100, 200)));
        check("core", 0, -1, Ok((0, u64::MAX)));
        check("stack", -1, -1, Ok((u64::MAX, u64::MAX)));
        let wrong = || Err(UnsupportedSpec::UlimitValues("nproc".into()));
        check("nproc", 2, 1, wrong());
        check("nproc", -1, 1, wrong());
        check("nproc", -2, -1, wrong());
        check("files", 1, 1, Err(UnsupportedSpec::Ulimit("files".into())));
    }
}

//! Our rules in the chain `FORWARD` of iptables. Like the engine's, they follow `DOCKER-USER` and the isolation of
//! bridges, and precede the rules of the administrator.

/// An accept in our table cannot overrule the policy DROP that engines give iptables' chain `FORWARD`.
/// The engine has rules for its bridge too, but does not restore them after a flush.
const FORWARD_RULES: [&str; 4] = [
    "-o swarm0 -m conntrack --ctstate DNAT -j ACCEPT",
    "-i swarm0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
    "-i swarm_gateway ! -o swarm_gateway -j ACCEPT",
    "-o swarm_gateway -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
];

/// Returns the input of `iptables-restore` for the output of `iptables -S FORWARD`; none if the chain is right.
pub(crate) fn changes(listed: &str, is_allowed: bool) -> Option<String> {
    let rules = Vec::from_iter(listed.lines().filter_map(|line| line.strip_prefix("-A FORWARD ")));
    let (own, others): (Vec<&str>, Vec<_>) =
        rules.iter().partition(|rule| FORWARD_RULES.contains(rule));
    let early =
        Vec::from_iter(rules[after_engine(&rules)..].iter().take_while(|rule| is_harmless(rule)));
    let is_right = match is_allowed {
        true => {
            own.len() == FORWARD_RULES.len()
                && FORWARD_RULES.iter().all(|rule| early.contains(&rule))
        }
        false => own.is_empty(),
    };
    let position = after_engine(&others) + 1;
    let deleted = own.iter().map(|rule| format!("-D FORWARD {rule}\n"));
    let added = FORWARD_RULES
        .iter()
        .filter(|_| is_allowed)
        .map(|rule| format!("-I FORWARD {position} {rule}\n"));
    (!is_right).then(|| format!("*filter\n{}COMMIT\n", String::from_iter(deleted.chain(added))))
}

/// The number of rules up to the last jump that every packet makes to a chain of the engine.
fn after_engine(rules: &[&str]) -> usize {
    rules.iter().rposition(|rule| rule.starts_with("-j DOCKER-")).map_or(0, |last| last + 1)
}

/// Whether a rule refuses none of our packets. The engine inserts such rules for each bridge.
fn is_harmless(rule: &str) -> bool {
    match Vec::from_iter(rule.split(' '))[..] {
        ["-i", from, "-o", to, "-j", "DROP"] => from == to,
        [.., "-j", "ACCEPT" | "DOCKER"] => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::subsequence};

    use super::*;

    const OTHERS: [&str; 5] = [
        "-j DOCKER-USER",
        "-j DOCKER-ISOLATION-STAGE-1",
        "-i b -o b -j DROP",
        "-j ufw-before-forward",
        "-j REJECT",
    ];

    /// Does what iptables does, and returns whether anything has changed.
    fn repair(chain: &mut Vec<String>, is_allowed: bool) -> bool {
        let listed = String::from_iter(chain.iter().map(|rule| format!("-A FORWARD {rule}\n")));
        let Some(text) = changes(&listed, is_allowed) else { return false };
        for line in text.lines() {
            if let Some(rule) = line.strip_prefix("-D FORWARD ") {
                chain.remove(chain.iter().position(|it| it == rule).unwrap());
            } else if let Some((position, rule)) =
                line.strip_prefix("-I FORWARD ").and_then(|it| it.split_once(' '))
            {
                chain.insert(position.parse::<usize>().unwrap() - 1, rule.to_owned());
            }
        }
        true
    }

    #[test]
    fn rules_move_between_the_chains_of_the_engine_and_those_of_the_administrator() {
        let mut chain = Vec::from_iter(OTHERS.into_iter().chain(FORWARD_RULES).map(str::to_owned));
        repair(&mut chain, true);
        assert!(chain[..2] == OTHERS[..2] && chain[6..] == OTHERS[2..], "{chain:?}");
        chain.insert(2, OTHERS[2].to_owned());
        assert!(!repair(&mut chain, true), "a new bridge moves nothing");
    }

    proptest! {
        #[test]
        fn one_repair_is_enough_and_other_rules_stay(
            rules in subsequence([&OTHERS[..], &FORWARD_RULES, &FORWARD_RULES].concat(), 0..=13).prop_shuffle(),
        ) {
            let mut chain = Vec::from_iter(rules.iter().map(|it| it.to_string()));
            repair(&mut chain, true);
            prop_assert!(!repair(&mut chain, true));
            repair(&mut chain, false);
            prop_assert_eq!(chain, Vec::from_iter(rules.into_iter().filter(|it| OTHERS.contains(it))));
        }
    }
}

//! Our rules in the chain `FORWARD` of iptables. Like the engine's, they follow `DOCKER-USER` and the isolation of
//! bridges, and precede the rules of the administrator.

/// An accept in our table cannot overrule the policy DROP that engines give iptables' chain `FORWARD`.
/// The engine has rules for its bridge too, but does not restore them after a flush. Ours differ from those, or the engine
/// would delete them with its network, as in `docker network prune`.
const FORWARD_RULES: [&str; 4] = [
    "-o swarm0 -m conntrack --ctstate DNAT -j ACCEPT",
    "-i swarm0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
    "-i swarm_gateway ! -o swarm_gateway -m conntrack --ctstate NEW,RELATED,ESTABLISHED -j ACCEPT",
    "! -i swarm_gateway -o swarm_gateway -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
];

/// Whether the chain should have our rules.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ForwardRules {
    Present,
    Absent,
}

/// Returns the input of `iptables-restore` that corrects the chain, or `None` if the chain is
/// right. `listed` is the output of `iptables -S FORWARD`.
pub(crate) fn changes(listed: &str, wanted: ForwardRules) -> Option<String> {
    let rules = Vec::from_iter(listed.lines().filter_map(|line| line.strip_prefix("-A FORWARD ")));
    let (own, others): (Vec<&str>, Vec<_>) =
        rules.iter().partition(|rule| FORWARD_RULES.contains(rule));
    let is_right = match wanted {
        ForwardRules::Present => own.len() == FORWARD_RULES.len() && has_own_rules_in_place(&rules),
        ForwardRules::Absent => own.is_empty(),
    };
    if is_right {
        return None;
    }

    // iptables cannot move a rule, so all of ours are deleted, and inserted again if they are
    // wanted.
    let mut commands = String::from_iter(own.iter().map(|rule| format!("-D FORWARD {rule}\n")));
    if wanted == ForwardRules::Present {
        // iptables counts rules from one.
        let position = after_engine(&others) + 1;
        commands.extend(FORWARD_RULES.map(|rule| format!("-I FORWARD {position} {rule}\n")));
    }
    Some(format!("*filter\n{commands}COMMIT\n"))
}

/// Whether all our rules follow the engine's chains, and precede every rule that may refuse our
/// packets.
fn has_own_rules_in_place(rules: &[&str]) -> bool {
    let later_rules = rules[after_engine(rules)..].iter();
    let always_reached = Vec::from_iter(later_rules.take_while(|rule| is_harmless(rule)));
    FORWARD_RULES.iter().all(|rule| always_reached.contains(&rule))
}

/// Returns the index after the last unconditional jump to a chain of the engine, such as
/// `-j DOCKER-USER`, or 0 without such a jump. Our rules belong at that index.
fn after_engine(rules: &[&str]) -> usize {
    rules.iter().rposition(|rule| rule.starts_with("-j DOCKER-")).map_or(0, |last| last + 1)
}

/// Whether a rule refuses none of our packets. The engine inserts such rules for each bridge.
fn is_harmless(rule: &str) -> bool {
    match Vec::from_iter(rule.split(' '))[..] {
        // A drop within one bridge does not affect our packets, which pass between two links.
        ["-i", from, "-o", to, "-j", "DROP"] => from == to,
        // The chain `DOCKER` has the engine's rules for the ports of its own containers.
        [.., "-j", "ACCEPT" | "DOCKER"] => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::subsequence};

    use super::*;

    const ENGINE_JUMPS: [&str; 2] = ["-j DOCKER-USER", "-j DOCKER-ISOLATION-STAGE-1"];
    const BRIDGE_RULE: &str = "-i b -o b -j DROP";
    const LATER_RULES: [&str; 3] = [BRIDGE_RULE, "-j ufw-before-forward", "-j REJECT"];

    /// Returns a chain in which our rules follow the administrator's `REJECT`.
    fn chain_with_own_rules_last() -> Vec<String> {
        ENGINE_JUMPS
            .into_iter()
            .chain(LATER_RULES)
            .chain(FORWARD_RULES)
            .map(str::to_owned)
            .collect()
    }

    /// Generates chains in any order, in which each of our rules can be missing or doubled.
    fn any_chain() -> impl Strategy<Value = Vec<String>> {
        let mut rules = chain_with_own_rules_last();
        rules.extend(FORWARD_RULES.map(str::to_owned));
        let count = rules.len();
        subsequence(rules, 0..=count).prop_shuffle()
    }

    /// Returns the chain as `iptables -S` prints it.
    fn listing(chain: &[String]) -> String {
        chain.iter().map(|rule| format!("-A FORWARD {rule}\n")).collect()
    }

    /// Applies [`changes`] to a chain, as `iptables-restore` would.
    fn repair(chain: &mut Vec<String>, wanted: ForwardRules) {
        let Some(commands) = changes(&listing(chain), wanted) else { return };

        for command in commands.lines() {
            if let Some(deleted) = command.strip_prefix("-D FORWARD ") {
                chain.remove(chain.iter().position(|rule| rule == deleted).unwrap());
            } else if let Some(insertion) = command.strip_prefix("-I FORWARD ") {
                let (position, rule) = insertion.split_once(' ').unwrap();
                chain.insert(position.parse::<usize>().unwrap() - 1, rule.to_owned());
            }
        }
    }

    #[test]
    fn rules_move_between_the_chains_of_the_engine_and_those_of_the_administrator() {
        let mut chain = chain_with_own_rules_last();

        repair(&mut chain, ForwardRules::Present);

        // Our rules now fill the gap between Docker's jumps and the remaining rules.
        let (first, rest) = chain.split_at(ENGINE_JUMPS.len());
        assert_eq!(first, ENGINE_JUMPS);
        assert_eq!(rest[FORWARD_RULES.len()..], LATER_RULES);
    }

    /// Docker inserts a rule ahead of ours when it creates a bridge. That rule drops none of our
    /// packets.
    #[test]
    fn rule_of_a_new_bridge_moves_nothing() {
        let mut chain = chain_with_own_rules_last();
        repair(&mut chain, ForwardRules::Present);

        chain.insert(ENGINE_JUMPS.len(), BRIDGE_RULE.to_owned());

        assert_eq!(changes(&listing(&chain), ForwardRules::Present), None);
    }

    proptest! {
        #[test]
        fn one_repair_is_enough(mut chain in any_chain()) {
            repair(&mut chain, ForwardRules::Present);

            prop_assert_eq!(changes(&listing(&chain), ForwardRules::Present), None);
        }

        #[test]
        fn removal_leaves_exactly_the_other_rules(mut chain in any_chain()) {
            let mut others = chain.clone();
            others.retain(|rule| !FORWARD_RULES.contains(&rule.as_str()));

            repair(&mut chain, ForwardRules::Present);
            repair(&mut chain, ForwardRules::Absent);

            prop_assert_eq!(chain, others);
        }
    }
}

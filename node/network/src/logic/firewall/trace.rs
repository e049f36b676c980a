//! Follows a packet through the chains of one table of nftables.
//!
//! Only a certain drop is reported to the operator, so any doubt counts as `Accept`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{items, packet::ForwardedPacket};

/// How many rules are read for one packet. Beyond that, the packet counts as accepted.
const RULES_MAX: usize = 100_000;

/// The rules of a table by their chain. Each rule is a list of statements.
pub(super) type TableRules<'r> = BTreeMap<&'r str, Vec<&'r Value>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The packet may be accepted.
    Accept,
    /// The packet is surely dropped.
    Drop,
}

/// Where a packet goes after a rule.
enum RuleOutcome {
    NextRule,
    LeaveChain,
    Decided(Verdict),
}

/// A packet on its way through one table.
pub(super) struct PacketTrace<'r> {
    rules: &'r TableRules<'r>,
    packet: ForwardedPacket<'r>,
    rules_read: usize,
}

impl<'r> PacketTrace<'r> {
    pub(super) fn new(rules: &'r TableRules<'r>, packet: ForwardedPacket<'r>) -> Self {
        Self { rules, packet, rules_read: 0 }
    }

    /// Returns the verdict of a chain, or `None` if the packet leaves the chain without one.
    pub(super) fn run_chain(&mut self, chain: &str) -> Option<Verdict> {
        for rule in self.rules.get(chain)? {
            self.rules_read += 1;
            if self.rules_read > RULES_MAX {
                return Some(Verdict::Accept);
            }

            match self.run_rule(rule) {
                RuleOutcome::NextRule => {}
                RuleOutcome::LeaveChain => return None,
                RuleOutcome::Decided(verdict) => return Some(verdict),
            }
        }
        None
    }

    /// Runs the statements of a rule. After an unknown condition or statement, it is not certain
    /// that the packet gets further in the rule, so a later drop in the rule is ignored, while a
    /// later accept counts.
    fn run_rule(&mut self, rule: &Value) -> RuleOutcome {
        use RuleOutcome::{Decided, LeaveChain, NextRule};

        let mut is_certain = true;
        for statement in items(rule) {
            let Some(statement) = self.resolve_map(statement) else { continue };
            let Some((kind, content)) = kind_and_content(statement) else { continue };

            match kind {
                "match" => match self.packet.matches(content) {
                    Some(true) => {}
                    Some(false) => return NextRule,
                    None => is_certain = false,
                },
                "drop" | "reject" if is_certain => return Decided(Verdict::Drop),
                "return" if is_certain => return LeaveChain,
                // An uncertain `return`, an unresolved map and a queue to a program may all accept.
                "accept" | "return" | "vmap" | "queue" => return Decided(Verdict::Accept),
                "jump" | "goto" => {
                    let Some(target) = content["target"].as_str() else { return LeaveChain };
                    match self.run_chain(target) {
                        Some(Verdict::Accept) => return Decided(Verdict::Accept),
                        Some(Verdict::Drop) if is_certain => return Decided(Verdict::Drop),
                        // Unlike `jump`, `goto` does not come back to this chain.
                        None if is_certain && kind == "goto" => return LeaveChain,
                        Some(Verdict::Drop) | None => {}
                    }
                }
                // These statements do not affect the way of the packet.
                "counter" | "log" => {}
                _ => is_certain = false,
            }
        }
        NextRule
    }

    /// Returns the statement to run in place of `statement`. For a map such as
    /// `ct state vmap { established: accept }`, that is the verdict of the entry that matches the
    /// packet, or `None` if no entry matches. Other statements, and maps that cannot be tested, are
    /// returned unchanged.
    fn resolve_map<'s>(&self, statement: &'s Value) -> Option<&'s Value> {
        let map = &statement["vmap"];
        let Some(entries) = map["data"]["set"].as_array() else { return Some(statement) };

        let mut first_match = None;
        for entry in entries {
            let key = &entry[0];
            let verdict = &entry[1];
            match self.packet.matches(&json!({ "left": map["key"], "right": key })) {
                Some(true) => first_match = first_match.or(Some(verdict)),
                Some(false) => {}
                None => return Some(statement),
            }
        }
        first_match
    }
}

/// Splits a statement, which is an object with one key, such as `{"jump": {"target": "a"}}`.
fn kind_and_content(statement: &Value) -> Option<(&str, &Value)> {
    let (kind, content) = statement.as_object()?.iter().next()?;
    Some((kind, content))
}

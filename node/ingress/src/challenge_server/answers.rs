//! The records of the challenge names, and the response to a query.

use std::collections::{BTreeMap, BTreeSet};

use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, ResponseCode},
    rr::{
        DNSClass, Name, RData, Record, RecordType,
        rdata::{NS, SOA, TXT},
    },
};
use protocol::{http::wildcard::WildcardDomain, swarm::HttpTable};

/// No resolver may keep an answer, because each order has another proof.
const TTL: u32 = 0;

/// The largest query that is read. No response is larger than 512 bytes, unless the name is very long.
pub(super) const DATAGRAM_BYTES_MAX: u16 = 1232;

/// How much a response has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    Whole,
    /// Only the question, which tells a resolver to ask again over TCP.
    Truncated,
}

struct Zone {
    server: Name,
    texts: Vec<String>,
}

/// The zones by their challenge names, which compare without case.
#[derive(Default)]
pub(super) struct ChallengeZones(BTreeMap<Name, Zone>);

impl Zone {
    /// No other server copies the zone, so its serial number and its timers mean nothing.
    fn start_of_authority(&self) -> RData {
        RData::SOA(SOA::new(self.server.clone(), self.server.clone(), 1, 3600, 3600, 3600, TTL))
    }

    fn records(&self, kind: RecordType) -> Vec<RData> {
        if kind == RecordType::TXT {
            self.texts.iter().flat_map(|text| TXT::try_from(text.clone())).map(RData::TXT).collect()
        } else if kind == RecordType::NS {
            vec![RData::NS(NS(self.server.clone()))]
        } else if kind == RecordType::SOA {
            vec![self.start_of_authority()]
        } else {
            Vec::new()
        }
    }
}

impl ChallengeZones {
    pub(super) fn of(table: &HttpTable) -> Self {
        let absolute = |name: String| Name::from_ascii(format!("{name}.")).ok();
        let answered = table.hosts.iter().filter(|(_, entry)| !entry.dns_texts.is_empty());

        let zones = answered.filter_map(|(host, entry)| {
            let domain = WildcardDomain::of(host)?;
            let zone =
                Zone { server: absolute(domain.server_name())?, texts: entry.dns_texts.clone() };
            Some((absolute(domain.challenge_name())?, zone))
        });
        Self(zones.collect())
    }

    /// Returns the TXT records of all zones, each once.
    pub(super) fn texts(&self) -> Vec<String> {
        let texts = BTreeSet::from_iter(self.0.values().flat_map(|zone| &zone.texts));

        texts.into_iter().cloned().collect()
    }

    /// Returns `None` for anything but one question. A question about another name is refused.
    pub(super) fn respond(&self, bytes: &[u8], extent: Extent) -> Option<Vec<u8>> {
        let request = Message::from_vec(bytes).ok()?;
        let asked = &request.metadata;
        let ([query], MessageType::Query, OpCode::Query) =
            (&request.queries[..], asked.message_type, asked.op_code)
        else {
            return None;
        };

        let mut response = Message::error_msg(asked.id, OpCode::Query, ResponseCode::Refused);
        response.metadata.recursion_desired = asked.recursion_desired;
        response.queries = vec![query.clone()];
        if request.edns.is_some() {
            response.edns.insert(Edns::new()).set_max_payload(DATAGRAM_BYTES_MAX);
        }

        if let Some(zone) = self.0.get(&query.name).filter(|_| query.query_class == DNSClass::IN) {
            // A resolver may vary the case of the name, and expects it back unchanged.
            let record = |data| Record::from_rdata(query.name.clone(), TTL, data);
            response.metadata.response_code = ResponseCode::NoError;
            response.metadata.authoritative = true;
            response.answers = zone.records(query.query_type).into_iter().map(record).collect();
            if response.answers.is_empty() {
                response.authorities.push(record(zone.start_of_authority()));
            }
        }

        if extent == Extent::Truncated {
            response = response.truncate();
        }
        response.to_vec().ok()
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::Query;
    use proptest::prelude::*;
    use protocol::swarm::HttpHost;

    use super::*;

    fn zones() -> ChallengeZones {
        let answered =
            HttpHost { dns_texts: vec!["cluster".into(), "proof".into()], ..Default::default() };
        let hosts = [
            ("*.example.com".into(), answered),
            ("*.local.example.com".into(), HttpHost::default()),
        ];

        ChallengeZones::of(&HttpTable { hosts: hosts.into(), ..Default::default() })
    }

    fn query(name: &str, kind: RecordType) -> Vec<u8> {
        let mut query = Message::query();
        query.metadata.recursion_desired = true;
        query.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
        query.to_vec().unwrap()
    }

    fn ask(name: &str, kind: RecordType) -> Message {
        Message::from_vec(&zones().respond(&query(name, kind), Extent::Whole).unwrap()).unwrap()
    }

    #[test]
    fn challenge_name_has_its_texts_in_any_case() {
        let response = ask("_aCmE-challenge.Example.COM.", RecordType::TXT);

        assert!(response.metadata.authoritative);
        assert_eq!(
            Vec::from_iter(response.answers.iter().map(|record| record.data.to_string())),
            ["cluster", "proof"]
        );
        assert_eq!(response.queries[0].name.to_ascii(), "_aCmE-challenge.Example.COM.");
    }

    #[test]
    fn other_type_of_record_is_denied_with_the_authority() {
        let response = ask("_acme-challenge.example.com.", RecordType::A);

        assert_eq!(response.metadata.response_code, ResponseCode::NoError);
        assert_eq!((response.answers.len(), response.authorities.len()), (0, 1));
    }

    #[test]
    fn other_names_are_refused_without_recursion() {
        for name in [
            "example.com.",
            "a._acme-challenge.example.com.",
            "_acme-challenge.local.example.com.",
            ".",
        ] {
            let response = ask(name, RecordType::TXT);

            assert_eq!(response.metadata.response_code, ResponseCode::Refused, "{name}");
            assert!(
                !response.metadata.recursion_available && response.answers.is_empty(),
                "{name}"
            );
        }
    }

    #[test]
    fn truncated_response_is_no_larger_than_its_query() {
        let query = query("_acme-challenge.example.com.", RecordType::TXT);
        let response = zones().respond(&query, Extent::Truncated).unwrap();

        assert!(response.len() <= query.len());
        assert!(Message::from_vec(&response).unwrap().metadata.truncation);
    }

    #[test]
    fn response_gets_no_response() {
        let response =
            zones().respond(&query("example.com.", RecordType::A), Extent::Whole).unwrap();

        assert_eq!(zones().respond(&response, Extent::Whole), None);
    }

    proptest! {
        #[test]
        fn no_query_gets_a_large_response(changes: Vec<(prop::sample::Index, u8)>, more: Vec<u8>) {
            let mut bytes = [query("_acme-challenge.example.com.", RecordType::TXT), more].concat();
            changes.iter().take(3).for_each(|(index, byte)| *index.get_mut(&mut bytes) = *byte);

            prop_assert!(zones().respond(&bytes, Extent::Whole).is_none_or(|response| response.len() <= 512));
        }
    }
}

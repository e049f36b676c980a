//! Decodes the query of a task, and encodes the response to it.

use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, ResponseCode},
    rr::{
        DNSClass, Name, RData, Record, RecordType,
        rdata::{A, PTR},
    },
    serialize::binary::{BinEncodable, BinEncoder},
};
use ipnet::IpNet;
use rand::{Rng, seq::SliceRandom};

use crate::logic::names::{Answer, Forwarding, Question};

/// How long clients may keep an answer, in seconds.
const TTL: u32 = 5;

/// The largest datagram that the resolver accepts or sends.
pub(super) const DATAGRAM_BYTES_MAX: u16 = 4096;

/// The longest label of a name.
const LABEL_BYTES_MAX: usize = 63;

/// A query with one question.
pub(super) struct ClientQuery {
    message: Message,
    is_tcp: bool,
}

/// What follows a query.
pub(super) enum Reaction {
    Respond(Vec<u8>),
    Forward(Forwarding),
}

impl ClientQuery {
    /// Returns `None` for anything that deserves no response.
    pub(super) fn decode(bytes: &[u8], is_tcp: bool) -> Option<Self> {
        let message = Message::from_vec(bytes).ok()?;
        (message.metadata.message_type == MessageType::Query).then_some(Self { message, is_tcp })
    }

    /// Looks the question up with `answer`, and encodes the response unless another server must be
    /// asked. Addresses are shuffled, because most clients use the first one.
    pub(super) fn react(
        &self,
        answer: impl FnOnce(Question<'_>) -> Answer,
        random: &mut impl Rng,
    ) -> Reaction {
        let ([query], OpCode::Query) = (&self.message.queries[..], self.message.metadata.op_code)
        else {
            return Reaction::Respond(self.response(ResponseCode::NotImp, Vec::new()));
        };

        let labels = query.name.iter().map(String::from_utf8_lossy);
        let name = Vec::from_iter(labels).join(".").to_ascii_lowercase();
        let question = match query.name.parse_arpa_name() {
            Ok(IpNet::V4(address)) if address.prefix_len() == 32 => {
                Question::Address(address.addr())
            }
            Ok(_) | Err(_) => Question::Name(&name),
        };

        let is_asked = |kind| {
            query.query_class == DNSClass::IN && [kind, RecordType::ANY].contains(&query.query_type)
        };
        let (code, data) = match answer(question) {
            Answer::Forward(forwarding) => return Reaction::Forward(forwarding),
            Answer::Refused => (ResponseCode::Refused, Vec::new()),
            Answer::NotFound => (ResponseCode::NXDomain, Vec::new()),
            Answer::Addresses(mut addresses) if is_asked(RecordType::A) => {
                addresses.shuffle(random);
                (ResponseCode::NoError, addresses.into_iter().map(A).map(RData::A).collect())
            }
            Answer::Name(name) if is_asked(RecordType::PTR) => {
                let labels = name.as_bytes().split(|byte| *byte == b'.');
                let shortened = labels.map(|label| &label[..label.len().min(LABEL_BYTES_MAX)]);
                let name = Name::from_labels(shortened);
                (ResponseCode::NoError, Vec::from_iter(name.map(|name| RData::PTR(PTR(name)))))
            }
            // The name exists, without a record of this type.
            Answer::Addresses(_) | Answer::Name(_) => (ResponseCode::NoError, Vec::new()),
        };

        let records =
            data.into_iter().map(|data| Record::from_rdata(query.name.clone(), TTL, data));
        Reaction::Respond(self.response(code, records.collect()))
    }

    /// A response that is too long has as many records as fit, and says that it is truncated.
    pub(super) fn response(&self, code: ResponseCode, answers: Vec<Record>) -> Vec<u8> {
        let asked = &self.message.metadata;
        let mut response = Message::error_msg(asked.id, asked.op_code, code);
        response.metadata.recursion_desired = asked.recursion_desired;
        response.metadata.recursion_available = true;
        response.queries = self.message.queries.iter().take(1).cloned().collect();
        response.answers = answers;
        if self.message.edns.is_some() {
            response.edns.insert(Edns::new()).set_max_payload(DATAGRAM_BYTES_MAX);
        }
        let mut bytes = Vec::new();
        let mut encoder = BinEncoder::new(&mut bytes);
        let datagram_max = self.message.max_payload().min(DATAGRAM_BYTES_MAX);
        encoder.set_max_size(if self.is_tcp { u16::MAX } else { datagram_max });
        // A question and a header always fit.
        response.emit(&mut encoder).ok();
        let length = encoder.offset();
        bytes.truncate(length);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::Query;
    use proptest::prelude::*;
    use rand::{SeedableRng, rngs::StdRng};

    use super::*;

    fn query() -> Vec<u8> {
        let mut query = Message::query();
        query.add_query(Query::query(Name::from_ascii("Tasks.Web.").unwrap(), RecordType::A));
        query.to_vec().unwrap()
    }

    fn respond(bytes: &[u8], is_tcp: bool, answer: Answer) -> Option<Message> {
        let reaction =
            ClientQuery::decode(bytes, is_tcp)?.react(|_| answer, &mut StdRng::seed_from_u64(1));
        let Reaction::Respond(response) = reaction else { return None };
        Some(Message::from_vec(&response).unwrap())
    }

    #[test]
    fn long_answer_is_truncated_over_udp_and_complete_over_tcp() {
        let addresses = || Answer::Addresses((1..=2000).map(Into::into).collect());
        let short = respond(&query(), false, addresses()).unwrap();
        assert!(short.metadata.truncation && short.answers.len() > 20, "{short}");
        assert!(short.to_vec().unwrap().len() <= 512);
        let long = respond(&query(), true, addresses()).unwrap();
        assert_eq!(
            (long.metadata.truncation, long.answers.len(), long.answers[0].ttl),
            (false, 2000, 5)
        );
    }

    proptest! {
        #[test]
        fn no_query_panics(changes: Vec<(prop::sample::Index, u8)>, more: Vec<u8>, name: String) {
            let mut bytes = [query(), more].concat();
            changes.iter().take(3).for_each(|(index, byte)| *index.get_mut(&mut bytes) = *byte);
            respond(&bytes, false, Answer::Name(name));
        }
    }
}

//! Looks up records for the daemon itself, which the C library cannot.

use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, RData, RecordType},
};

use super::upstream::ask_as_host;

/// Returns the TXT records of a name, which need not exist; `None` if the servers of this machine get no answer.
pub async fn text_records(name: &str) -> Option<Vec<String>> {
    let mut query = Message::query();
    query.metadata.recursion_desired = true;
    query.add_query(Query::query(Name::from_ascii(format!("{name}.")).ok()?, RecordType::TXT));

    texts_of(&ask_as_host(&query.to_vec().ok()?).await.ok()?)
}

fn texts_of(response: &[u8]) -> Option<Vec<String>> {
    let response = Message::from_vec(response).ok()?;
    if ![ResponseCode::NoError, ResponseCode::NXDomain].contains(&response.metadata.response_code) {
        return None;
    }

    let mut texts = Vec::new();
    for record in response.answers {
        if let RData::TXT(text) = record.data {
            texts.push(text.to_string());
        }
    }
    Some(texts)
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::OpCode;

    use super::*;

    #[test]
    fn missing_name_has_no_texts_and_a_failure_is_no_answer() {
        let response = |code| Message::error_msg(1, OpCode::Query, code).to_vec().unwrap();

        assert_eq!(texts_of(&response(ResponseCode::NXDomain)), Some(Vec::new()));
        assert_eq!(texts_of(&response(ResponseCode::ServFail)), None);
        assert_eq!(texts_of(&response(ResponseCode::NoError)[..5]), None);
    }
}

//! Calls to a server on loopback.

use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::*;

/// Posts a text to a server that answers with this status line and these headers. Returns the outcome and the request.
async fn post_to_server(answer: &str) -> (Result<(), WebhookError>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/planted", listener.local_addr().unwrap());

    let serve = async {
        let (mut connection, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"}") {
            assert_ne!(connection.read_buf(&mut request).await.unwrap(), 0);
        }

        let response = format!("HTTP/1.1 {answer}\r\nContent-Length: 0\r\n\r\n");
        connection.write_all(response.as_bytes()).await.unwrap();
        String::from_utf8(request).unwrap()
    };
    tokio::join!(WebhookClient.post(&url, "say \"hello\""), serve)
}

#[tokio::test]
async fn message_has_the_keys_of_all_three_chats() {
    let (outcome, request) = post_to_server("204 No Content").await;

    let (head, body) = request.split_once("\r\n\r\n").unwrap();
    let body: Value = serde_json::from_str(body).unwrap();
    assert_eq!(outcome, Ok(()));
    assert!(head.starts_with("POST /planted ") && head.contains("application/json"), "{head}");
    assert_eq!([&body["text"], &body["content"]], ["say \"hello\""; 2]);
    assert_eq!(body["allowed_mentions"]["parse"], json!([]));
}

#[tokio::test]
async fn refusal_and_redirect_are_failures() {
    for answer in ["429 Too Many Requests", "302 Found\r\nLocation: /login"] {
        let (outcome, _) = post_to_server(answer).await;

        assert!(outcome.unwrap_err().summary.contains(&answer[..3]), "{answer}");
    }
}

#[tokio::test]
async fn error_does_not_quote_the_url() {
    for url in ["http://127.0.0.1:1/planted", "file:///planted", "planted"] {
        let error = WebhookClient.ping(url).await.unwrap_err();

        assert!(!format!("{error:?}").contains("planted"), "{error:?}");
    }
}

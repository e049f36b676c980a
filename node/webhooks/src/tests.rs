//! Calls to a server on loopback.

use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::*;

/// Posts a text to a server that answers with this status line and these headers. Returns the outcome and the request.
async fn post_to_server(answer: &str) -> (Result<(), WebhookError>, String) {
    exchange("/planted", answer, "").await
}

/// The same with the path of the URL, and the body of the answer.
async fn exchange(path: &str, answer: &str, body: &str) -> (Result<(), WebhookError>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}{path}", listener.local_addr().unwrap());

    let serve = async {
        let (mut connection, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"}") {
            assert_ne!(connection.read_buf(&mut request).await.unwrap(), 0);
        }

        let response = format!("HTTP/1.1 {answer}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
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

#[tokio::test]
async fn refusal_with_the_status_200_is_a_failure() {
    for (body, is_taken) in [
        ("OK (not found)", false),
        ("OK (rate limited)", false),
        (r#"{"ok":false,"error":"planted"}"#, false),
        ("OK", true),
        (r#"{"ok":true}"#, true),
        ("[]", true),
    ] {
        let (outcome, _) = exchange("/planted", "200 OK", body).await;

        assert_eq!(outcome.is_ok(), is_taken, "{body}");
        assert!(!format!("{outcome:?}").contains("planted"), "{outcome:?}");
    }
}

#[tokio::test]
async fn discord_is_asked_to_confirm_a_message() {
    for (path, requested) in [
        ("/api/webhooks/1/token", "/api/webhooks/1/token?wait=true"),
        (
            "/api/v10/webhooks/1/token?thread_id=2",
            "/api/v10/webhooks/1/token?thread_id=2&wait=true",
        ),
        ("/hooks/token", "/hooks/token"),
    ] {
        let (_, request) = exchange(path, "200 OK", "").await;

        assert!(request.starts_with(&format!("POST {requested} ")), "{request}");
    }
}

#[tokio::test]
async fn retry_after_is_read_as_seconds_or_as_a_date() {
    for (value, seconds) in [
        ("90", 90),
        ("Sat, 09 Jan 2027 12:05:00 GMT", 300),
        ("1000000", 3600),
        ("-1", 0),
        ("soon", 0),
    ] {
        let date = "Date: Sat, 09 Jan 2027 12:00:00 GMT";
        let (outcome, _) =
            post_to_server(&format!("429 No\r\n{date}\r\nRetry-After: {value}")).await;

        assert_eq!(outcome.unwrap_err().retry_after.as_secs(), seconds, "{value}");
    }
}

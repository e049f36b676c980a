//! Tests of the server with real clients.

use super::*;

/// Starts a server with the metrics of a worker, on a port that the system selects.
async fn serving() -> SocketAddr {
    let server = Server::bind("127.0.0.1:0".parse().expect("an address")).await.expect("bound");
    let address = server.address();
    assert_ne!(address.port(), 0);
    let sources = MetricSources {
        proxy: Default::default(),
        credentials: None,
        node_id: "n".into(),
        cluster_id: "c".into(),
        network: Arc::default(),
        registry: ActorRegistry::default(),
        manager: Arc::default(),
    };
    #[expect(clippy::disallowed_methods, reason = "a test has no supervision tree")]
    tokio::spawn(async move { server.serve(sources).await });
    address
}

/// Sends a request and returns the whole response.
async fn ask(address: SocketAddr, question: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    stream.write_all(question.as_bytes()).await.expect("taken");
    let mut answer = Vec::new();
    // If the server has not read the whole request, the connection ends with a reset.
    let _ = stream.read_to_end(&mut answer).await;
    String::from_utf8(answer).expect("text")
}

#[tokio::test]
async fn one_path_is_served_to_one_method() {
    let address = serving().await;
    for (question, status) in [
        ("GET /metrics", "200 OK"),
        ("GET /metrics?name=x", "200 OK"),
        ("GET /", "404 Not Found"),
        ("GET /metrics/", "404 Not Found"),
        ("POST /", "404 Not Found"),
        ("POST /metrics", "405 Method Not Allowed"),
        ("HEAD /metrics", "405 Method Not Allowed"),
        ("DELETE /metrics", "405 Method Not Allowed"),
    ] {
        let answer = ask(address, &format!("{question} HTTP/1.1\r\nhost: n\r\n\r\n")).await;
        let (head, body) = answer.split_once("\r\n\r\n").expect("an answer");
        assert!(head.starts_with(&format!("HTTP/1.1 {status}\r\n")), "{question}: {head}");
        assert_eq!(head.contains("\r\nallow: GET"), status.starts_with("405"), "{head}");
        if status == "200 OK" {
            assert!(head.contains("\r\ncontent-type: text/plain; version=0.0.4"), "{head}");
            Read::of(body).check("swarm_node_manager", 0.0);
        }
    }
}

#[tokio::test]
async fn invalid_request_gets_no_metrics() {
    let address = serving().await;
    let long = format!("GET /metrics HTTP/1.1\r\nx: {}\r\n\r\n", "x".repeat(64 << 10));
    for question in [long.as_str(), "nonsense\r\n\r\n", "\0\0\0\0\r\n\r\n"] {
        let answer = ask(address, question).await;
        assert!(answer.is_empty() || answer.starts_with("HTTP/1.1 4"), "{answer}");
        assert!(!answer.contains("swarm_"), "{answer}");
    }
    assert!(ask(address, "GET /metrics HTTP/1.0\r\n\r\n").await.contains("swarm_node_info"));
}

#[tokio::test(start_paused = true)]
async fn silent_clients_are_disconnected_and_others_served() {
    let address = serving().await;
    let begun = Instant::now();
    let mut silent = Vec::new();
    for _ in 0..16 {
        let mut stream = TcpStream::connect(address).await.expect("it listens");
        stream.write_all(b"GET /metr").await.expect("taken");
        silent.push(stream);
    }
    // All connections are in use until the first of them time out.
    let answer = ask(address, "GET /metrics HTTP/1.1\r\nhost: n\r\n\r\n").await;
    assert!(answer.contains("swarm_node_info"), "{answer}");
    for mut stream in silent {
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer).await;
        assert!(!String::from_utf8_lossy(&answer).contains("swarm_"), "it never asked");
    }
    let took = begun.elapsed();
    assert!((Duration::from_secs(5)..Duration::from_secs(10)).contains(&took), "{took:?}");
}

#[tokio::test]
async fn address_in_use_is_named() {
    let address = serving().await;
    let error = Server::bind(address).await.expect_err("taken");
    assert_eq!(error.to_string(), format!("cannot serve metrics on {address}"));
    let why = std::error::Error::source(&error).expect("a reason").to_string();
    assert!(why.contains("in use"), "{why}");
}

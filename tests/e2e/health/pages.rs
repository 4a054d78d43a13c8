//! The host names and methods for which the pages answer.

use super::*;

impl Watched {
    /// The whole response to a request at one of the ports of S1.
    fn response(&self, purpose: usize, request: &str, host: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port(1, purpose))).expect("a connection");
        stream.set_read_timeout(Some(LIMIT)).expect("a socket");
        write!(stream, "{request} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").expect("room");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("a response");
        text
    }
}

#[test]
fn accounts_are_shown_only_under_known_names_and_probes_under_any() {
    let bank = Watched::start(1, "[clients]\nhost_names = [\"bank.example\"]");
    for (purpose, request) in [(PAGES, "GET /console.json"), (CLIENT, "GET /v1/books")] {
        for host in ["localhost", "Bank.example:8080"] {
            eventually(host, || {
                bank.response(purpose, request, host).starts_with("HTTP/1.1 200").then_some(())
            });
        }
        let refused = bank.response(purpose, request, "other.example");
        assert!(refused.starts_with("HTTP/1.1 403") && refused.contains("host_names"), "A2: {refused}");
    }
    for request in [
        "GET /readyz",
        "OPTIONS /readyz",
        "OPTIONS /livez",
        "GET /status",
        "GET http://other.example/metrics",
    ] {
        let page = bank.response(PAGES, request, "other.example");
        assert!(page.starts_with("HTTP/1.1 200") && page.contains("\r\nDate: "), "{request}: {page}");
    }
}

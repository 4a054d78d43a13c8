//! A client of the HTTP API. The full build checks each response against the description.

use std::io::{BufRead, BufReader, Read, Write};
use std::sync::LazyLock;

use serde_json::Value;
use shardpaxosbank::client::config_file::ClusterConfig;
use shardpaxosbank::internal::cli::request::MANUAL;
use shardpaxosbank::internal::net::BlockingConnection;
use shardpaxosbank::types::NodeId;

use crate::support::LIMIT;

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub head: String,
    pub body: Value,
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    #[track_caller]
    pub fn stamp(&self) -> String {
        self.body["stamp"].as_str().unwrap_or_else(|| panic!("{self:?}")).into()
    }

    #[track_caller]
    pub fn assert_refused(&self, status: u16, code: &str) {
        let said = (self.status, self.body["code"].as_str(), self.body["outcome"].as_str());
        assert_eq!(said, (status, Some(code), Some("not-done")), "{self:?}");
    }
}

/// Checks that the advice of an error names no request of the Redis protocol.
fn assert_fits_http(detail: &str) {
    let commands = MANUAL.iter().map(|page| page.name.to_uppercase()).filter(|name| name != "POST");
    for word in commands.chain(["KEY", "FORCE", "CURSOR", "COUNT", "MEMO", "AUTH"].map(String::from)) {
        assert!(!detail.split([' ', ',', ';', ':']).any(|found| found == word), "{detail}");
    }
}

/// A request is written as its method, its path behind `/v1`, and its body.
fn parts(request: &str) -> [&str; 3] {
    let mut parts = request.splitn(3, ' ');
    std::array::from_fn(|_| parts.next().unwrap_or_default())
}

pub fn encode(request: &str, headers: &[&str]) -> String {
    let [method, path, body] = parts(request);
    let length = format!("Content-Length: {}", body.len());
    let headers = [&["Host: localhost", "Content-Type: application/json", &length], headers].concat();
    format!("{method} /v1{path} HTTP/1.1\r\n{}\r\n\r\n{body}", headers.join("\r\n"))
}

/// One connection.
pub struct Http(BufReader<BlockingConnection>);

impl Http {
    pub fn to(config: &ClusterConfig, server: usize) -> Http {
        let server = NodeId(server as u16);
        let line = BlockingConnection::open(
            &config.context.addresses[&server].client,
            config.context.security(),
            server,
            LIMIT,
        )
        .expect("a server");
        line.set_read_timeout(LIMIT).expect("a socket");
        Http(BufReader::new(line))
    }

    pub fn send(&mut self, text: &str) -> &mut Http {
        self.0.get_mut().write_all(text.as_bytes()).expect("room");
        self
    }

    pub fn head(&mut self) -> Response {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(self.0.read_line(&mut head).expect("a response"), 0, "closed after {head:?}");
        }
        let status = head.strip_prefix("HTTP/1.1 ").and_then(|rest| rest[..3].parse().ok()).expect(&head);
        Response { status, head, body: Value::Null }
    }

    pub fn response(&mut self) -> Response {
        let mut response = self.head();
        if let Some(length) = response.header("Content-Length") {
            let mut body = vec![0; length.parse().expect("a number")];
            self.0.read_exact(&mut body).expect("a body");
            response.body = serde_json::from_slice(&body).expect("JSON");
            assert_fits_http(response.body["detail"].as_str().unwrap_or_default());
        }
        response
    }

    pub fn is_closed(&mut self) -> bool {
        self.0.fill_buf().expect("no reset").is_empty()
    }

    pub fn ask_with(&mut self, request: &str, headers: &[&str]) -> Response {
        let response = self.send(&encode(request, headers)).response();
        #[cfg(feature = "full")]
        assert_described(request, &response);
        response
    }

    pub fn ask(&mut self, request: &str) -> Response {
        self.ask_with(request, &[])
    }

    pub fn keyed(&mut self, key: &str, request: &str) -> Response {
        self.ask_with(request, &[&format!("Idempotency-Key: {key}")])
    }

    #[track_caller]
    pub fn get(&mut self, path: &str) -> Value {
        let response = self.ask(&format!("GET {path}"));
        assert_eq!(response.status, 200, "{path}: {response:?}");
        response.body
    }

    /// One field of all items of a list, which is read in pages of two. The path has a `?`.
    pub fn list(&mut self, path: &str, field: &str) -> Vec<String> {
        let mut all = Vec::new();
        let mut cursor = Some(String::new());
        while let Some(parameter) = cursor {
            let page = self.get(&format!("{path}&limit=2{parameter}"));
            let items = page["data"].as_array().expect("a list");
            all.extend(items.iter().map(|item| item[field].as_str().expect(field).to_string()));
            cursor = page["next"].as_str().map(|next| format!("&cursor={next}"));
        }
        all
    }

    /// The ids in the next chunk of an event stream, or `None` if the stream has ended or broken.
    pub fn events(&mut self) -> Option<Vec<String>> {
        let mut size = String::new();
        self.0.read_line(&mut size).ok()?;
        let mut chunk = vec![0; usize::from_str_radix(size.trim(), 16).ok().filter(|size| *size > 0)? + 2];
        self.0.read_exact(&mut chunk).ok()?;
        let id = |event: &str| {
            let (id, data) = event.strip_prefix("id: ")?.split_once("\ndata: ")?;
            assert_eq!(serde_json::from_str::<Value>(data).expect("JSON")["stamp"], id);
            Some(id.to_string())
        };
        Some(str::from_utf8(&chunk).expect("text").split("\n\n").filter_map(id).collect())
    }
}

pub static DESCRIPTION: LazyLock<Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../../../src/protocols/api/openapi.json")).expect("JSON")
});

/// The description of the route that a request takes.
pub fn operation(request: &str) -> &'static Value {
    let [method, target, _] = parts(request);
    let path = format!("/v1{}", target.split('?').next().unwrap_or_default());
    let fits = |template: &str| {
        template.split('/').count() == path.split('/').count()
            && template
                .split('/')
                .zip(path.split('/'))
                .all(|(own, given)| own == given || own.starts_with('{'))
    };
    let mut paths = DESCRIPTION["paths"].as_object().into_iter().flatten();
    &paths.find(|(template, _)| fits(template)).expect(request).1[method.to_lowercase()]
}

/// Unlike a client, this accepts no field that the description lacks.
#[cfg(feature = "full")]
fn assert_described(request: &str, response: &Response) {
    let all = &operation(request)["responses"];
    let described =
        all.get(response.status.to_string()).unwrap_or(&all[format!("{}XX", response.status / 100)]);
    let described =
        described["$ref"].as_str().and_then(|to| DESCRIPTION.pointer(&to[1..])).unwrap_or(described);
    let media_type = response.header("Content-Type").expect("a type").trim_end_matches("; charset=utf-8");
    let mut schema = described["content"][media_type]["schema"].clone();
    assert!(schema.is_object(), "{request}: {response:?}");
    let mut schemas = DESCRIPTION["components"]["schemas"].clone();
    for (_, one) in schemas.as_object_mut().into_iter().flatten() {
        if one.get("additionalProperties").is_none() {
            one["additionalProperties"] = false.into();
        }
    }
    schema["components"]["schemas"] = schemas;
    if !response.body.is_null() {
        jsonschema::validate(&schema, &response.body).unwrap_or_else(|e| panic!("{request}: {e}"));
    }
}

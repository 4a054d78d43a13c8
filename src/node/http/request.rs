//! Parses requests. This is the first code that sees the bytes of strangers.

use crate::gateway::api::head::{basic, split_target};
use crate::gateway::resp::command::Credentials;
use crate::node::http::pages::Answer;

/// The maximum size of a request, which is its first line and its headers.
pub const HEAD_BYTES: usize = 8192;
pub(super) const HEADERS: usize = 64;

/// The parts of a request that matter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    pub method: String,
    /// The path, and the query behind a question mark.
    pub target: String,
    pub host: Option<String>,
    /// The user and the password, if there are any.
    pub credentials: Option<Credentials>,
}

/// Parses the bytes that have arrived. Returns `None` if the request is incomplete.
///
/// # Errors
///
/// The answer that explains what is wrong.
pub fn parse(arrived: &[u8]) -> Result<Option<Request>, Answer> {
    let head = &arrived[..arrived.len().min(HEAD_BYTES)];
    let mut headers = [httparse::EMPTY_HEADER; HEADERS];
    let mut request = httparse::Request::new(&mut headers);
    match request.parse(head) {
        Ok(httparse::Status::Complete(_)) => {
            let header =
                |name: &str| request.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
            let (authority, target) = split_target(request.path.unwrap_or_default());
            let host = authority.map(str::as_bytes).or(header("Host").map(|header| header.value));
            Ok(Some(Request {
                method: request.method.unwrap_or_default().into(),
                target: target.into(),
                host: host.map(|host| String::from_utf8_lossy(host).into()),
                credentials: header("Authorization").and_then(|header| basic(header.value)),
            }))
        }
        Ok(httparse::Status::Partial) if head.len() < HEAD_BYTES => Ok(None),
        Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
            Err(Answer::new(431, &format!("more than {HEAD_BYTES} bytes or {HEADERS} headers")))
        }
        Err(e) => Err(Answer::new(400, &format!("this is no HTTP request: {e}"))),
    }
}

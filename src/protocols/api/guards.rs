//! Keeps web pages from using the bank through the browsers of their visitors (A2).

use std::net::{Ipv4Addr, Ipv6Addr};

use crate::ledger::grammar::word::{is_word, show};
use crate::protocols::api::head::RequestHead;
use crate::protocols::api::problem::Problem;
use crate::protocols::api::response::Status;

/// Refuses a request that was caused by a page of another site.
pub(crate) fn check_origin(head: &RequestHead) -> Result<(), Problem> {
    let Some(origin) = &head.origin else { return Ok(()) };
    match (origin.split_once("://"), &head.host) {
        (Some((_, site)), Some(host)) if site.eq_ignore_ascii_case(host) => Ok(()),
        _ => Err(Problem::forbidden(format!(
            "pages of the Origin '{}' may not use this bank; send the request from your server",
            show(origin.as_bytes())
        ))),
    }
}

/// Accepts IP addresses, `localhost` and the `configured` names. Refuses any other host name,
/// because an attacker may have pointed it at this server (DNS rebinding). A page under that name
/// would have the same origin as the bank. With TLS, the certificate prevents this attack.
pub(crate) fn check_host<'a>(
    host: Option<&str>,
    mut configured: impl Iterator<Item = &'a str>,
) -> Result<(), Problem> {
    let Some(host) = host else { return Ok(()) };
    let name = match host.bytes().rposition(|byte| byte == b':') {
        Some(colon) if host[colon + 1..].parse::<u16>().is_ok() => &host[..colon],
        _ => host,
    };
    let is_address = match name.strip_prefix('[').and_then(|name| name.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => name.parse::<Ipv4Addr>().is_ok(),
    };
    let is_same = |known: &str| is_word(name.trim_end_matches('.').as_bytes(), known.trim_end_matches('.'));
    if is_address || is_same("localhost") || configured.any(is_same) {
        return Ok(());
    }
    Err(Problem::forbidden(format!(
        "without TLS, the bank does not answer for the Host '{}'; use an IP address or localhost, or add the \
         name to host_names under [clients] in cluster.toml, and restart the server",
        show(host.as_bytes())
    )))
}

/// Refuses a write that is not declared as uncompressed JSON, because an HTML form could have sent
/// it. A browser sends JSON to another site only with a CORS permission, which the bank never
/// gives.
pub(super) fn check_media_type(head: &RequestHead) -> Result<(), Problem> {
    const REMEDY: &str = "every write needs the header Content-Type: application/json, as curl --json sends it, and a \
                          body without compression";
    if head.is_json { Ok(()) } else { Err(Problem::new(Status::NotJson, REMEDY)) }
}

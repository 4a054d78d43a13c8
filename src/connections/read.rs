//! Decodes the bytes of one connection into messages, up to its share of the turn.

use std::io::ErrorKind;

use crate::codec::{self, kind};
use crate::config::limits;
use crate::connections::{Audience, Conn, Item, Received, Role, Share, UNKNOWN_PIPELINE, name, refusals};
use crate::net::{Frame, Limits, ReadStatus};
use crate::resp;

/// Why decoding stopped.
enum Taken {
    /// No complete message is left.
    All,
    /// The share is used up, or the role has changed. The next turn continues.
    Enough,
    /// The connection has as many unanswered requests as it may have.
    Full,
}

/// Reads and decodes. Returns whether more data can be read without waiting for an event.
pub(super) fn read(
    conn: &mut Conn,
    token: usize,
    share: Share,
    received: &mut Vec<Item>,
) -> Result<bool, String> {
    if !conn.established {
        match conn.connection.finish_connect() {
            Ok(true) => conn.established = true,
            Ok(false) => return Ok(false),
            Err(e) => return Err(e.to_string()),
        }
    }
    announce(conn, token, received);
    let mut left = share.requests;
    // Data from an earlier turn comes first, so that the connection reads no more than it needs.
    if !conn.connection.pending().is_empty() {
        match take(conn, token, share.pipeline, &mut left, received)? {
            Taken::All => {}
            Taken::Enough => return Ok(true),
            Taken::Full => return Ok(false),
        }
    }
    let status = conn.connection.fill_up_to(share.bytes);
    announce(conn, token, received);
    match take(conn, token, share.pipeline, &mut left, received)? {
        Taken::All => {}
        Taken::Enough => return Ok(true),
        Taken::Full => return Ok(false),
    }
    match status {
        Ok(ReadStatus::Drained) => Ok(false),
        Ok(ReadStatus::More) => Ok(true),
        Ok(ReadStatus::Eof) if conn.unanswered > 0 => {
            conn.ended = true;
            Ok(false)
        }
        Ok(ReadStatus::Eof) => match conn.connection.unfinished_bytes() {
            0 => Err("closed by the other end".into()),
            cut => {
                refusals::CONNECTIONS.log(format_args!(
                    "{} closed the connection in the middle of a frame ({cut} bytes)",
                    conn.name()
                ));
                Err(format!("closed in the middle of a frame, after {cut} bytes"))
            }
        },
        Err(e) => {
            if e.kind() == ErrorKind::PermissionDenied {
                report_refusal(conn, token, &e.to_string(), received);
            }
            Err(e.to_string())
        }
    }
}

/// Reports once that a dialled server can be used, which is after the handshake.
fn announce(conn: &mut Conn, token: usize, received: &mut Vec<Item>) {
    if let Role::Dialled(server) = conn.role
        && !conn.is_announced
        && !conn.connection.is_shaking_hands()
    {
        conn.is_announced = true;
        received.push(Item { token, role: conn.role, received: Received::Established(server) });
    }
}

/// Reports that one end has refused the certificate of the other.
fn report_refusal(conn: &Conn, token: usize, why: &str, received: &mut Vec<Item>) {
    match conn.role {
        // The other end may be a server that encrypts nothing yet.
        Role::Dialled(_) if conn.may_be_plain && conn.connection.is_shaking_hands() => {}
        Role::Dialled(server) => {
            let why = format!("{server} at {}: {why}", conn.remote);
            received.push(Item { token, role: conn.role, received: Received::Reject(why) });
        }
        _ => refusals::CONNECTIONS.log(format_args!("closing the connection with {}: {why}", conn.name())),
    }
}

/// Decodes complete messages, at most `left`.
fn take(
    conn: &mut Conn,
    token: usize,
    pipeline: usize,
    left: &mut usize,
    received: &mut Vec<Item>,
) -> Result<Taken, String> {
    if conn.role == Role::Stranger
        && conn.audience != Audience::Peers
        && speaks_resp(conn.connection.pending())
    {
        conn.role = Role::Resp;
        conn.allow_pauses();
        conn.connection.set_limits(Limits {
            frame_bytes: resp::codec::MAX_REQUEST_BYTES,
            send_bytes: limits::CLIENT_BUFFER_BYTES,
        });
        // The next turn reads this connection together with the other clients.
        return Ok(Taken::Enough);
    }
    if conn.role == Role::Resp {
        return Ok(take_requests(conn, token, pipeline, left, received));
    }
    while *left > 0 {
        match conn.connection.next_frame() {
            Ok(Some(frame)) => {
                let decoded = decode(conn.role, frame).inspect_err(|e| {
                    refusals::CONNECTIONS.log(format_args!(
                        "closing the connection with {}: {e}",
                        name(conn.role, conn.remote)
                    ))
                })?;
                received.push(Item { token, role: conn.role, received: decoded });
                *left -= 1;
            }
            Ok(None) => return Ok(Taken::All),
            Err(e) => {
                refusals::CONNECTIONS.log(format_args!("closing the connection with {}: {e}", conn.name()));
                return Err(e.to_string());
            }
        }
        // A stranger sends only its hello. The handshake sets new limits before the rest, including
        // the end of the stream, is read.
        if conn.role == Role::Stranger {
            return Ok(Taken::Enough);
        }
    }
    Ok(Taken::Enough)
}

/// Whether these bytes are RESP. A frame begins with its length, which is far below 65,536 for a
/// hello, so its third and fourth bytes are zero. Text contains no zeros.
fn speaks_resp(first: &[u8]) -> bool {
    matches!(first, [_, _, third, fourth, ..] if third | fourth != 0)
}

fn take_requests(
    conn: &mut Conn,
    token: usize,
    pipeline: usize,
    left: &mut usize,
    received: &mut Vec<Item>,
) -> Taken {
    while conn.resumes_below.is_none() {
        if conn.unanswered >= if conn.is_admitted { pipeline } else { UNKNOWN_PIPELINE } {
            conn.hold_back();
            break;
        }
        if *left == 0 {
            return Taken::Enough;
        }
        let request = match resp::decode(conn.connection.pending()) {
            Ok(None) => return Taken::All,
            Ok(Some((args, bytes))) => {
                conn.connection.consume(bytes);
                if args.is_empty() {
                    continue;
                }
                Ok(args)
            }
            Err(e) => {
                refusals::CONNECTIONS.log(format_args!("closing the connection with {}: {e}", conn.name()));
                // After a protocol error, nobody can tell where the next request begins.
                conn.ended = true;
                Err(e)
            }
        };
        conn.unanswered += 1;
        *left -= 1;
        let role = conn.role;
        received.push(Item { token, role, received: Received::Resp(request) });
        if conn.ended {
            return Taken::Full;
        }
    }
    Taken::Full
}

fn decode(role: Role, frame: Frame<'_>) -> Result<Received, String> {
    match (role, frame.kind) {
        (Role::Stranger, kind::HELLO) => codec::decode(frame.payload).map(Received::Hello),
        (Role::Peer(_) | Role::Client | Role::Caller | Role::Admin, kind::CAPABILITIES) => {
            let (capabilities, rest) = codec::decode_prefix(frame.payload)?;
            Ok(match codec::decode_prefix(rest) {
                Ok((Some(testimony), _)) => Received::Testimony(testimony),
                Ok((None, rest)) if let Ok((failures, _)) = codec::decode_prefix(rest) => {
                    Received::Failures(failures)
                }
                _ => Received::Capabilities(capabilities),
            })
        }
        (Role::Peer(_), kind::PEER) => codec::decode(frame.payload).map(Received::Peer),
        (Role::Client | Role::Caller, kind::REQUEST) => codec::decode(frame.payload).map(Received::Request),
        (Role::Client | Role::Caller, kind::CALL) => codec::decode(frame.payload).map(Received::Call),
        (Role::Admin, kind::ADMIN) => codec::decode(frame.payload).map(Received::Order),
        (Role::Dialled(_), kind::RESPONSE) => codec::decode(frame.payload).map(Received::Response),
        (Role::Dialled(_), kind::CALL_ANSWER) => codec::decode(frame.payload).map(Received::CallAnswer),
        (Role::Dialled(_), kind::REJECT) => codec::decode_rejection(frame.payload).map(Received::Reject),
        (_, kind) => Err(format!("a frame of kind {kind} has no place here")),
    }
}

//! HTTP proxies, one in front of each server, that drop, delay and repeat requests and replies.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use shardpaxosbank::internal::sim::workload::SplitMix64;

use crate::http::client::operation;
use crate::support::LIMIT;

const DELAY: Duration = Duration::from_millis(50);
const ERROR_PAGE: &[u8] = b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 4\r\n\r\nOops";

/// What happens to one request. The *kept* ones reach the bank in [`Proxies::deliver_kept`].
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Fault {
    None,
    DropRequest,
    DropReply,
    /// The bank gets the request, and the client gets the proxy's own error.
    ErrorPage,
    /// The proxy answers with this status and body, and the bank gets nothing.
    Answer(u16, &'static str),
    /// The request and the reply each take this long.
    Delay(Duration),
    /// A reply begins, and grows for ever.
    Trickle,
    ReplyTwice,
    /// The reply comes in chunks, after an interim one.
    Chunks,
    /// The request is kept, and its connection breaks.
    Keep,
    /// The request is kept, and its connection stays silent.
    Hang,
    /// The bank gets the request twice, and a third copy is kept.
    Repeat,
}

#[derive(Default)]
pub struct Plan {
    /// The faults of the next requests.
    pub faults: VecDeque<Fault>,
    /// Draws the faults of the requests after those.
    pub chance: Option<SplitMix64>,
    /// The proxy and the text of each request so far.
    pub requests: Vec<(usize, String)>,
    /// The largest number of connections that were open at once.
    pub most_connections: usize,
    connections: usize,
    kept: Vec<Vec<u8>>,
}

impl Plan {
    /// Forgets the largest number of connections, and returns the present one.
    pub fn restart_count(&mut self) -> usize {
        self.most_connections = self.connections;
        self.connections
    }

    fn count_connection(&mut self) {
        self.connections += 1;
        self.most_connections = self.most_connections.max(self.connections);
    }

    fn next_fault(&mut self) -> Fault {
        use Fault::{Delay, DropReply, DropRequest, ErrorPage, Keep, Repeat};
        let random = [DropRequest, DropReply, ErrorPage, Delay(DELAY), Keep, Repeat];
        let draw = || random.get(self.chance.as_mut()?.below(16) as usize).copied();
        self.faults.pop_front().or_else(draw).unwrap_or(Fault::None)
    }
}

#[derive(Clone)]
pub struct Proxies {
    pub urls: Vec<String>,
    pub plan: Arc<Mutex<Plan>>,
    servers: Vec<String>,
}

/// Reads a request or a response.
fn read_message(stream: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    while !bytes.ends_with(b"\r\n\r\n") {
        if stream.read_until(b'\n', &mut bytes)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }

    let head = String::from_utf8_lossy(&bytes).to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let start = bytes.len();
    bytes.resize(start + length.unwrap_or(0), 0);
    stream.read_exact(&mut bytes[start..])?;
    Ok(bytes)
}

fn connect(server: &str) -> io::Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(LIMIT))?;
    Ok(BufReader::new(stream))
}

fn exchange(server: &mut BufReader<TcpStream>, request: &[u8]) -> io::Result<Vec<u8>> {
    server.get_mut().write_all(request)?;
    read_message(server)
}

fn in_chunks(reply: &[u8]) -> Vec<u8> {
    let (head, body) = str::from_utf8(reply).expect("text").split_once("\r\n\r\n").expect("a head");
    let head = head.replace(&format!("Content-Length: {}", body.len()), "transfer-encoding: chunked");
    let chunks = String::from_iter(body.chars().map(|char| format!("{:x}\r\n{char}\r\n", char.len_utf8())));
    format!("HTTP/1.1 100 Continue\r\n\r\n{head}\r\n\r\n{chunks}0\r\n\r\n").into()
}

impl Proxies {
    pub fn before(servers: Vec<String>) -> Proxies {
        let listeners =
            Vec::from_iter(servers.iter().map(|_| TcpListener::bind("127.0.0.1:0").expect("a port")));
        let url = |listener: &TcpListener| format!("http://{}", listener.local_addr().expect("a socket"));
        let proxies = Proxies { urls: listeners.iter().map(url).collect(), plan: Arc::default(), servers };

        for (index, listener) in listeners.into_iter().enumerate() {
            let proxies = proxies.clone();
            thread::spawn(move || {
                for client in listener.incoming().flatten() {
                    let proxies = proxies.clone();
                    thread::spawn(move || {
                        proxies.plan.lock().count_connection();
                        _ = proxies.serve(index, client);
                        proxies.plan.lock().connections -= 1;
                    });
                }
            });
        }
        proxies
    }

    fn serve(&self, index: usize, client: TcpStream) -> io::Result<()> {
        let server = &self.servers[index];
        let mut client = BufReader::new(client);
        // A connection for each request would use up the ports.
        let mut upstream = None;
        let mut forward = |request: &[u8]| match &mut upstream {
            Some(stream) => exchange(stream, request),
            None => exchange(upstream.insert(connect(server)?), request),
        };

        loop {
            let request = read_message(&mut client)?;
            let mut plan = self.plan.lock();
            let fault = plan.next_fault();
            if matches!(fault, Fault::Keep | Fault::Hang | Fault::Repeat) {
                plan.kept.push(request.clone());
            }
            plan.requests.push((index, String::from_utf8_lossy(&request).into_owned()));
            drop(plan);

            let reply = match fault {
                Fault::DropRequest | Fault::Keep => return Ok(()),
                Fault::Hang => return client.read(&mut [0]).map(drop),
                Fault::DropReply => return forward(&request).map(drop),
                Fault::ErrorPage => forward(&request).map(|_| ERROR_PAGE.to_vec())?,
                Fault::Answer(status, body) => {
                    let media_type = if status < 400 { "json" } else { "problem+json" };
                    let head = format!("HTTP/1.1 {status} Hm\r\nContent-Type: application/{media_type}");
                    format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into()
                }
                Fault::Repeat => forward(&request).and_then(|_| forward(&request))?,
                Fault::ReplyTwice => forward(&request)?.repeat(2),
                Fault::Chunks => in_chunks(&forward(&request)?),
                Fault::None => forward(&request)?,
                Fault::Delay(delay) => {
                    thread::sleep(delay);
                    forward(&request).inspect(|_| thread::sleep(delay))?
                }
                Fault::Trickle => {
                    client.get_mut().write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n")?;
                    loop {
                        client.get_mut().write_all(b" ")?;
                        thread::sleep(DELAY);
                    }
                }
            };
            client.get_mut().write_all(&reply)?;
        }
    }

    /// Lets the kept writes reach the first server now, and waits for their results.
    pub fn deliver_kept(&self) {
        let kept = std::mem::take(&mut self.plan.lock().kept);
        for request in kept.iter().filter(|request| !request.starts_with(b"GET")) {
            let reply = connect(&self.servers[0]).and_then(|mut server| exchange(&mut server, request));
            reply.expect("the server runs");
        }
    }

    /// The operations that have been requested, each with the names of its parameters and fields.
    pub fn operations(&self) -> BTreeMap<&'static str, BTreeSet<String>> {
        let mut operations = BTreeMap::<_, BTreeSet<String>>::new();
        for (_, text) in &self.plan.lock().requests {
            let line = text.split(" HTTP/").next().expect("a line").replacen("/v1", "", 1);
            let names =
                operations.entry(operation(&line)["operationId"].as_str().expect("an id")).or_default();

            let parameters = line.split(['?', '&']).skip(1);
            names.extend(parameters.filter_map(|pair| pair.split(['=', '%']).next()).map(String::from));
            let (_, body) = text.split_once("\r\n\r\n").expect("a head");
            if let Ok(Value::Object(fields)) = serde_json::from_str(body) {
                names.extend(fields.keys().cloned());
            }
        }
        operations
    }
}

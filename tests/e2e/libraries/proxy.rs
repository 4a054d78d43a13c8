//! HTTP proxies, one in front of each server, that drop, delay and repeat requests and replies.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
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
    Delay,
    /// The request is kept, and its connection breaks.
    Keep,
    /// The request is kept, and its connection stays silent.
    Hang,
    /// The bank gets the request twice, and a third copy is kept.
    Repeat,
}

type Hook = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub struct Plan {
    /// The faults of the next requests.
    pub faults: VecDeque<Fault>,
    /// Draws the faults of the requests after those.
    pub chance: Option<SplitMix64>,
    /// The proxy and the text of each request so far.
    pub requests: Vec<(usize, String)>,
    kept: Vec<Vec<u8>>,
}

impl Plan {
    fn next_fault(&mut self) -> Fault {
        use Fault::{Delay, DropReply, DropRequest, ErrorPage, Keep, Repeat};
        let random = [DropRequest, DropReply, ErrorPage, Delay, Keep, Repeat];
        let draw = || random.get(self.chance.as_mut()?.below(16) as usize).copied();
        self.faults.pop_front().or_else(draw).unwrap_or(Fault::None)
    }
}

#[derive(Clone)]
pub struct Proxies {
    pub urls: Vec<String>,
    pub plan: Arc<Mutex<Plan>>,
    /// Runs once, and ends before any further cancellation is passed on.
    pub before_cancel: Arc<Mutex<Option<Hook>>>,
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

fn forward(server: &str, request: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(request)?;
    read_message(&mut BufReader::new(stream))
}

impl Proxies {
    pub fn before(servers: Vec<String>) -> Proxies {
        let listeners =
            Vec::from_iter(servers.iter().map(|_| TcpListener::bind("127.0.0.1:0").expect("a port")));
        let url = |listener: &TcpListener| format!("http://{}", listener.local_addr().expect("a socket"));
        let proxies = Proxies {
            urls: listeners.iter().map(url).collect(),
            plan: Arc::default(),
            before_cancel: Arc::default(),
            servers,
        };

        for (index, listener) in listeners.into_iter().enumerate() {
            let proxies = proxies.clone();
            thread::spawn(move || {
                for client in listener.incoming().flatten() {
                    let proxies = proxies.clone();
                    thread::spawn(move || proxies.serve(index, client));
                }
            });
        }
        proxies
    }

    fn serve(&self, index: usize, client: TcpStream) -> io::Result<()> {
        let server = &self.servers[index];
        let mut client = BufReader::new(client);
        loop {
            let request = read_message(&mut client)?;
            let text = String::from_utf8_lossy(&request).into_owned();

            let mut plan = self.plan.lock();
            let is_cancel = text.contains("/cancel");
            let fault = plan.next_fault();
            if matches!(fault, Fault::Keep | Fault::Hang | Fault::Repeat) {
                plan.kept.push(request.clone());
            }
            plan.requests.push((index, text));
            drop(plan);
            if is_cancel {
                let mut waiting = self.before_cancel.lock();
                if let Some(hook) = waiting.take() {
                    hook();
                }
            }

            let reply = match fault {
                Fault::DropRequest | Fault::Keep => return Ok(()),
                Fault::Hang => return client.read(&mut [0]).map(drop),
                Fault::DropReply => return forward(server, &request).map(drop),
                Fault::ErrorPage => forward(server, &request).map(|_| ERROR_PAGE.to_vec())?,
                Fault::Repeat => forward(server, &request).and_then(|_| forward(server, &request))?,
                Fault::None => forward(server, &request)?,
                Fault::Delay => {
                    thread::sleep(DELAY);
                    forward(server, &request).inspect(|_| thread::sleep(DELAY))?
                }
            };
            client.get_mut().write_all(&reply)?;
        }
    }

    /// Lets the kept writes reach the first server now, and waits for their results.
    pub fn deliver_kept(&self) {
        let kept = std::mem::take(&mut self.plan.lock().kept);
        for request in kept.iter().filter(|request| !request.starts_with(b"GET")) {
            forward(&self.servers[0], request).expect("the server runs");
        }
    }

    /// The ids of the operations that have been requested.
    pub fn operations(&self) -> BTreeSet<&'static str> {
        let id = |(_, text): &(usize, String)| {
            let line = text.split(" HTTP/").next().expect("a line").replacen("/v1", "", 1);
            operation(&line)["operationId"].as_str().expect("an id")
        };
        self.plan.lock().requests.iter().map(id).collect()
    }
}

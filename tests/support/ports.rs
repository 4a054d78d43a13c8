//! Ports that no other test takes.

use std::net::TcpListener;

use parking_lot::Mutex;
use shardpaxosbank::internal::runner::cluster::Port;

/// Reserves one of these blocks of ports until this process ends, and returns its first port. The
/// process listens on that port, which keeps other tests and other test runs from the block. The
/// ports at `offsets` from it are free.
///
/// All blocks lie below 20000. Neither the system nor `bank bench` chooses such a port, so nobody
/// takes one before its server starts or while it is down.
fn reserve_block(blocks: &[u16], offsets: &[u16]) -> u16 {
    static GUARDS: Mutex<Vec<TcpListener>> = Mutex::new(Vec::new());
    // The check must not listen, because a child that is being started could inherit its socket.
    let is_free = Port::is_free;
    let (earlier, later) = blocks.split_at(std::process::id() as usize % blocks.len());
    for first in later.iter().chain(earlier).copied() {
        let Ok(guard) = TcpListener::bind(("127.0.0.1", first)) else { continue };
        if offsets.iter().all(|offset| is_free(first + offset)) {
            GUARDS.lock().push(guard);
            return first;
        }
    }
    panic!("all {} blocks of ports from {} on are taken", blocks.len(), blocks[0]);
}

/// Returns ports that nobody else takes while this process runs.
pub fn free_ports(count: usize) -> Vec<u16> {
    const BLOCK: usize = 16;
    assert!(count < BLOCK, "a block has no {count} ports");
    // Browsers refuse the port 10080.
    let blocks: Vec<u16> = (10_100..20_000 - BLOCK as u16).step_by(BLOCK).collect();
    let offsets: Vec<u16> = (1..).take(count).collect();
    let first = reserve_block(&blocks, &offsets);
    offsets.iter().map(|offset| first + offset).collect()
}

/// Returns a `--base-port` for this many servers, whose ports nobody else takes while this process
/// runs.
pub fn base_port(servers: u16) -> u16 {
    const BLOCK: usize = 10;
    assert!(usize::from(servers) < BLOCK, "a block has no ports for {servers} servers");
    // A server has three ports, 100 apart. The blocks begin above the ports of the manual.
    let rows = (7_300..10_000).step_by(300);
    let blocks: Vec<u16> = rows.flat_map(|row| (row..row + 100).step_by(BLOCK)).collect();
    let offsets: Vec<u16> = (1..=servers).flat_map(|server| [server, 100 + server, 200 + server]).collect();
    reserve_block(&blocks, &offsets)
}

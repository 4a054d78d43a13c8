//! `bank node`: runs one server as a process.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam::channel::Sender;
use mio::Waker;
use mio::net::TcpListener;
use parking_lot::Mutex;

use crate::base::clock::Clock;
use crate::base::config::{Settings, limits};
use crate::base::os::{flush, socket_of};
use crate::base::types::{NodeId, Origin};
use crate::cli::own_address::{self, Bound};
use crate::client::config_file::{self, ClusterConfig};
use crate::client::config_reload::ReloadedConfig;
use crate::journal::cold::ColdOptions;
use crate::net::address::{Address, is_loopback_ip};
use crate::net::security::certificate::CertificateSubject;
use crate::node::event_loop::placement::check_placement;
use crate::node::event_loop::{self, Control, Directories, poll_and_waker};
use crate::node::http::{self, ServerPages};
use crate::runner::capacity::affordable_connections;
use crate::runner::cluster::{IfUnformatted, LoopResources, open_log, prepare, protect};
use crate::terminal::exit::{CommandError, Exit, ResultExt};
use crate::terminal::{print, signals};
use crate::transport::admin::config_changes::{ConfigState, SharedConfigState};
use crate::transport::admin::status::Status;
use crate::transport::connections::{Audience, Context, Endpoints};
use crate::transport::listen;
use crate::wal::FileDisk;

/// How long a server waits for an address or a directory that another process uses. A process that
/// was killed a moment ago may still hold them.
const IN_USE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The environment variable that names the supervisor's socket; see sd_notify(3).
pub(super) const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// Arguments of `bank node`.
pub struct NodeArgs {
    pub config: PathBuf,
    pub server: String,
    pub data_dir: PathBuf,
    /// The directory for old journal files. They move there at the age of `cold_after_hours`.
    pub cold_dir: Option<PathBuf>,
    pub cold_after_hours: u32,
    /// Format the data directory if it is not formatted yet. The bank may be new or not.
    pub format: bool,
    /// Format the data directory if it is not formatted yet, as the replacement of a lost disk.
    pub rejoin: bool,
    /// The host to listen on, if it differs from the one in the configuration.
    pub listen: Option<String>,
    /// Whether to act as if the configuration had `open_to_network = true`.
    pub is_open_to_network: bool,
    /// The file that receives the process id once the server listens.
    pub pid_file: Option<PathBuf>,
    /// The level above which the cluster must not rise. The directory remembers it.
    pub hold_level: Option<u32>,
}

/// Runs one server until it receives a termination signal.
///
/// # Errors
///
/// The server cannot start, it has stopped permanently because of an error, or it has stopped
/// because its host name now resolves to another address of this machine.
pub fn node(args: NodeArgs) -> Result<Exit, CommandError> {
    let (server, config, file) = configure(&args.config, &args.server)?;
    let topology = config.context.topology;
    let with_server_name = |e: CommandError| e.about(server);
    let binder = Binder::new(&config.context, args.listen.as_deref(), args.is_open_to_network);
    let Listening { listeners, description, bound } =
        open_listeners(server, &config, binder).map_err(with_server_name)?;
    let bank_id = config.context.cluster_id;
    let if_unformatted = match (args.format, args.rejoin) {
        (true, _) => IfUnformatted::Format(bank_id, Origin::Provisional),
        (_, true) => IfUnformatted::Format(bank_id, Origin::Replacement),
        _ => IfUnformatted::Refuse,
    };
    if args.data_dir.is_dir() {
        // Waits until a process that is about to end has released its lock. `open_log` takes the
        // lock again.
        let _ = when_free(|| FileDisk::open(&args.data_dir));
    }
    let (mut wal, recovered) = open_log(
        &args.data_dir,
        server,
        topology,
        config.context.roster().shard_of(server),
        Some(bank_id),
        if_unformatted,
    )
    .or_usage("--data-dir")?;
    if args.hold_level.is_some() {
        wal.set_held_level(args.hold_level).or_usage("--hold-level")?;
    }
    protect(wal.disk());
    let (control, commands) = crossbeam::channel::unbounded();
    let (poll, waker) = poll_and_waker().or_usage(format_args!("{server}: cannot create an event loop"))?;
    let stop = control.clone();
    let wake = waker.clone();
    let mut is_stopping = false;
    signals::on_termination(move || {
        // A second signal stops the server at once. If the loop has ended, the process is about to
        // end too.
        let _ = stop.send(if is_stopping { Control::Stop } else { Control::Leave });
        is_stopping = true;
        let _ = wake.wake();
    })?;
    let own_address = watch_address(server, bound, control.clone(), waker.clone())?;
    let config_state = SharedConfigState::default();
    let on_update = config_callback(config_state.clone(), control.clone(), waker.clone());
    let watcher = file.map(|file| file.watch(server, config.clone(), on_update)).transpose();
    let _watcher = watcher.or_usage(format_args!("{server}: no thread"))?;
    let status = Arc::new(Mutex::new(Status::new(server)));
    let clock = Clock::start();
    let admin = config.allow_admin;
    let reach = limits::WITNESS_REACH;
    let resources =
        LoopResources { poll, waker, listeners, control: commands, status: status.clone(), admin, reach };
    let connections =
        affordable_connections(config.settings.connections, 1, &config.context.grown_topology());
    let settings = Settings { connections, ..config.settings };
    let context = config.context;
    let mut setup = prepare(server, context.clone(), settings, clock, (wal, recovered), resources)?;
    check_placement(&context, &setup.state.lock().shard).or_usage(server)?;
    setup.directories = directories(&args)?;
    // Serves the pages until this function returns.
    let pages = || ServerPages::new(status.clone(), context.clone(), clock).with_directory(&args.data_dir);
    let serve = |address| {
        binder.bind(address, |found| http::serve(found, pages().with_config_updates(config_state.clone())))
    };
    let _http = context.addresses[&server].admin.as_ref().map(serve).transpose().map_err(with_server_name)?;
    // The lock on the directory guarantees that no running server's file is overwritten.
    if let Some(path) = &args.pid_file {
        write_pid(path)?;
    }
    notify_supervisor();
    print::remark(format_args!("{server} listens on {description}"));
    let thread = std::thread::Builder::new().name(server.to_string()).spawn(move || {
        warn_of_skipped_syncs(server);
        event_loop::run(setup)
    });
    let thread = thread.or_usage(format_args!("{server}: no thread"))?;
    let ended =
        thread.join().unwrap_or_else(|_| Err(io::Error::other("its thread panicked; see the message above")));
    // The sender had to live until here, because a closed channel stops the event loop.
    drop(control);
    ended.or_failure("the server has stopped permanently")?;
    match own_address.move_found() {
        Some(why) => Err(with_server_name(CommandError::new(Exit::NotYet, why))),
        None => Ok(Exit::Success),
    }
}

/// Starts a watcher that shuts the server down gracefully if its host name starts to resolve to
/// another address of this machine.
fn watch_address(
    server: NodeId,
    bound: Vec<Bound>,
    control: Sender<Control>,
    waker: Arc<Waker>,
) -> Result<own_address::AddressWatcher, CommandError> {
    let stop = move || {
        // If the loop has ended, the process is about to end too.
        let _ = control.send(Control::Leave);
        let _ = waker.wake();
    };
    own_address::AddressWatcher::start(server, bound, stop).or_usage(format_args!("{server}: no thread"))
}

/// Returns the server's directories. It does not access the cold directory, because a server must
/// be able to start while that directory hangs.
fn directories(args: &NodeArgs) -> Result<Directories, CommandError> {
    let dir = args.cold_dir.as_ref().map(std::path::absolute).transpose().or_usage("--cold-dir")?;
    let after = Duration::from_secs(3600) * args.cold_after_hours;
    Ok(Directories { data: Some(args.data_dir.clone()), cold: dir.map(|dir| ColdOptions { dir, after }) })
}

/// Returns the callback that passes each configuration update to the HTTP pages and to the event
/// loop.
fn config_callback(
    latest: SharedConfigState,
    control: Sender<Control>,
    waker: Arc<Waker>,
) -> impl Fn(Arc<ConfigState>) {
    move |config_state| {
        *latest.lock() = Some(config_state.clone());
        // If the loop has ended, the process is about to end too.
        let _ = control.send(Control::Configured(config_state));
        let _ = waker.wake();
    }
}

/// Loads the configuration with the identity of the server called `name`. In a secured bank, it
/// also checks that server's certificate and the users. Returns the server's id, the configuration,
/// and the handle for reloading the file, if any.
pub(super) fn configure(
    path: &Path,
    name: &str,
) -> Result<(NodeId, ClusterConfig, Option<ReloadedConfig>), CommandError> {
    let (mut config, file) = ReloadedConfig::open(path).map_err(CommandError::usage)?;
    let server = config_file::server_in(&config.context.roster(), name).or_usage("--server")?;
    config.context.act_as(CertificateSubject::Server(server));
    if let Some(security) = config.context.security() {
        security.check().or_usage(server)?;
        security.users().or_usage(server)?;
    }
    Ok((server, config, file))
}

fn warn_of_skipped_syncs(server: NodeId) {
    if flush::is_skipped() {
        log::warn!(
            "{server} does not sync its files, because BANK_TEST_FLUSHES is set: a power failure can lose \
             confirmed transfers; unset the variable outside of tests"
        );
    }
}

// ---- listeners ----

/// The listeners of a server's event loop.
struct Listening {
    listeners: Vec<(TcpListener, Audience)>,
    /// The addresses of the listeners, formatted for the startup message.
    description: String,
    bound: Vec<Bound>,
}

/// Binds the server's addresses.
fn open_listeners(
    server: NodeId,
    config: &ClusterConfig,
    binder: Binder<'_>,
) -> Result<Listening, CommandError> {
    let endpoints = &config.context.addresses[&server];
    let (listener, peer) = binder.bind(&endpoints.peer, listen)?;
    if binder.host.is_none()
        && is_loopback_by_mistake(&endpoints.peer, peer, config.context.addresses.values())
    {
        log::warn!(
            "{server} listens on {} only, to which {} resolves on this machine (see /etc/hosts): other machines cannot reach \
             it; --listen names another host",
            peer.ip(),
            endpoints.peer.host()
        );
    }
    let mut bound = vec![Bound { address: binder.address(&endpoints.peer)?, socket: peer }];
    if endpoints.peer == endpoints.client {
        return Ok(Listening {
            listeners: vec![(listener, Audience::Anybody)],
            description: peer.to_string(),
            bound,
        });
    }
    let (clients, client) = binder.bind(&endpoints.client, listen)?;
    let description = format!("{client} for clients, and on {peer} for servers");
    bound.push(Bound { address: binder.address(&endpoints.client)?, socket: client });
    Ok(Listening {
        listeners: vec![(listener, Audience::Peers), (clients, Audience::Clients)],
        description,
        bound,
    })
}

/// Whether the server listens only on a loopback address, although its host name suggests that
/// other machines should reach it.
fn is_loopback_by_mistake<'a>(
    address: &Address,
    found: SocketAddr,
    mut all: impl Iterator<Item = &'a Endpoints>,
) -> bool {
    let names_this_machine = address.host() == "localhost" || address.is_literal();
    found.ip().is_loopback() && !names_this_machine && all.any(|other| other.peer.host() != address.host())
}

/// Binds the addresses of a server. Every listener of `bank node` passes through it.
#[derive(Clone, Copy)]
pub(super) struct Binder<'a> {
    /// Replaces the host of each address.
    host: Option<&'a str>,
    may_leave_loopback: bool,
}

impl<'a> Binder<'a> {
    pub(super) fn new(context: &Context, host: Option<&'a str>, is_open_to_network: bool) -> Binder<'a> {
        let needs_login = context.security().is_some_and(|security| security.is_required());
        Binder { host, may_leave_loopback: needs_login || context.is_open_to_network || is_open_to_network }
    }

    /// Refuses an address at which strangers could use the bank, unless the operator wants that
    /// (U4).
    pub(super) fn check(self, found: SocketAddr) -> io::Result<()> {
        if self.may_leave_loopback || is_loopback_ip(found.ip()) {
            return Ok(());
        }
        let why = format!(
            "anybody who reaches {found} could move all the money, because tls is not \"required\"; secure the \
             bank as docs/operating/security.md says, or accept that with `open_to_network = true` in the \
             configuration or with `bank node --open-to-network`"
        );
        Err(io::Error::new(ErrorKind::PermissionDenied, why))
    }

    fn address(self, configured: &Address) -> Result<Address, CommandError> {
        self.host
            .map_or(Ok(configured.clone()), |host| configured.with_host(host))
            .map_err(CommandError::usage)
    }

    /// Binds an address by calling `attempt`, and retries for a while if the address is in use.
    fn bind<T>(
        self,
        configured: &Address,
        attempt: impl Fn(SocketAddr) -> io::Result<T>,
    ) -> Result<T, CommandError> {
        let address = self.address(configured)?;
        when_free(|| address.try_each(|found| self.check(found).and_then(|()| attempt(found)))).map_err(|e| {
            let is_permanent = matches!(e.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied);
            // Other errors may be temporary: while a machine boots, names and addresses can be
            // missing.
            CommandError::new(if is_permanent { Exit::Usage } else { Exit::NotYet }, e.to_string())
        })
    }
}

/// Calls `attempt`, and retries for up to [`IN_USE_TIMEOUT`] while another process holds the
/// resource.
fn when_free<T>(attempt: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let begun = Instant::now();
    let mut has_logged = false;
    loop {
        match attempt() {
            Err(e) if is_taken(&e) && begun.elapsed() < IN_USE_TIMEOUT => {
                if !has_logged {
                    has_logged = true;
                    log::info!("waiting up to {IN_USE_TIMEOUT:?}: {e}");
                }
                // Polls, because the system sends no notification when an address or a lock becomes
                // free.
                std::thread::sleep(RETRY_INTERVAL);
            }
            done => return done,
        }
    }
}

fn is_taken(e: &io::Error) -> bool {
    matches!(e.kind(), ErrorKind::AddrInUse | ErrorKind::ResourceBusy)
}

// ---- notifications ----

/// Writes the process id. A full disk does not keep the server from running.
fn write_pid(path: &Path) -> Result<(), CommandError> {
    match std::fs::write(path, format!("{}\n", std::process::id())) {
        Err(e) if matches!(e.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
            log::warn!("--pid-file {}: {e}", path.display());
            Ok(())
        }
        written => written.or_usage(format_args!("--pid-file {}", path.display())),
    }
}

/// Notifies the supervisor, such as systemd or `bank up`, that the server listens; see
/// sd_notify(3).
fn notify_supervisor() {
    let Some(name) = std::env::var_os(NOTIFY_SOCKET) else { return };
    let sent = socket_of(&name).and_then(|address| {
        let message = format!("READY=1\nMAINPID={}", std::process::id());
        UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address)
    });
    if let Err(e) = sent {
        log::warn!("{NOTIFY_SOCKET} {}: {e}", name.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_means_this_machine_by_accident_is_noticed() {
        let endpoints = |host: &str| Endpoints::from(format!("{host}:7001").parse::<Address>().expect("one"));
        let is_loopback_by_mistake = |host: &str, found: &str, other: &str| {
            let own = endpoints(host);
            let other = endpoints(other);
            is_loopback_by_mistake(
                &own.peer,
                format!("{found}:7001").parse().expect("one"),
                [&own, &other].into_iter(),
            )
        };
        assert!(is_loopback_by_mistake("bank-1", "127.0.1.1", "bank-2"));
        assert!(!is_loopback_by_mistake("bank-1", "10.0.0.1", "bank-2"));
        // Either all servers run on this machine, or loopback was chosen on purpose.
        assert!(!is_loopback_by_mistake("bank-1", "127.0.1.1", "bank-1"));
        assert!(!is_loopback_by_mistake("localhost", "127.0.0.1", "bank-2"));
        assert!(!is_loopback_by_mistake("127.0.0.1", "127.0.0.1", "bank-2"));
    }
}

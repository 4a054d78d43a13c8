//! Watches the configuration file of a server, and reports which changes need a restart.

use std::io;
use std::sync::Arc;

use crossbeam::channel::{RecvTimeoutError, Sender, bounded};

use crate::base::types::NodeId;
use crate::client::config_file::ClusterConfig;
use crate::client::config_reload::ReloadedConfig;
use crate::net::security::reloaded::RELOAD_INTERVAL;
use crate::transport::admin::config_changes::ConfigState;
use crate::transport::admin::findings::{Finding, FindingKind};

/// A handle to the thread that watches a server's configuration file. The thread ends when the
/// handle is dropped. It is not joined, because a file system may hang.
pub(crate) struct ConfigWatcher {
    _alive: Sender<()>,
}

impl ReloadedConfig {
    /// Compares the current file with `started`, the configuration with which the server `me` runs.
    /// Returns the addresses to use and the findings to report.
    fn compare_with(&self, me: NodeId, started: &ClusterConfig) -> ConfigState {
        let current = self.current();
        let mut addresses = current.context.addresses.clone();
        addresses.insert(me, started.context.addresses[&me].clone());
        let preferred_leaders = current.context.preferred_leaders.clone();
        let (refusal, failed_reloads) = self.contents.refusal();
        let mut findings: Vec<Finding> = refusal.into_iter().map(Finding::file_refused).collect();
        let awaiting_restart = needs_restart(me, started, &current);
        let listed_clusters = current.context.roster().clusters();
        if !awaiting_restart.is_empty() {
            let mut text = format!(
                "the configuration has changed in {}; restart the server",
                awaiting_restart.join(", ")
            );
            if listed_clusters < started.context.roster().clusters() {
                text += " unless a removed cluster has already joined the bank";
            }
            findings.push(Finding::new(FindingKind::RestartNeeded, text));
        }
        let clock_offset = current.context.clock_offset;
        let lineups = current.context.lineups.clone();
        ConfigState {
            addresses,
            lineups,
            preferred_leaders,
            clock_offset,
            findings,
            listed_clusters,
            failed_reloads,
        }
    }

    /// Starts a thread that checks the file, the certificates and the users every second, so that
    /// the event loop of the server `me` does not have to. The thread calls `on_change` whenever
    /// the result of [`Self::compare_with`] changes.
    pub(crate) fn watch(
        self,
        me: NodeId,
        started: ClusterConfig,
        on_change: impl Fn(Arc<ConfigState>) + Send + 'static,
    ) -> io::Result<ConfigWatcher> {
        let (_alive, dropped) = bounded(0);
        let run = move || {
            let addresses = started.context.addresses.clone();
            let listed_clusters = started.context.roster().clusters();
            let mut reported = Arc::new(ConfigState {
                addresses,
                lineups: started.context.lineups.clone(),
                preferred_leaders: started.context.preferred_leaders.clone(),
                clock_offset: started.context.clock_offset,
                findings: Vec::new(),
                listed_clusters,
                failed_reloads: 0,
            });
            while dropped.recv_timeout(RELOAD_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Some(security) = started.context.security() {
                    security.refresh();
                }
                let news = self.compare_with(me, &started);
                if news != *reported {
                    log_changes(me, &reported, &news);
                    reported = Arc::new(news);
                    on_change(reported.clone());
                }
            }
        };
        std::thread::Builder::new().name(format!("{me} config")).spawn(run)?;
        Ok(ConfigWatcher { _alive })
    }
}

/// Returns the names of the settings that have changed in `current`, and that the server `me`
/// applies only after a restart.
fn needs_restart(me: NodeId, started: &ClusterConfig, current: &ClusterConfig) -> Vec<&'static str> {
    let old = started.settings;
    let new = current.settings;
    let old_tls = started.context.security();
    let new_tls = current.context.security();
    let old_dir = old_tls.and_then(|tls| std::path::absolute(tls.dir()).ok());
    let new_dir = new_tls.and_then(|tls| std::path::absolute(tls.dir()).ok());
    let parts = [
        (
            "this server's own address",
            current.context.addresses.get(&me).is_some_and(|own| *own != started.context.addresses[&me]),
        ),
        ("the list of clusters", started.context.roster().clusters() != current.context.roster().clusters()),
        ("allow_admin", started.allow_admin != current.allow_admin),
        ("locks", old.locks != new.locks),
        ("tls", old_tls.map(|tls| tls.is_required()) != new_tls.map(|tls| tls.is_required())),
        ("open_to_network", started.context.is_open_to_network && !current.context.is_open_to_network),
        ("certificates", old_dir.zip(new_dir).is_some_and(|(old, new)| old != new)),
        ("[timeouts]", old.timeouts != new.timeouts),
        ("[keep]", old.keep != new.keep),
        (
            "[limits]",
            old.connections != new.connections || started.context.readers != current.context.readers,
        ),
        (
            "[clients]",
            old.require_id != new.require_id
                || started.context.aliases != current.context.aliases
                || old_tls.zip(new_tls).is_some_and(|(old, new)| old.proxies() != new.proxies()),
        ),
    ];
    parts.into_iter().filter_map(|(part, differs)| differs.then_some(part)).collect()
}

fn log_changes(me: NodeId, before: &ConfigState, news: &ConfigState) {
    let has_moved =
        |server: &NodeId| before.addresses.get(server).is_some_and(|old| *old != news.addresses[server]);
    for (server, at) in news.addresses.iter().filter(|(server, _)| has_moved(server)) {
        log::info!("{me} looks for {server} at {} (peers) and {} (clients) from now on", at.peer, at.client);
    }
    if before.clock_offset != news.clock_offset {
        log::info!("{me} has a max_clock_offset_ms of {} from now on", news.clock_offset.as_millis());
    }
    match (before.preferred_leaders.contains(&me), news.preferred_leaders.contains(&me)) {
        (false, true) => log::info!("{me} is a preferred leader from now on"),
        (true, false) => log::info!("{me} is no longer a preferred leader"),
        _ => {}
    }
    let is_new =
        |finding: &&Finding| finding.is(FindingKind::RestartNeeded) && !before.findings.contains(finding);
    for finding in news.findings.iter().filter(is_new) {
        log::warn!("{me}: {}", finding.text);
    }
}

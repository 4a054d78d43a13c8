//! Controls servers that run as processes, by orders over the wire.

use std::collections::BTreeMap;

use crate::client::config_file::ClusterConfig;
use crate::commands::cluster::Fleet;
use crate::commands::exit::CommandError;
use crate::commands::report::ServerState;
use crate::config::Timeouts;
use crate::connections::Context;
use crate::connections::admin::{self, AskError};
use crate::connections::order::{Order, Report};
use crate::types::{NodeId, Slot};

/// Servers that run as processes.
///
/// A process that cannot be reached counts as crashed until a later set finds it up again. Whether
/// its cluster can work without it shows in the outcomes.
pub(crate) struct Processes {
    config: ClusterConfig,
    states: BTreeMap<NodeId, ServerState>,
}

impl Processes {
    /// Contacts all servers, so that each is known to be up or down, and recovers those that an
    /// earlier run left disconnected. Fails if a server refuses because of another bank, another
    /// topology, or forbidden orders.
    pub(crate) fn connect(config: ClusterConfig) -> Result<Processes, CommandError> {
        let servers: Vec<NodeId> = config.context.roster().servers().collect();
        let mut fleet = Processes { config, states: BTreeMap::new() };
        for server in servers {
            fleet.states.insert(server, ServerState::Crashed);
            fleet.recover(server)?;
        }
        Ok(fleet)
    }

    /// Contacts all servers and leaves them as they are. Fails like [`Processes::connect`].
    pub(crate) fn attach(config: ClusterConfig) -> Result<Processes, CommandError> {
        let servers: Vec<NodeId> = config.context.roster().servers().collect();
        let mut fleet = Processes { config, states: BTreeMap::new() };
        for server in servers {
            let state = match fleet.ask(server, Order::Status) {
                Ok(Report::Status(status)) if status.failed => ServerState::Failed,
                Ok(_) => {
                    fleet.check_rights(server)?;
                    ServerState::Live
                }
                Err(e) if fleet.state(server) == ServerState::Crashed => {
                    log::warn!("{e}; it counts as down");
                    ServerState::Crashed
                }
                Err(e) => return Err(e),
            };
            fleet.states.insert(server, state);
        }
        Ok(fleet)
    }

    /// Fails if the user of a secured bank may not give orders. Without this, the user would only
    /// learn that transfers abort.
    fn check_rights(&mut self, server: NodeId) -> Result<(), CommandError> {
        if self.config.context.security().is_none() {
            return Ok(());
        }
        match self.ask(server, Order::AwaitApplied(Slot(0)))? {
            Report::Failed(why) => Err(CommandError::usage(why)),
            _ => Ok(()),
        }
    }

    /// Gives an order that brings a server into `state`. A server that is down is skipped.
    fn change(&mut self, server: NodeId, order: Order, state: ServerState) -> Result<(), CommandError> {
        match self.ask(server, order) {
            Ok(Report::Failed(why)) => return Err(CommandError::failure(why)),
            Ok(_) => _ = self.states.insert(server, state),
            Err(e) if self.state(server) == ServerState::Crashed => log::warn!("{e}; it counts as down"),
            Err(e) => return Err(e),
        }
        Ok(())
    }
}

impl Fleet for Processes {
    fn context(&self) -> &Context {
        &self.config.context
    }

    fn timeouts(&self) -> Timeouts {
        self.config.settings.timeouts
    }

    fn state(&self, server: NodeId) -> ServerState {
        self.states[&server]
    }

    fn ask(&mut self, server: NodeId, order: Order) -> Result<Report, CommandError> {
        admin::ask(&self.config.context, server, &order).map_err(|e| {
            let away = matches!(e, AskError::Unreachable(_));
            self.states.insert(server, if away { ServerState::Crashed } else { ServerState::Live });
            CommandError::failure(e)
        })
    }

    fn console(&mut self) -> Result<String, CommandError> {
        let servers = self.config.context.roster().servers();
        let mut live = servers.filter(|server| self.states[server] != ServerState::Crashed);
        let page = live.find_map(|server| self.config.context.console(server));
        let none =
            || CommandError::failure("no server that is up has an `admin` address in the configuration");
        page.ok_or_else(none)
    }

    fn crash(&mut self, server: NodeId) -> Result<(), CommandError> {
        Err(CommandError::failure(format!("{server} is a process of its own; kill it where it runs")))
    }

    fn restart(&mut self, server: NodeId) -> Result<(), CommandError> {
        Err(CommandError::failure(format!("{server} is a process of its own; start it where it runs")))
    }

    fn fail(&mut self, server: NodeId) -> Result<(), CommandError> {
        self.change(server, Order::Fail, ServerState::Failed)
    }

    fn recover(&mut self, server: NodeId) -> Result<(), CommandError> {
        self.change(server, Order::Recover, ServerState::Live)
    }
}

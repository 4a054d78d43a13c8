//! Controls servers that run as processes, by admin commands over the wire.

use crate::base::config::Timeouts;
use crate::base::config::limits::CLIENT_FRAME_BYTES;
use crate::base::types::{NodeId, Slot};
use crate::base::vec_map::VecMap;
use crate::runner::cluster::{ChangeResult, Fleet};
use crate::runner::report::{ServerChange, ServerState};
use crate::terminal::exit::CommandError;
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection::{AdminConnections, AskError};
use crate::transport::admin::growth::outdated_file;
use crate::transport::admin::status::Status;
use crate::transport::connections::Context;

/// The number of accounts in a command for balances, so that it and its report fit into frames.
const BALANCES_PER_FRAME: usize = CLIENT_FRAME_BYTES / 10;

/// Servers that run as processes.
///
/// A process that cannot be reached is treated as crashed until a later set or `recover` finds it
/// up again. The outcomes of the rows show whether its cluster can work without it.
pub(crate) struct Processes {
    context: Context,
    states: VecMap<NodeId, ServerState>,
    connections: AdminConnections,
}

impl Processes {
    fn new(context: &Context) -> Processes {
        let states = context.roster().servers().map(|server| (server, ServerState::Crashed)).collect();
        Processes { context: context.clone(), states, connections: AdminConnections::default() }
    }

    /// Contacts all servers to find out which are up, and recovers all that are disconnected, for
    /// example by an earlier run. Fails if a server refuses because it belongs to another bank, has
    /// another topology, or forbids admin commands.
    pub(crate) fn connect_and_recover(context: &Context) -> Result<Processes, CommandError> {
        let mut fleet = Processes::new(context);
        // Mistaking a slow server for a dead one would change outcomes. This covers two long turns.
        fleet.connections.min_timeout = 10 * Timeouts::MAX_SYNC;
        for server in context.roster().servers() {
            fleet.change(server, ServerChange::Recover)?;
        }
        Ok(fleet)
    }

    /// Contacts all servers without changing their state. Fails like
    /// [`Processes::connect_and_recover`].
    pub(crate) fn attach(context: &Context) -> Result<Processes, CommandError> {
        let mut fleet = Processes::new(context);
        for server in context.roster().servers() {
            let state = match fleet.ask_unless_down(server, AdminCommand::Status)? {
                Some(AdminReport::Status(status))
                    if let Some(why) = outdated_file(&context.roster(), [&*status]) =>
                {
                    return Err(CommandError::usage(why));
                }
                Some(AdminReport::Status(status)) if status.failed => ServerState::Failed,
                Some(_) => fleet.check_rights(server).map(|()| ServerState::Live)?,
                None => ServerState::Crashed,
            };
            fleet.states.insert(server, state);
        }
        Ok(fleet)
    }

    /// Fails if the user of a secured bank may not send admin commands. Without this check, the
    /// user would see only that transfers abort.
    fn check_rights(&mut self, server: NodeId) -> Result<(), CommandError> {
        if self.context.security().is_none() {
            return Ok(());
        }
        match self.ask(server, AdminCommand::AwaitApplied(Slot(0)))? {
            AdminReport::Failed(why) => Err(CommandError::usage(why)),
            _ => Ok(()),
        }
    }
}

impl Fleet for Processes {
    fn context(&self) -> &Context {
        &self.context
    }

    fn state(&self, server: NodeId) -> ServerState {
        self.states[&server]
    }

    fn ask(&mut self, server: NodeId, command: AdminCommand) -> Result<AdminReport, CommandError> {
        if let AdminCommand::Balances(accounts) = &command
            && accounts.len() > BALANCES_PER_FRAME
        {
            let mut all = Vec::new();
            for part in accounts.chunks(BALANCES_PER_FRAME) {
                match self.ask(server, AdminCommand::Balances(part.to_vec()))? {
                    AdminReport::Balances(balances) => all.extend(balances),
                    other => return Ok(other),
                }
            }
            return Ok(AdminReport::Balances(all));
        }
        self.connections.ask(&self.context, server, &command).map_err(|e| {
            let away = matches!(e, AskError::Unreachable(_));
            self.states.insert(server, if away { ServerState::Crashed } else { ServerState::Live });
            CommandError::failure(e)
        })
    }

    fn latest_status(&mut self, server: NodeId) -> Option<Status> {
        if self.state(server) == ServerState::Crashed {
            return None;
        }
        match self.ask_unless_down(server, AdminCommand::Status) {
            Ok(Some(AdminReport::Status(status))) => Some(*status),
            _ => None,
        }
    }

    fn console(&mut self, _port: u16) -> Result<String, CommandError> {
        let servers = self.context.roster().servers();
        let mut reachable = servers.filter(|server| self.states[server] != ServerState::Crashed);
        let page = reachable.find_map(|server| self.context.console(server));
        let none = "no server that is up has an `admin` address in the configuration";
        page.ok_or_else(|| CommandError::failure(none))
    }

    fn change(&mut self, server: NodeId, change: ServerChange) -> ChangeResult {
        let refuse =
            |advice| Err(CommandError::failure(format!("{server} is a process of its own; {advice}")));
        let (command, state) = match change {
            ServerChange::Fail => (AdminCommand::Fail, ServerState::Failed),
            ServerChange::Recover => (AdminCommand::Recover, ServerState::Live),
            ServerChange::Crash => return refuse("kill it where it runs"),
            ServerChange::Restart => return refuse("start it where it runs"),
            ServerChange::Rejoin => return refuse("start it where it runs, with bank node --rejoin"),
        };
        match self.ask_unless_down(server, command)? {
            Some(AdminReport::Failed(why)) => return Err(CommandError::failure(why)),
            Some(_) => _ = self.states.insert(server, state),
            None => {}
        }
        Ok(None)
    }
}

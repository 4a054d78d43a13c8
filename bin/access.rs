//! The arguments of `bank cert` and `bank user`.

use clap::{Args, Subcommand};
use shardpaxosbank::internal::exit::CommandError;
use shardpaxosbank::internal::operate::access::{self, ChangeScope, Choice, NewUser};
use shardpaxosbank::internal::security::names::NamePatterns;
use shardpaxosbank::internal::security::users::{AccountRanges, UserRole};

use crate::ConfigFlag;

/// The flag that keeps a change from being sent to the servers.
#[derive(Args)]
pub struct Offline {
    /// Change only users.toml, and contact no server. The change takes effect when a server reads
    /// the file, or with `bank user sync`. The latest change of a user wins, so this machine's
    /// clock must be right.
    #[arg(long)]
    offline: bool,
}

impl Offline {
    fn scope(&self) -> ChangeScope {
        if self.offline { ChangeScope::FileOnly } else { ChangeScope::Servers }
    }
}

/// Without a command, the certificates are listed.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Cert {
    #[command(flatten)]
    config: ConfigFlag,
    #[command(subcommand)]
    command: Option<CertCommand>,
}

#[derive(Subcommand)]
enum CertCommand {
    /// List the certificates, when each expires, and those that are revoked.
    List {
        #[command(flatten)]
        config: ConfigFlag,
    },
    /// Create an authority for the bank, and certificates for its servers and the user operator.
    /// Existing files are kept.
    Create {
        #[command(flatten)]
        config: ConfigFlag,
    },
    /// Issue new certificates with new keys. Running servers notice the new files.
    ///
    /// The old certificates stay valid until they expire or are revoked.
    Renew {
        #[command(flatten)]
        config: ConfigFlag,
        /// Servers and users, such as S1; by default, all whose certificates are on this machine.
        /// Naming a user who has only a password gives it a certificate.
        names: Vec<String>,
        /// An additional name or IP address by which clients reach the servers, such as that of a
        /// load balancer. Can be repeated. Later renewals keep these names unless they specify
        /// others. With this flag, only servers are renewed by default.
        #[arg(long = "host", value_name = "HOST")]
        hosts: Vec<String>,
    },
    /// Revoke one certificate permanently, and close its connections. Its user keeps all rights.
    Revoke {
        #[command(flatten)]
        config: ConfigFlag,
        /// The file of the certificate, or its serial number as `bank cert` shows it.
        certificate: String,
        #[command(flatten)]
        offline: Offline,
    },
}

impl Cert {
    pub fn run(self) -> Result<String, CommandError> {
        match self.command {
            None => access::list_certificates(&self.config.path),
            Some(CertCommand::List { config }) => access::list_certificates(&config.path),
            Some(CertCommand::Create { config }) => access::create_certificates(&config.path),
            Some(CertCommand::Renew { config, names, hosts }) => {
                access::renew_certificates(&config.path, &names, &hosts)
            }
            Some(CertCommand::Revoke { config, certificate, offline }) => {
                access::revoke_certificate(&config.path, &certificate, offline.scope())
            }
        }
    }
}

#[derive(Subcommand)]
pub enum User {
    /// Add a user, or change one. A new user without a password gets a certificate.
    ///
    /// An existing user keeps its lists of accounts and the right treasury until a flag changes
    /// them. To make a restricted user an operator, add --accounts all --names all. Changing a
    /// user's rights closes its connections.
    Add {
        #[command(flatten)]
        config: ConfigFlag,
        /// Up to 64 lower-case letters, digits, - and _. Not ca, and not like a server, such as s1.
        name: String,
        /// monitor: see the servers' status and metrics. read: see balances and transfers too.
        /// transfer: move money too. operator: send admin commands to servers too.
        #[arg(long)]
        role: UserRole,
        /// The numbered accounts that the user may take money from, such as "1-1000, 2001", "all"
        /// or "none". A user with such a list has no named accounts unless --names gives it some. A
        /// new user without either flag has all accounts. Changing the role does not remove the
        /// list.
        #[arg(long)]
        accounts: Option<Choice<AccountRanges>>,
        /// The named accounts that the user may read, debit, open and change, such as
        /// "customer:42:*, shop/EUR", "all" or "none". * matches any text. A user with such a list
        /// has no numbered accounts unless --accounts gives it some.
        #[arg(long, value_name = "PATTERNS")]
        names: Option<Choice<NamePatterns>>,
        /// Let the user take money from world, as a deposit does, set limits above 0, force
        /// transfers, and freeze and close accounts. Operators always have this right.
        #[arg(long)]
        treasury: bool,
        /// Withdraw the right that --treasury grants.
        #[arg(long, conflicts_with = "treasury")]
        no_treasury: bool,
        /// Read a password of up to 256 bytes from standard input, for Redis and HTTP clients.
        #[arg(long)]
        password: bool,
        #[command(flatten)]
        offline: Offline,
    },
    /// Remove a user. Its connections end within seconds.
    ///
    /// Its certificates stay invalid even if you add the name again.
    ///
    /// Exits with 0 if every server has the change, or if the message says that only users.toml has
    /// it. Exits with 1 if some servers lack the change, and with 2 if nothing was changed.
    Remove {
        #[command(flatten)]
        config: ConfigFlag,
        name: String,
        #[command(flatten)]
        offline: Offline,
    },
    /// Send the changes in users.toml to the bank, update that file from the bank, and check that
    /// every server has all changes.
    ///
    /// Exits with 1 if some servers lack a change. An old users.toml is harmless once the bank
    /// stores the users: it never brings back a removed user or a revoked certificate.
    Sync {
        #[command(flatten)]
        config: ConfigFlag,
    },
    /// List the users, and what each may do.
    List {
        #[command(flatten)]
        config: ConfigFlag,
    },
}

impl User {
    pub fn run(self) -> Result<String, CommandError> {
        match self {
            User::Add { config, name, role, accounts, names, treasury, no_treasury, password, offline } => {
                let treasury = (treasury || no_treasury).then_some(treasury);
                let new = NewUser { name, role, accounts, names, treasury, has_password: password };
                access::add_user(&config.path, new, offline.scope())
            }
            User::Remove { config, name, offline } => {
                access::remove_user(&config.path, &name, offline.scope())
            }
            User::Sync { config } => access::sync_users(&config.path),
            User::List { config } => access::list_users(&config.path),
        }
    }
}

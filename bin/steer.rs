//! The arguments of `bank lead` and `bank raise-level`, and the flag that holds a level.

use clap::Args;
use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::internal::exit::CommandError;
use shardpaxosbank::internal::operate::steer;

use crate::BankOperand;

/// The lowest level that the flag accepts. It never rises, because unit files keep their flags.
const LOWEST_HELD_LEVEL: i64 = 6;

#[derive(Args)]
pub struct HoldLevel {
    /// Keep the level from rising above this one, so that servers can go back to the release that
    /// has it; the changelog names each level. Servers remember this until `bank raise-level`. A
    /// server does not start if its bank is below level 9 and held there.
    #[arg(long = "hold-level", value_name = "LEVEL", env = "BANK_HOLD_LEVEL")]
    #[arg(value_parser = clap::value_parser!(u32).range(LOWEST_HELD_LEVEL..=HIGHEST_LEVEL.into()))]
    pub level: Option<u32>,
}

#[derive(Args)]
#[command(allow_missing_positional = true)]
#[command(
    after_help = "The present leader finishes its requests, and hands over. The choice lasts until the \
    next election. The configuration must set allow_admin."
)]
pub struct Lead {
    #[command(flatten)]
    bank: BankOperand,
    /// The new leader, such as S2.
    server: String,
}

impl Lead {
    pub fn run(self) -> Result<String, CommandError> {
        steer::lead(&self.bank.path(), &self.server)
    }
}

#[derive(Args)]
#[command(
    after_help = "Afterwards no server can go back to an earlier release. Every server must be up with \
    this release, and the configuration must set allow_admin."
)]
pub struct RaiseLevel {
    #[command(flatten)]
    bank: BankOperand,
    /// Raise the level without asking.
    #[arg(long)]
    yes: bool,
}

impl RaiseLevel {
    pub fn run(self) -> Result<String, CommandError> {
        steer::raise_level(&self.bank.path(), self.yes)
    }
}

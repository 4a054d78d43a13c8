//! The kinds of rows in a set file.
//!
//! Code that treats the kinds differently names all of them in its `match`, so the compiler lists
//! the places that a new kind has to change.

use std::slice;
use std::sync::Arc;

use super::{CrashPoint, Keyed, Letters, Partition, accounts_of};
use crate::base::types::{AccountId, NodeId, Transfer};
use crate::calls::Intent;

/// The command in one row of a set file. Its [transfers](Transfer) are not validated yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SetCommand {
    /// `(100, 501, 8)`: one transfer.
    Transfer(Transfer),
    /// `(100, 501, 8) (100, 1501, 3)`: two or more transfers that take effect together.
    Transaction(Arc<[Transfer]>),
    /// `(100, 501, 8) KEY rent`: transfers with an idempotency key, or a step of a reservation.
    Keyed(Arc<Keyed>),
    /// `CF (100, 1501, 8)`: one or more transfers whose coordinator dies.
    FailCoordinator(CrashPoint, Arc<[Transfer]>),
    /// `(100)`: read a balance.
    Balance(AccountId),
    /// `F(S2)`: disconnect this server. Has no effect if it is down already.
    Fail(NodeId),
    /// `LF`: disconnect the leader of the cluster that the nearest row with an account uses.
    FailLeader,
    /// `R(S2)`: reconnect this server, or start it if it is a thread that has crashed. Has no
    /// effect if it is up.
    Recover(NodeId),
    /// `partition [S1] [S2, S3]`: cut the links between these groups, and mend all others.
    Partition(Partition),
    /// `heal`: mend all links.
    Heal,
}

impl SetCommand {
    /// Returns the row that makes one or more `transfers` without a key.
    pub(crate) fn of_transfers(transfers: &[Transfer]) -> SetCommand {
        match transfers {
            [one] => SetCommand::Transfer(*one),
            several => SetCommand::Transaction(several.into()),
        }
    }

    /// Returns the transfers that the row makes or reserves. A `VOID` has none.
    pub fn transfers(&self) -> &[Transfer] {
        match self {
            Self::Transfer(transfer) => slice::from_ref(transfer),
            Self::Transaction(transfers) | Self::FailCoordinator(_, transfers) => transfers,
            Self::Keyed(keyed) => keyed.request.transfers(),
            Self::Balance(_) => &[],
            Self::Fail(_) | Self::FailLeader | Self::Recover(_) | Self::Partition(_) | Self::Heal => &[],
        }
    }

    /// Returns the accounts of the row as written. They may be equal or unknown.
    pub fn accounts(&self) -> impl Iterator<Item = AccountId> {
        let without_transfer = match self {
            Self::Balance(account) => Some(*account),
            Self::Keyed(keyed) => keyed.request.lone_account(),
            Self::Transfer(_) | Self::Transaction(_) | Self::FailCoordinator(..) => None,
            Self::Fail(_) | Self::FailLeader | Self::Recover(_) | Self::Partition(_) | Self::Heal => None,
        };
        accounts_of(self.transfers()).chain(without_transfer)
    }

    /// Returns the idempotency key of the row, if it has one.
    pub fn key(&self) -> Option<&str> {
        if let Self::Keyed(keyed) = self { Some(&keyed.key) } else { None }
    }

    /// Whether the row may change balances.
    pub(crate) fn is_write(&self) -> bool {
        match self {
            Self::Transfer(_) | Self::Transaction(_) | Self::Keyed(_) | Self::FailCoordinator(..) => true,
            Self::Balance(_) => false,
            Self::Fail(_) | Self::FailLeader | Self::Recover(_) | Self::Partition(_) | Self::Heal => false,
        }
    }

    /// Whether the row may run together with its neighbours. Any other row waits for those before
    /// it, and runs alone.
    pub(crate) fn is_concurrent(&self) -> bool {
        match self {
            Self::Transfer(_) | Self::Transaction(_) | Self::Keyed(_) | Self::Balance(_) => true,
            Self::FailCoordinator(..) => false,
            Self::Fail(_) | Self::FailLeader | Self::Recover(_) | Self::Partition(_) | Self::Heal => false,
        }
    }

    /// Whether the row runs while the shards still keep the locks of a dead coordinator. Any other
    /// row first lets the shards finish.
    pub(crate) fn runs_in_doubt(&self) -> bool {
        match self {
            Self::Transfer(_) => true,
            Self::Transaction(_) | Self::Keyed(_) | Self::FailCoordinator(..) | Self::Balance(_) => false,
            Self::Fail(_) | Self::FailLeader | Self::Recover(_) | Self::Partition(_) | Self::Heal => true,
        }
    }

    /// The `kind` of the row in JSON.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Transfer(_) | Self::Transaction(_) | Self::FailCoordinator(..) => kind_of(self.transfers()),
            Self::Keyed(keyed) => match keyed.request.intent() {
                Intent::Pay => kind_of(self.transfers()),
                Intent::Hold(_) => "hold",
                Intent::Post => "post",
                Intent::Void => "void",
                Intent::Cancel => "cancel",
            },
            Self::Balance(_) => "balance",
            Self::Fail(_) | Self::FailLeader => "fail",
            Self::Recover(_) => "recover",
            Self::Partition(_) => "partition",
            Self::Heal => "heal",
        }
    }

    /// Formats the row as it is written in a set file.
    pub fn written(&self, letters: Letters) -> String {
        match self {
            Self::Transfer(transfer) => letters.transfer(transfer),
            Self::Transaction(transfers) => letters.written(transfers),
            Self::Keyed(keyed) => keyed.written(letters),
            Self::FailCoordinator(point, transfers) => {
                format!("{} {}", point.word(), letters.written(transfers))
            }
            Self::Balance(account) => format!("({})", letters.account(*account)),
            Self::Fail(server) => format!("F({server})"),
            Self::FailLeader => "LF".into(),
            Self::Recover(server) => format!("R({server})"),
            Self::Partition(partition) => partition.to_string(),
            Self::Heal => "heal".into(),
        }
    }
}

/// The `kind` in JSON of a row that makes these transfers.
fn kind_of(transfers: &[Transfer]) -> &'static str {
    if transfers.len() == 1 { "transfer" } else { "transaction" }
}

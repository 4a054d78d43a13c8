//! A request of numbered accounts, as it goes from a client to the coordinator.

use crate::base::types::{AccountId, Transfer, Transfers};
use crate::calls::{Intent, Ttl};

/// The effect that a transaction of numbered accounts asks for. All but payments need an
/// idempotency key.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum NumberedRequest {
    Transfer(Transfer),
    /// Two or more transfers that take effect atomically.
    Transfers(Transfers),
    /// Reserves the money of a transfer for a limited time.
    Hold {
        transfer: Transfer,
        ttl: Ttl,
    },
    /// Executes one or more transfers. The first is paid with reserved money, and the rest of that
    /// reservation is released.
    Post(Transfers),
    /// Releases money that is reserved in the account.
    Void(AccountId),
    /// Cancels an unused key of the account, so that no later request with it takes effect.
    Cancel(AccountId),
}

impl NumberedRequest {
    /// A payment of one or more transfers.
    pub fn pay(transfers: Transfers) -> NumberedRequest {
        match transfers[..] {
            [transfer] => NumberedRequest::Transfer(transfer),
            _ => NumberedRequest::Transfers(transfers),
        }
    }

    /// The transfers that the request executes or reserves. A void and a cancellation have none.
    pub(crate) fn transfers(&self) -> &[Transfer] {
        match self {
            NumberedRequest::Transfer(one) | NumberedRequest::Hold { transfer: one, .. } => {
                std::slice::from_ref(one)
            }
            NumberedRequest::Transfers(all) | NumberedRequest::Post(all) => all,
            NumberedRequest::Void(_) | NumberedRequest::Cancel(_) => &[],
        }
    }

    /// The account of a request without transfers.
    pub(crate) fn lone_account(&self) -> Option<AccountId> {
        match self {
            NumberedRequest::Void(account) | NumberedRequest::Cancel(account) => Some(*account),
            NumberedRequest::Transfer(_)
            | NumberedRequest::Transfers(_)
            | NumberedRequest::Hold { .. }
            | NumberedRequest::Post(_) => None,
        }
    }

    /// All accounts that the request names. Some may be repeated.
    pub(crate) fn accounts(&self) -> impl Iterator<Item = AccountId> + '_ {
        self.transfers().iter().flat_map(|transfer| [transfer.from, transfer.to]).chain(self.lone_account())
    }

    /// The account to which the key belongs unless the client names one: the payer with the lowest
    /// number, or the only account.
    pub(crate) fn default_owner(&self) -> AccountId {
        self.lone_account().unwrap_or_else(|| lowest_payer(self.transfers()))
    }

    /// Whether the request has as many transfers as its kind allows.
    pub(crate) fn has_valid_size(&self) -> bool {
        self.lone_account().is_some() || (1..=Transfer::MAX_PER_TRANSACTION).contains(&self.transfers().len())
    }

    /// Returns the kind of operation for which the request uses its idempotency key.
    pub(crate) fn intent(&self) -> Intent {
        match self {
            NumberedRequest::Transfer(_) | NumberedRequest::Transfers(_) => Intent::Pay,
            NumberedRequest::Hold { ttl, .. } => Intent::Hold(*ttl),
            NumberedRequest::Post(_) => Intent::Post,
            NumberedRequest::Void(_) => Intent::Void,
            NumberedRequest::Cancel(_) => Intent::Cancel,
        }
    }
}

/// Returns the paying account with the lowest number.
pub(crate) fn lowest_payer(transfers: &[Transfer]) -> AccountId {
    transfers.iter().map(|transfer| transfer.from).min().expect("at least one transfer")
}

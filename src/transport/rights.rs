//! Decides whether a user may submit an operation.
//!
//! The decision uses no account's state, so a refusal does not reveal whether an account exists.
//! Every account that pays needs the right, even if its net change is positive. So does the account
//! of a key, because a stranger could otherwise use up its keys.

use thiserror::Error;

use crate::bank::command::LedgerEntry;
use crate::base::types::AccountId;
use crate::coordinator::Op;
use crate::ledger::{Account, Kind, Limit, Query, Subject, is_world};
use crate::net::security::names::NamePatterns;
use crate::net::security::users::{User, UserRole};

/// A right that a user does not have. The message is meant to follow the name of the user.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub(crate) enum MissingRight {
    #[error("has a role that does not allow this")]
    Role,
    #[error("may not take money from account {0}")]
    Debit(AccountId),
    #[error(
        "is limited to named accounts, and may not use numbered accounts; `bank user add --accounts` \
         allows some"
    )]
    Numbered,
    #[error("may not {0} {1}; `bank user add --names` sets the named accounts of a user")]
    Name(&'static str, Account),
    #[error(
        "is limited to some accounts, and may not read the whole bank; that needs a user without --names \
         and --accounts"
    )]
    Bound,
    #[error("may not {0}; that needs the right that `bank user add --treasury` gives")]
    Treasury(&'static str),
}

fn require(is_met: bool, missing: impl FnOnce() -> MissingRight) -> Result<(), MissingRight> {
    if is_met { Ok(()) } else { Err(missing()) }
}

/// Checks an operation against the rights of a user.
///
/// # Errors
///
/// The first right that is missing.
pub(crate) fn check(user: &User, op: &Op) -> Result<(), MissingRight> {
    // `Op::Open` opens a session, which only transactions need, so it requires the same role.
    let writes = matches!(op, Op::Open) || op.is_transaction();
    let least = if writes { UserRole::Transfer } else { UserRole::Read };
    require(user.role >= least, || MissingRight::Role)?;
    match op {
        Op::Confirm { .. } | Op::AwaitIdle => Ok(()),
        // The gateway checks each transaction of a sequence separately.
        Op::Sequence { .. } => Ok(()),
        Op::Account(account) | Op::NamedBalance(account) => check_read(user, account),
        Op::Query(query) => check_query(user, query),
        Op::Ledger { request, .. } => check_named(user, &request.entry()),
        Op::Read(_, _) | Op::History(..) | Op::Lookup(_) | Op::Open => check_numbered(user),
        Op::Keyed { request, .. } if let Some(account) = request.lone_account() => {
            check_numbered(user)?;
            require(user.has_treasury() || user.may_debit(account), || MissingRight::Debit(account))
        }
        // The account that owns an idempotency key is one of the payers, so this covers the right
        // to use the key.
        Op::Transfer(_) | Op::WithClientId { .. } | Op::Transaction { .. } | Op::Keyed { .. } => {
            check_numbered(user)?;
            let mut payers = op.transfers().iter().map(|transfer| transfer.from);
            payers.try_for_each(|payer| require(user.may_debit(payer), || MissingRight::Debit(payer)))
        }
    }
}

/// Checks that a user may read numbered accounts and their transactions.
///
/// # Errors
///
/// The user may only monitor, or is restricted to named accounts.
pub(crate) fn check_numbered(user: &User) -> Result<(), MissingRight> {
    check_reader(user)?;
    require(user.may_read_numbered(), || MissingRight::Numbered)
}

/// Checks that a user may see anything besides the state of the servers.
pub(crate) fn check_reader(user: &User) -> Result<(), MissingRight> {
    require(user.role >= UserRole::Read, || MissingRight::Role)
}

fn check_query(user: &User, query: &Query) -> Result<(), MissingRight> {
    match (query, query.accounts()) {
        (_, Some(accounts)) => accounts.iter().try_for_each(|account| check_read(user, account)),
        (Query::Search(Subject::Original(_), _), _) if user.role < UserRole::Transfer => {
            Err(MissingRight::Role)
        }
        (Query::Search(Subject::HeldTexts(_), _), _) => Err(MissingRight::Role),
        // These searches are not refused, but limited to the user's accounts by `narrow`.
        (Query::Search(subject, _), _) if !matches!(subject, Subject::Books(_)) => {
            require(user.may_read_named(), || MissingRight::Bound)
        }
        _ => require(user.may_read_named() && user.names.is_none(), || MissingRight::Bound),
    }
}

/// Limits a search to the accounts of its user (U3).
pub(crate) fn narrow(user: &User, query: &mut Query) {
    if let Query::Search(_, scope) = query {
        *scope = user.names.as_ref().map(NamePatterns::scope).unwrap_or_default();
    }
}

fn check_read(user: &User, account: &Account) -> Result<(), MissingRight> {
    require(user.may_access(account), || MissingRight::Name("read", account.clone()))
}

fn check_named(user: &User, request: &LedgerEntry<'_>) -> Result<(), MissingRight> {
    let check_account = |act, name: &[u8]| {
        let account = || Account::from_bytes(name).expect("the request was checked");
        require(user.may_access_name(name), || MissingRight::Name(act, account()))
    };
    if let Some(act) = act_of_treasury(request) {
        require(user.has_treasury(), || MissingRight::Treasury(act))?;
    }
    for transfer in request.transfers() {
        check_account("take money from", transfer.from)?;
    }
    match request.kind {
        Kind::Open(_) => check_account("open", request.account),
        Kind::Limit(_) | Kind::Freeze(_) | Kind::Unfreeze | Kind::Close | Kind::Metadata => {
            check_account("change", request.account)
        }
        _ if request.blocks_key() => check_account("change", request.account),
        _ if user.has_treasury() && user.may_read_named() => Ok(()),
        // Otherwise anybody could use up the idempotency keys of others, or release their
        // reservations.
        Kind::Transfer | Kind::Hold { .. } | Kind::Post | Kind::Void | Kind::Cancel => {
            check_account("use the keys of", request.account)
        }
    }
}

/// Describes the action in `request` that needs the right `treasury`, if there is one. A debit of
/// `world`, an overdraft and a forced or replayed transfer each bring money into circulation.
fn act_of_treasury(request: &LedgerEntry<'_>) -> Option<&'static str> {
    match request.kind {
        Kind::Open(limit) | Kind::Limit(limit) if limit != Limit::ZERO => Some("set a limit above 0"),
        Kind::Freeze(_) | Kind::Unfreeze => Some("freeze or unfreeze accounts"),
        Kind::Close => Some("close accounts"),
        _ if request.is_replayed => Some("replay the entries of another bank"),
        _ if request.is_forced => Some("force transfers"),
        _ if request.transfers().any(|one| is_world(one.from)) => Some("take money from world"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use crate::calls::NumberedRequest;
    use crate::coordinator::Detail;
    use std::time::Duration;

    use super::*;
    use crate::base::types::Transfer;
    use crate::ledger::Request;
    use crate::ledger::{Amount, Direction, ListCursor, Query, Selection};

    const CENT: Amount = Amount(1);

    fn user(accounts: Option<&str>, names: Option<&str>) -> User {
        let accounts = accounts.map(|text| text.parse().expect("accounts"));
        let names = names.map(|text| text.parse().expect("patterns"));
        User { accounts, names, ..User::new(UserRole::Transfer) }
    }

    fn treasurer(accounts: Option<&str>, names: Option<&str>) -> User {
        User { treasury: true, ..user(accounts, names) }
    }

    fn accounts() -> [Account; 3] {
        ["alice/EUR", "bob/EUR", "world/EUR"].map(|name| name.parse().expect("a name"))
    }

    fn judge(user: &User, request: &Request) -> Result<(), MissingRight> {
        assert_eq!(request.check(), Ok(()), "{request}");
        check(user, &Op::ledger(request.clone()))
    }

    /// The requests that the holder of an account may make without the right `treasury`.
    fn ordinary(own: &Account, other: &Account) -> [Request; 8] {
        [
            Request::open(own, Limit::ZERO),
            Request::limit(own, Limit::ZERO),
            Request::transfer("k", own, other, CENT),
            Request::withdraw("k", own, CENT),
            Request::hold("k", own, other, CENT, Duration::from_secs(1)),
            Request::post("k", own, other, CENT),
            Request::void("k", own),
            Request::cancel("k", own),
        ]
    }

    #[test]
    fn only_the_treasury_creates_money_and_freezes_or_closes_accounts() {
        let [alice, bob, world] = &accounts();
        for request in [
            Request::deposit("k", alice, CENT),
            Request::transfer("k", alice, bob, CENT).and_transfer(world, bob, CENT),
            Request::hold("k", world, alice, CENT, Duration::from_secs(1)),
            Request::post("k", world, alice, CENT),
            Request::post("k", alice, bob, CENT).and_transfer(world, alice, CENT),
            Request::transfer("k", alice, bob, CENT).force(),
            Request::transfer("k", alice, bob, CENT).replayed(),
            Request::cancel("k", alice).force().replayed(),
            Request::open(alice, Limit::of(CENT)),
            Request::open(alice, Limit::NONE),
            Request::limit(alice, Limit::of(CENT)),
            Request::freeze(alice, Direction::In),
            Request::unfreeze(alice),
            Request::close(alice),
        ] {
            for names in [None, Some("alice/*, world/*")] {
                assert_matches!(
                    judge(&user(None, names), &request),
                    Err(MissingRight::Treasury(_)),
                    "{request}"
                );
                assert_eq!(judge(&treasurer(None, names), &request), Ok(()), "{request}");
            }
            assert_eq!(judge(&User::new(UserRole::Operator), &request), Ok(()));
            // The right lifts no restriction to accounts, and has no effect without the role.
            for bound in [treasurer(None, Some("bob/*")), treasurer(Some("1-9"), None)] {
                assert_matches!(judge(&bound, &request), Err(MissingRight::Name(..)), "{request}");
            }
            let reader = User { role: UserRole::Read, ..treasurer(None, None) };
            assert_eq!(judge(&reader, &request), Err(MissingRight::Role));
        }
    }

    #[test]
    fn a_bound_user_debits_changes_and_reads_only_its_own_names() {
        let [alice, bob, world] = &accounts();
        let bound = user(None, Some("alice/*"));
        for (own, foreign) in ordinary(alice, bob).iter().zip(&ordinary(bob, alice)) {
            assert_eq!([judge(&bound, own), judge(&user(None, None), foreign)], [Ok(()), Ok(())], "{own}");
            assert_matches!(judge(&bound, foreign), Err(MissingRight::Name(_, name)) if name == *bob,
                "{foreign}");
            assert!(judge(&treasurer(Some("1-9"), None), own).is_err(), "{own}");
            assert_eq!(judge(&User::new(UserRole::Read), own), Err(MissingRight::Role));
        }
        // A debit needs the right even if the transaction pays it back.
        let corridor = Request::transfer("k", alice, bob, CENT).and_transfer(bob, alice, CENT);
        assert_eq!(judge(&bound, &corridor), Err(MissingRight::Name("take money from", bob.clone())));
        let reads = |user| [alice, bob, world].map(|name| check(&user, &Op::Account(name.clone())).is_ok());
        assert_eq!(reads(User { role: UserRole::Read, ..bound }), [true, false, false]);
        assert_eq!(reads(User::new(UserRole::Read)), [true; 3]);
        assert_eq!(reads(treasurer(Some("1-9"), None)), [false; 3]);
    }

    #[test]
    fn the_past_of_an_account_is_for_its_readers_and_that_of_the_bank_for_unbound_users() {
        let [alice, bob, world] = &accounts();
        let about = |account: &Account| {
            [
                Query::Statement { account: account.clone(), selection: Selection::ALL },
                Query::Lookup { account: account.clone(), key: "k".into() },
                Query::Balances { accounts: vec![alice.clone(), account.clone()], at: None },
            ]
        };
        let ask = |user: &User, query: &Query| check(user, &Op::Query(query.clone().into()));
        let reader = User::new(UserRole::Read);
        let numbered = treasurer(Some("1-9"), None);
        let bound = treasurer(None, Some("alice/*"));
        for (own, foreign) in about(alice).iter().zip(&about(bob)) {
            assert_eq!([ask(&bound, own), ask(&reader, foreign)], [Ok(()), Ok(())], "{own:?}");
            assert_eq!(ask(&bound, foreign), Err(MissingRight::Name("read", bob.clone())));
            assert_eq!(ask(&numbered, own), Err(MissingRight::Name("read", alice.clone())));
        }
        assert_eq!(ask(&bound, &about(world)[2]), Err(MissingRight::Name("read", world.clone())));
        for query in [
            Query::Stream { selection: Selection::ALL.count(0), wait_ms: 0 },
            Query::Books,
            Query::Accounts { first: ListCursor::FIRST, at: None },
        ] {
            assert_eq!(ask(&reader, &query), Ok(()));
            assert_eq!(
                [ask(&bound, &query), ask(&numbered, &query)],
                [Err(MissingRight::Bound), Err(MissingRight::Bound)]
            );
        }
    }

    #[test]
    fn the_keys_of_an_account_are_for_its_payers_and_the_treasury() {
        let [alice, bob, _] = &accounts();
        let deposit = Request::deposit("k", alice, CENT);
        assert_eq!(judge(&treasurer(None, Some("world/EUR")), &deposit), Ok(()));
        // The owner of a key has to pay, but the rights do not rely on that.
        let gift = Request { account: alice.clone(), ..Request::transfer("k", bob, alice, CENT) };
        for op in [gift, Request::void("k", alice), Request::cancel("k", alice)].map(Op::ledger) {
            let missing = MissingRight::Name("use the keys of", alice.clone());
            assert_eq!(check(&user(None, Some("bob/*")), &op), Err(missing));
            assert_eq!(check(&treasurer(None, Some("bob/*")), &op), Ok(()));
        }
        let account = AccountId(5);
        for op in [NumberedRequest::Void(account), NumberedRequest::Cancel(account)]
            .map(|request| Op::keyed(b"k", request))
        {
            assert_eq!(check(&user(Some("1-4"), None), &op), Err(MissingRight::Debit(AccountId(5))));
            assert_eq!(check(&user(Some("5"), None), &op), Ok(()));
            assert_eq!(check(&treasurer(Some("1-4"), None), &op), Ok(()));
            assert_eq!(check(&treasurer(None, Some("*")), &op), Err(MissingRight::Numbered));
        }
    }

    #[test]
    fn a_user_who_is_bound_to_names_only_gets_no_numbered_account() {
        let account = AccountId(5);
        let key = || b"k"[..].into();
        let transfer = Transfer { from: account, to: AccountId(1), amount: 1 };
        let id = "D1-2:7".parse().expect("an id");
        for op in [
            Op::Read(account, Detail::Balance),
            Op::Read(account, Detail::WithReserved),
            Op::History(account, 1),
            Op::Lookup(id),
            Op::Open,
            Op::Transfer(transfer),
            Op::WithClientId { id, transfer },
            Op::Transaction { id: None, transfers: [transfer].into() },
            Op::Keyed {
                owner: None,
                key: key(),
                request: NumberedRequest::Post([transfer].into()),
                keeps_key: false,
            },
            Op::Keyed {
                owner: Some(account),
                key: key(),
                request: NumberedRequest::Transfer(transfer),
                keeps_key: false,
            },
        ] {
            assert_eq!(check(&treasurer(None, Some("*")), &op), Err(MissingRight::Numbered), "{op:?}");
            assert_eq!(check(&user(Some("5"), Some("a/EUR")), &op), Ok(()), "{op:?}");
            let expected = if op.is_transaction() { Err(MissingRight::Debit(account)) } else { Ok(()) };
            assert_eq!(check(&treasurer(Some("1-4"), None), &op), expected, "{op:?}");
        }
    }
}

//! The flags of `bank client` for numbered accounts. They fill in the requests of the
//! grammar.

use clap::Subcommand;
use shardpaxosbank::internal::cli::client::ClientRequest;
use shardpaxosbank::internal::coordinator::{NumberedRequest, Op};
use shardpaxosbank::internal::grammar::{DEFAULT_HISTORY_COUNT, Numbered, parse_key};
use shardpaxosbank::internal::set_file;
use shardpaxosbank::types::{AccountId, KeyText, MAX_HISTORY, MAX_RESERVATION_SECONDS, Transfer, TxnId};

use crate::BadValue;
use shardpaxosbank::internal::cli::request::summary;

const KEY_HELP: &str = "A text of your own, such as the number of an order. Under the same key money moves at most once, \
    however often this is repeated: within 24 hours for numbered accounts, and at any time for named ones";

const KEEP_HELP: &str = "Leave the key unused if the request is refused, so that it can be sent again";

const EXIT_CODES: &str =
    "Exit code 0: committed; 1: aborted, with the reason; 3: unknown, it may or may not take effect";

#[derive(Subcommand)]
pub enum Request {
    #[command(about = format!("{}. {EXIT_CODES}", summary("transfer")))]
    Transfer {
        from: u64,
        to: u64,
        #[arg(allow_negative_numbers = true)]
        amount: i64,
        /// SESSION:SEQUENCE, which makes it safe to retry the transfer: under the same id, it takes
        /// effect once.
        #[arg(long, value_parser = transaction)]
        id: Option<TxnId>,
        #[arg(long, help = KEY_HELP, conflicts_with = "id", value_parser = key)]
        key: Option<KeyText>,
        #[arg(long, alias = "keep-key", help = KEEP_HELP, requires = "key")]
        keepkey: bool,
    },
    /// Make several transfers together or not at all. The exit codes are those of `transfer`.
    Transaction {
        /// The transfers, such as 100,501,8 100,1501,3
        #[arg(required = true, value_name = "FROM,TO,AMOUNT", value_parser = set_file::transfer)]
        transfers: Vec<Transfer>,
        /// SESSION:SEQUENCE, one id for the whole list, which makes it safe to retry.
        #[arg(long, value_parser = transaction)]
        id: Option<TxnId>,
        #[arg(long, help = KEY_HELP, conflicts_with = "id", value_parser = key)]
        key: Option<KeyText>,
        #[arg(long, alias = "keep-key", help = KEEP_HELP, requires = "key")]
        keepkey: bool,
    },
    #[command(about = summary("hold"))]
    Hold {
        from: u64,
        to: u64,
        #[arg(allow_negative_numbers = true)]
        amount: i64,
        #[arg(long, help = KEY_HELP, value_parser = key)]
        key: KeyText,
        #[arg(long, alias = "keep-key", help = KEEP_HELP, requires = "key")]
        keepkey: bool,
        #[arg(help = format!("Seconds until the money comes back, from 1 to {MAX_RESERVATION_SECONDS}"))]
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..=MAX_RESERVATION_SECONDS))]
        ttl: u64,
    },
    #[command(about = summary("post"))]
    Post {
        from: u64,
        to: u64,
        #[arg(allow_negative_numbers = true)]
        amount: i64,
        /// The key under which the money was reserved. With `--hold KEY` for that, which only named
        /// accounts take, this is the request's own key.
        #[arg(long, value_parser = key)]
        key: KeyText,
        #[arg(long, alias = "keep-key", help = KEEP_HELP, requires = "key")]
        keepkey: bool,
    },
    #[command(about = summary("void"))]
    Void {
        from: u64,
        /// The key under which the money was reserved. With `--hold KEY` for that, which only named
        /// accounts take, this is the request's own key.
        #[arg(long, value_parser = key)]
        key: KeyText,
        #[arg(long, alias = "keep-key", help = KEEP_HELP, requires = "key")]
        keepkey: bool,
    },
    #[command(about = summary("history"))]
    History {
        account: u64,
        /// How many transfers to list.
        #[arg(long, default_value_t = DEFAULT_HISTORY_COUNT)]
        #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_HISTORY)))]
        count: u32,
    },
    #[command(about = summary("session"))]
    Session,
    #[command(about = summary("txn"))]
    Txn {
        /// SESSION:SEQUENCE
        #[arg(value_parser = transaction)]
        id: TxnId,
    },
    #[command(about = summary("balance"))]
    Balance {
        account: u64,
        /// Read the newest balance, or show what each server has applied.
        #[arg(long, value_enum, default_value_t = Consistency::Linearizable)]
        consistency: Consistency,
        /// Also print the money that is reserved.
        #[arg(long, conflicts_with = "consistency")]
        reserved: bool,
    },
}

#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Consistency {
    Linearizable,
    Local,
}

fn key(text: &str) -> Result<KeyText, BadValue> {
    parse_key(text.as_bytes()).map_err(|_| BadValue::KeyLength(text.len()))
}

/// Parses the id of a transaction.
fn transaction(text: &str) -> Result<TxnId, BadValue> {
    text.parse().map_err(|()| BadValue::Id)
}

impl Request {
    pub fn into_request(self) -> ClientRequest {
        let transfer = |from, to, amount| Transfer { from: AccountId(from), to: AccountId(to), amount };
        let keeping = |op: Op, keeps_key| if keeps_key { op.keeping_key() } else { op };
        ClientRequest::Op(match self {
            Request::Transfer { from, to, amount, id, key, keepkey } => {
                keeping(Numbered::Transfer { transfer: transfer(from, to, amount), id, key }.into(), keepkey)
            }
            Request::Transaction { transfers, key: Some(key), keepkey, .. } => {
                keeping(Op::keyed(&key, NumberedRequest::pay(transfers.into())), keepkey)
            }
            Request::Transaction { transfers, id, .. } => Op::Transaction { id, transfers: transfers.into() },
            Request::Hold { from, to, amount, key, keepkey, ttl } => keeping(
                Numbered::Hold { transfer: transfer(from, to, amount), key, seconds: ttl }.into(),
                keepkey,
            ),
            Request::Post { from, to, amount, key, keepkey } => {
                keeping(Numbered::Post { transfer: transfer(from, to, amount), key }.into(), keepkey)
            }
            Request::Void { from, key, keepkey } => {
                keeping(Numbered::Void { account: AccountId(from), key }.into(), keepkey)
            }
            Request::History { account, count } => {
                Numbered::History { account: AccountId(account), count }.into()
            }
            Request::Session => Op::Open,
            Request::Txn { id } => Op::Lookup(id),
            Request::Balance { account, reserved: true, .. } => {
                Numbered::FullBalance(AccountId(account)).into()
            }
            Request::Balance { account, consistency, .. } => match consistency {
                Consistency::Linearizable => {
                    Numbered::Balance { account: AccountId(account), local: false }.into()
                }
                Consistency::Local => return ClientRequest::LocalBalances(AccountId(account)),
            },
        })
    }
}

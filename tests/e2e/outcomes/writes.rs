//! Every kind of write, and its form in each interface.

use std::time::Duration;

use serde_json::{Value, json};
use shardpaxosbank::client::{AccountId, Bank, Error, Transfer};
use shardpaxosbank::ledger::{Account, Amount, Direction, Limit, Request, Stamp};

/// The amount of every payment.
const AMOUNT: u64 = 10;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    Open,
    Limit,
    Freeze,
    Unfreeze,
    Close,
    Metadata,
    Deposit,
    Withdraw,
    Transfer,
    Transact,
    Reverse,
    Cancel,
    Hold,
    Post,
    Void,
}

impl Kind {
    pub const NAMED: [Kind; 15] = {
        use Kind::*;
        [
            Open, Limit, Freeze, Unfreeze, Close, Metadata, Deposit, Withdraw, Transfer, Transact, Reverse,
            Cancel, Hold, Post, Void,
        ]
    };
    pub const NUMBERED: [Kind; 6] =
        [Kind::Transfer, Kind::Transact, Kind::Cancel, Kind::Hold, Kind::Post, Kind::Void];
}

/// The optional fields, each with its name in errors, its usual value and another one.
pub const FIELDS: [(&str, &str, &str); 5] = [
    ("memo", "November", "December"),
    ("ref", "flat-1", "flat-2"),
    ("date", "2026-11-01", "2026-12-01"),
    ("metadata", "passed", "failed"),
    ("ttl", "3600", "7200"),
];

/// A request under the key `k` of `payer`. For named accounts, the reservation to end has the key
/// `card`.
#[derive(Clone, Debug)]
pub struct Write {
    pub kind: Kind,
    pub payer: String,
    pub payee: String,
    /// The payment to reverse.
    pub paid: Stamp,
    /// The values of the [`FIELDS`]. An empty one is left out.
    pub fields: [&'static str; 5],
    pub keeps_key: bool,
}

impl Write {
    pub fn is_numbered(&self) -> bool {
        !self.payer.contains('/')
    }

    pub fn resp(&self) -> String {
        let Write { kind, payer, payee, paid, fields: [memo, reference, date, metadata, ttl], .. } = self;
        let hold = if self.is_numbered() { "" } else { "HOLD card" };
        let request = match kind {
            Kind::Open => format!("OPEN {payer}"),
            Kind::Limit => format!("LIMIT {payer} 3 KEY k"),
            Kind::Freeze | Kind::Unfreeze | Kind::Close | Kind::Cancel => format!("{kind:?} {payer} KEY k"),
            Kind::Metadata => format!("METADATA {payer} KEY k META tier gold"),
            Kind::Deposit | Kind::Withdraw => format!("{kind:?} {payer} {AMOUNT} KEY k"),
            Kind::Transfer => format!("TRANSFER {payer} {payee} {AMOUNT} KEY k"),
            Kind::Transact => {
                format!("TRANSACT {payer} KEY k TRANSFER {payer} {payee} {AMOUNT} TRANSFER {payee} {payer} 1")
            }
            Kind::Reverse => format!("REVERSE {paid} KEY k"),
            Kind::Hold => format!("HOLD {payer} {payee} {AMOUNT} KEY k TTL {ttl}"),
            Kind::Post => format!("POST {payer} {payee} {AMOUNT} {hold} KEY k"),
            Kind::Void => format!("VOID {payer} {hold} KEY k"),
        };

        let options = [("MEMO", memo), ("REF", reference), ("DATE", date), ("META kyc", metadata)];
        let given = options.iter().filter(|(_, value)| !value.is_empty());
        let request = given.fold(request, |request, (name, value)| format!("{request} {name} {value}"));
        if self.keeps_key { request + " KEEPKEY" } else { request }
    }

    /// Returns the request in the form of [`Http::ask`](crate::http::client::Http::ask), and its
    /// headers.
    pub fn http(&self) -> (String, &'static [&'static str]) {
        let Write { kind, payer, payee, paid, fields: [memo, reference, date, metadata, ttl], .. } = self;
        let one =
            |from: &str, to: &str, amount: u64| json!({"from": from, "to": to, "amount": amount.to_string()});
        let transaction = |transfers: &[Value]| {
            ("POST /transactions".into(), json!({"account": payer, "transfers": transfers}))
        };
        let change = |path: &str, body| (format!("POST /accounts/{payer}/{path}"), body);
        let (route, mut body) = match kind {
            Kind::Open => (format!("PUT /accounts/{payer}"), json!({})),
            Kind::Limit => change("limit", json!({"limit": "3"})),
            Kind::Freeze | Kind::Unfreeze | Kind::Close => {
                change(&format!("{kind:?}").to_lowercase(), json!({}))
            }
            Kind::Metadata => change("metadata", json!({"metadata": {"tier": "gold"}})),
            Kind::Deposit => transaction(&[one("world/EUR", payer, AMOUNT)]),
            Kind::Withdraw => transaction(&[one(payer, "world/EUR", AMOUNT)]),
            Kind::Transfer => transaction(&[one(payer, payee, AMOUNT)]),
            Kind::Transact => transaction(&[one(payer, payee, AMOUNT), one(payee, payer, 1)]),
            Kind::Reverse => (format!("POST /transactions/{paid}/reverse"), json!({})),
            Kind::Cancel => change("keys/k/cancel", json!({})),
            Kind::Hold => ("POST /holds".into(), one(payer, payee, AMOUNT)),
            Kind::Post => change("holds/card/post", json!({"amount": AMOUNT.to_string()})),
            Kind::Void => change("holds/card/void", json!({})),
        };

        for (name, value) in [("memo", memo), ("ref", reference), ("date", date)] {
            if !value.is_empty() {
                body[name] = (*value).into();
            }
        }
        if !metadata.is_empty() {
            body["metadata"]["kyc"] = (*metadata).into();
        }
        if *kind == Kind::Hold {
            body["ttl"] = ttl.parse::<u64>().expect("seconds").into();
        }
        if self.keeps_key {
            body["keep_key"] = true.into();
        }
        let has_key = !matches!(kind, Kind::Open | Kind::Cancel);
        (format!("{route} {body}"), if has_key { &["Idempotency-Key: k"] } else { &[] })
    }

    /// Executes the request with the Rust library. Numbered accounts return no stamp.
    pub fn rust(&self, bank: &Bank) -> Result<Option<Stamp>, Error> {
        let ttl = Duration::from_secs(self.fields[4].parse().expect("seconds"));
        if self.is_numbered() {
            return self.rust_numbered(bank, ttl).map(|()| None);
        }

        let [payer, payee] = [&self.payer, &self.payee].map(|name| name.parse::<Account>().expect("a name"));
        let amount = Amount(AMOUNT);
        let mut request = match self.kind {
            Kind::Open => Request::open(&payer, Limit::ZERO),
            Kind::Limit => Request::limit(&payer, Limit::of(Amount(3))).key("k"),
            Kind::Freeze => Request::freeze(&payer, Direction::Both).key("k"),
            Kind::Unfreeze => Request::unfreeze(&payer).key("k"),
            Kind::Close => Request::close(&payer).key("k"),
            Kind::Metadata => Request::edit_metadata(&payer).metadata("tier", "gold").key("k"),
            Kind::Deposit => Request::deposit("k", &payer, amount),
            Kind::Withdraw => Request::withdraw("k", &payer, amount),
            Kind::Transfer => Request::transfer("k", &payer, &payee, amount),
            Kind::Transact => {
                Request::transfer("k", &payer, &payee, amount).and_transfer(&payee, &payer, Amount(1))
            }
            Kind::Reverse => bank.reversal(self.paid)?.request_key("k"),
            Kind::Cancel => Request::cancel("k", &payer),
            Kind::Hold => Request::hold("k", &payer, &payee, amount, ttl),
            Kind::Post => Request::post("card", &payer, &payee, amount).request_key("k"),
            Kind::Void => Request::void("card", &payer).request_key("k"),
        };

        let setters: [fn(Request, &str) -> Request; 4] = [
            Request::memo,
            Request::reference,
            |request, date| request.date(date.parse().expect("a date")),
            |request, value| request.metadata("kyc", value),
        ];
        for (set, value) in setters.into_iter().zip(self.fields).filter(|(_, value)| !value.is_empty()) {
            request = set(request, value);
        }
        bank.execute(if self.keeps_key { request.keep_key() } else { request }).map(Some)
    }

    fn rust_numbered(&self, bank: &Bank, ttl: Duration) -> Result<(), Error> {
        let [from, to] =
            [&self.payer, &self.payee].map(|number| AccountId(number.parse().expect("a number")));
        let transfer = Transfer { from, to, amount: AMOUNT as i64 };
        match self.kind {
            Kind::Transfer => bank.transact("k", &[transfer]),
            Kind::Transact => {
                bank.transact_for(from, "k", &[transfer, Transfer { from: to, to: from, amount: 1 }])
            }
            Kind::Cancel => bank.cancel("k", from),
            Kind::Hold => bank.hold("k", transfer, ttl),
            Kind::Post => bank.post("k", transfer),
            Kind::Void => bank.void("k", from),
            other => unreachable!("numbered accounts have no {other:?}"),
        }
    }
}

//! The sentences of a result that say what the benchmark ran, and what it checked.

use crate::base::config::Topology;
use crate::bench::figures::grouped;
use crate::bench::{BenchArgs, Deployment, Interface, Load, Mix};
use crate::terminal::print::layout::{count, shape};

/// Describes the bank and the load.
pub(crate) fn run(args: &BenchArgs, topology: &Topology) -> String {
    let place = match &args.deployment {
        Deployment::Threads => "as threads of this process".to_string(),
        Deployment::Processes if args.tls => "as processes with encrypted connections".to_string(),
        Deployment::Processes => "as processes".to_string(),
        Deployment::Existing(config) => format!("as the bank of {} began", config.display()),
    };
    let path = match args.named {
        true if args.interface == Interface::Http => {
            "Each transfer has a random key, and goes between named accounts through the HTTP API."
        }
        true if args.interface == Interface::Resp => {
            "Each transfer has a random key, and goes between named accounts through a Redis pipeline."
        }
        true => "Each transfer has a random key, and goes between named accounts through the Rust library.",
        false => "This is the bank's own protocol, without keys; Redis clients take a slower path.",
    };
    format!(
        "Bank: {} with synced logs, {place}, and {} accounts.\nLoad: {} {path}",
        shape(topology),
        grouped(topology.accounts),
        load(args, topology)
    )
}

fn load(args: &BenchArgs, topology: &Topology) -> String {
    let Load { clients, in_flight, batch, rate, .. } = args.load;
    let (what, cross, reads) = match args.mix {
        Mix::Plain { cross, reads } => ("transfers", cross, reads),
        Mix::SmallBank { cross, reads } => ("SmallBank transactions", cross, reads),
    };
    let senders = match clients {
        1 => "1 client sends".to_string(),
        clients => format!("{} clients each send", grouped(clients as u64)),
    };
    let mut text = match batch {
        1 => format!("{senders} single {what}, {in_flight} at a time"),
        batch => format!("{senders} {what} in batches of {}, {in_flight} at a time", grouped(batch as u64)),
    };
    if let Some(rate) = rate {
        text += &format!(", at {rate} a second in all");
    }
    text += &match args.skew > 0.0 {
        true => format!(". The accounts are random, with a skew of {}", args.skew),
        false => ". The accounts are random".to_string(),
    };
    let percent = |share: f64| (share * 1e4).round() / 100.0;
    if cross > 0.0 && topology.clusters > 1 {
        text += &format!("; {} % of the transfers go across shards", percent(cross));
    }
    if reads > 0.0 {
        let whole = if matches!(args.mix, Mix::Plain { .. }) { "operations" } else { "transactions" };
        text += &format!("; {} % of the {whole} are reads", percent(reads));
    }
    text + "."
}

/// Describes the check that a run has passed. The outcomes of `unresolved` transfers are unknown.
pub(crate) fn check(topology: &Topology, is_named: bool, unresolved: u64) -> String {
    match unresolved {
        0 if is_named => format!(
            "Checked: the servers of each cluster agree, all {} balances match the committed transfers, and the \
             books add up.",
            grouped(topology.accounts)
        ),
        0 => format!(
            "Checked: on every server, all {} balances match the committed transfers, and the total is unchanged.",
            grouped(topology.accounts)
        ),
        _ => format!(
            "Checked: the servers of each cluster agree, and the total is unchanged. Single balances were not \
             checked, because {} had an unknown outcome.",
            count(unresolved, "transfer")
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn balances_that_could_not_be_checked_are_not_called_right() {
        assert!(check(&Topology::default(), false, 0).contains("all 3,000 balances match"));
        let unsure = check(&Topology::default(), true, 2);
        assert!(
            !unsure.contains("match") && unsure.contains("2 transfers had an unknown outcome"),
            "{unsure}"
        );
    }
}

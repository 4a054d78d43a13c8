//! One file in all the ways in which programs and people write it. All of them must give the same
//! sets.

use proptest::prelude::*;
use proptest::sample::select;
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::set_file::{Set, SetCommand, parse};
use shardpaxosbank::types::NodeId;

use super::{parse_text, seeded_file, without_lines};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Quotes {
    All,
    WhereNeeded,
    Never,
    Typographic,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Encoding {
    Utf8,
    Utf8WithMark,
    Utf16 { big: bool },
    Windows1252,
}

/// The way in which a program or a person writes a file.
#[derive(Clone, Debug)]
struct Style {
    encoding: Encoding,
    separator: &'static str,
    quotes: Quotes,
    line_end: &'static str,
    /// Lines above the first set.
    head: &'static [&'static str],
    /// Text after a separator.
    space: &'static str,
    /// Text between the numbers of a transaction, and between the servers of a list.
    between: &'static str,
    server: &'static str,
    read: (&'static str, &'static str),
    every_row: bool,
    /// The number of empty fields at the end of rows. Some rows consist only of them.
    trailing: usize,
}

fn style() -> impl Strategy<Value = Style> {
    let encodings = vec![
        Encoding::Utf8,
        Encoding::Utf8WithMark,
        Encoding::Windows1252,
        Encoding::Utf16 { big: false },
        Encoding::Utf16 { big: true },
    ];
    let heads: Vec<&'static [&'static str]> = vec![
        &[],
        &["Set Number", "Transactions", "Live Nodes"],
        &["Numéro", "Opérations (de, à, montant)", "Serveurs"],
        &["Été 2024"],
        &["# café, or \"tea"],
    ];
    (
        select(encodings),
        select(vec![",", ";", "\t"]),
        select(vec![Quotes::All, Quotes::WhereNeeded, Quotes::Never, Quotes::Typographic]),
        select(vec!["\n", "\r\n", "\r", "\r\r\n"]),
        select(heads),
        select(vec!["", " ", "  "]),
        select(vec![", ", ",", ";", "; ", " , "]),
        select(vec!["S", "n", "n_", "N-", "s "]),
        select(vec![("(", ")"), ("( ", ",)"), ("(", ", ryw)"), ("-", "")]),
        any::<bool>(),
        0..3usize,
    )
        .prop_map(|all| {
            let (
                encoding,
                separator,
                quotes,
                line_end,
                head,
                space,
                between,
                server,
                read,
                every_row,
                trailing,
            ) = all;
            Style {
                encoding,
                separator,
                quotes,
                line_end,
                head,
                space,
                between,
                server,
                read,
                every_row,
                trailing,
            }
        })
}

impl Style {
    fn list(&self, servers: &[NodeId]) -> String {
        let names: Vec<String> =
            servers.iter().map(|server| format!("{}{}", self.server, server.0)).collect();
        format!("[{}]", names.join(self.between))
    }

    fn command(&self, command: &SetCommand) -> String {
        match command {
            SetCommand::Transfer(t) => {
                format!(
                    "({})",
                    [t.from.to_string(), t.to.to_string(), t.amount.to_string()].join(self.between)
                )
            }
            SetCommand::Balance(account) => format!("{}{account}{}", self.read.0, self.read.1),
            SetCommand::Fail(server) => format!("F({}{})", self.server, server.0),
            SetCommand::Recover(server) => format!("r ({}{})", self.server, server.0),
            other => unreachable!("no random file has {other:?}"),
        }
    }

    fn row(&self, fields: &[String]) -> String {
        let quoted = |field: &String| {
            let needed = field.contains(self.separator);
            match self.quotes {
                Quotes::All => format!("\"{field}\""),
                Quotes::WhereNeeded if needed => format!("\"{field}\""),
                Quotes::Typographic if needed => format!("“{field}”"),
                _ => field.clone(),
            }
        };
        let fields: Vec<String> = fields.iter().map(quoted).collect();
        let end = self.separator.repeat(self.trailing);
        fields.join(&(self.separator.to_string() + self.space)) + &end + self.line_end
    }

    fn write(&self, sets: &[Set]) -> Vec<u8> {
        let mut text = match self.head {
            [comment] if comment.starts_with('#') => format!("{comment}{}", self.line_end),
            [] => String::new(),
            head => self.row(&head.iter().map(ToString::to_string).collect::<Vec<_>>()),
        };
        for set in sets {
            for (i, row) in set.rows.iter().enumerate() {
                let lead = i == 0 || self.every_row;
                let when = |text: String| if lead { text } else { String::new() };
                let mut fields = vec![
                    when(set.number.to_string()),
                    self.command(&row.command),
                    when(self.list(&set.live)),
                ];
                if !set.contacts.is_empty() {
                    fields.push(when(self.list(&set.contacts)));
                }
                text += &self.row(&fields);
            }
            text += &self.separator.repeat(self.trailing);
            text += self.line_end;
        }
        self.encode(&text)
    }

    fn encode(&self, text: &str) -> Vec<u8> {
        match self.encoding {
            Encoding::Utf8 => text.into(),
            Encoding::Utf8WithMark => format!("\u{feff}{text}").into(),
            Encoding::Windows1252 => {
                let byte = |c| match c {
                    '“' => 0x93,
                    '”' => 0x94,
                    c => u8::try_from(u32::from(c)).expect("Latin-1"),
                };
                text.chars().map(byte).collect()
            }
            Encoding::Utf16 { big } => {
                let units: Vec<u16> = format!("\u{feff}{text}").encode_utf16().collect();
                units
                    .iter()
                    .flat_map(|unit| if big { unit.to_be_bytes() } else { unit.to_le_bytes() })
                    .collect()
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[cfg_attr(feature = "full", test)]
    fn every_spelling_of_a_file_gives_the_same_sets(text in seeded_file(), style in style()) {
        let clean = without_lines(parse_text(&text).unwrap());
        let bytes = style.write(&clean.sets);
        let read = parse("t.csv", &bytes, &Topology::default());
        let read = read.map(without_lines).map_err(|e| e.to_string());
        let written = String::from_utf8_lossy(&bytes);
        prop_assert_eq!(read.map(|file| file.sets), Ok(clean.sets), "{}", written);
    }
}

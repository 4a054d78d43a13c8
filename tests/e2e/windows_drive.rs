//! Commands rename nothing that they have open (W8). The disk of the simulator checks the same for
//! the files of a server under load.

use std::fs::{self, File};

use crate::slow_disk::{preload, preloadable};
use crate::support::local::Stops;
use crate::support::ports::base_port;
use crate::support::{Running, bank, data, put, temp};

#[test]
fn nothing_is_open_while_it_is_renamed() {
    let library = preloadable("windows_drive");
    let dir = temp();
    fs::copy(data("reshard.csv"), dir.path().join("sets.csv")).expect("a file");
    let typed = put(dir.path(), "typed", "next\nreshard --apply\ncrash S2\nrestart S2 --rejoin\n");
    let output = |line: &str| {
        let mut command = bank(&line.split(' ').collect::<Vec<_>>());
        preload(&library, &mut command);
        command.current_dir(dir.path()).stdin(File::open(&typed).expect("a file"));
        Running::start(command).finish().with_code(0).out
    };

    let out = output("run sets.csv --data-dir data --interactive");
    assert!(
        dir.path().join("data/old/bank-1").exists() && dir.path().join("data/old/S2-1").exists(),
        "{out}"
    );

    output(&format!("init bank --clusters 1 --servers 1 --tls --base-port {}", base_port(2)));
    let _stops = Stops(dir.path().join("bank").display().to_string());
    for line in [
        "up bank",
        "client --config bank open alice/EUR",
        "backup --config bank --to online",
        "backup --config bank --to online",
        "down bank",
        "backup bank --to offline",
        "restore online --to restored --new-authority",
        "recover --config bank bank --to recovered --yes",
        "add bank C2",
    ] {
        output(line);
    }
}

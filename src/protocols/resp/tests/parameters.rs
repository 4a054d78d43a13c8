//! Tests the patterns of `CONFIG GET`.

use crate::protocols::resp::Reply;
use crate::protocols::resp::parameters::matching;

#[test]
fn parameters_are_found_by_name_and_pattern() {
    let all = ["appendonly", "maxclients", "maxmemory", "maxmemory-policy", "save"];
    let parameters = all.map(|name| (name, name.to_uppercase()));
    let found = |patterns: &str| {
        let patterns: Vec<String> = patterns.split(' ').map(String::from).collect();
        let Reply::Map(pairs) = matching(&patterns, &parameters) else { panic!("no map") };
        let text = |reply: &Reply| match reply {
            Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            other => panic!("{other:?}"),
        };
        let names = pairs.iter().map(|(name, value)| {
            assert_eq!(text(name).to_uppercase(), text(value));
            text(name)
        });
        names.collect::<Vec<String>>().join(" ")
    };
    for (patterns, expected) in [
        ("save", "save"),
        ("*", "appendonly maxclients maxmemory maxmemory-policy save"),
        ("nosuch", ""),
        ("save nosuch appendonly save", "appendonly save"),
        ("max*", "maxclients maxmemory maxmemory-policy"),
        ("*m?x*m*y", "maxmemory maxmemory-policy"),
        ("*y", "appendonly maxmemory maxmemory-policy"),
        ("maxmemory*", "maxmemory maxmemory-policy"),
        ("s?ve ?save save? sav", "save"),
        ("**s**e**", "save"),
        ("*e*y?", ""),
    ] {
        assert_eq!(found(patterns), expected, "{patterns}");
    }
    // Each star may match any part of a name. The search must still end quickly.
    assert_eq!(found(&format!("{}z", "*a".repeat(100))), "");
}

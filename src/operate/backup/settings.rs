//! Writes the configuration and the certificates of a restored or recovered bank.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::Deserialize;
use toml::Spanned;

use super::config_tables::{with_moved, with_servers, without_table};
use super::resize::resize;
use crate::base::config::{AccountMap, Locks, Roster, Topology};
use crate::base::os::{durable, whole};
use crate::client::config_file;
use crate::net::context::Context;
use crate::net::security::certificate::{self, AUTHORITY, CertificateSubject};
use crate::net::security::{OPERATOR, users};
use crate::node::event_loop::was_secured;
use crate::operate::access::{certify_all_servers, create_certificates};
use crate::operate::addresses::PortPlan;
use crate::operate::configuration::{self, argument};
use crate::operate::init::{self, InitArgs};
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::wal::FileDisk;

/// The name of the certificate directory next to the new configuration.
const CERTIFICATES: &str = "certificates";
/// The `--base-port` of a bank whose configuration is unknown.
const BASE_PORT: u16 = 7000;

/// The parts of the old bank's configuration that are available.
#[derive(Clone, Default)]
pub(crate) struct OldSettings {
    /// The text of `cluster.toml`.
    pub configuration: Option<String>,
    /// The text of `users.toml`.
    pub users: Option<String>,
    /// The directory of the old bank's certificates. Without it, a bank with TLS gets a new
    /// certificate authority.
    pub certificates: Option<PathBuf>,
    /// Whether the old bank is known to have required TLS and logins.
    pub is_secured: bool,
}

/// The values that the new configuration replaces, with their spans in the text.
#[derive(Deserialize)]
struct ReplacedValues {
    cluster_id: Spanned<String>,
    certificates: Option<Spanned<PathBuf>>,
}

impl OldSettings {
    /// Reads a configuration file and, if it enables TLS, the users file in its certificate
    /// directory if there is one.
    pub(crate) fn read(path: &Path) -> Result<OldSettings, CommandError> {
        let (config, dir) = config_file::load_with_certificates(path).map_err(CommandError::usage)?;
        let configuration =
            Some(whole::read_text(path, whole::CONFIGURATION).or_usage(cannot_be("read", path))?);
        let certificates = config.context.security().map(|_| dir);

        let mut users = None;
        if let Some(file) = certificates.as_ref().map(|dir| dir.join(users::FILE)) {
            users = match whole::read_text(&file, whole::USERS) {
                Err(e) if e.kind() != io::ErrorKind::FileTooLarge => None,
                read => Some(read.or_usage(cannot_be("read", &file))?),
            };
        }
        let is_secured = config.context.security().is_some_and(|security| security.is_required());
        Ok(OldSettings { configuration, users, certificates, is_secured })
    }

    /// Returns the settings of the servers with the directories `dirs`, whose configuration is at
    /// `path` if there is one.
    ///
    /// # Errors
    ///
    /// The configuration cannot be read, or would open a bank that the directories show as secured
    /// (J15).
    pub(crate) fn of_directories(dirs: &[PathBuf], path: Option<&Path>) -> Result<OldSettings, CommandError> {
        let secured = dirs.iter().find(|dir| was_secured(&FileDisk::open_read_only(dir)));
        let Some(path) = path else {
            return Ok(OldSettings { is_secured: secured.is_some(), ..OldSettings::default() });
        };

        let settings = OldSettings::read(path)?;
        match secured.filter(|_| !settings.is_secured) {
            None => Ok(settings),
            Some(dir) => Err(CommandError::usage(format!(
                "{}: lacks tls = \"required\", but the server of {} was secured; use the configuration with which \
                 it last ran",
                path.display(),
                dir.display()
            ))),
        }
    }

    /// Whether the old bank was secured. Any sign of that suffices, because a secured directory may
    /// lack the file that records it (J15).
    pub(super) fn shows_security(&self) -> bool {
        self.is_secured || self.users.is_some()
    }

    /// Checks that the configuration lists at least the `counted` clusters that have joined the
    /// bank.
    pub(super) fn check_clusters(&self, counted: usize) -> Result<(), CommandError> {
        let Some(text) = &self.configuration else { return Ok(()) };
        let config =
            config_file::check(Path::new(configuration::DEFAULT), text).map_err(CommandError::failure)?;
        let listed = config.context.roster().clusters();
        if usize::from(listed) < counted {
            return Err(CommandError::usage(format!(
                "{} lacks C{counted}, which has joined the bank; replace this file with the one that `bank add` has written",
                configuration::DEFAULT
            )));
        }
        Ok(())
    }

    /// Writes the configuration and the certificates that `bank up` needs into `dir`, which the
    /// caller later renames to `to`. Returns the instructions for the operator.
    pub(super) fn write(
        &self,
        dir: &Path,
        to: &Path,
        cluster_id: u128,
        topology: Topology,
        roster: &Roster,
        map: &AccountMap,
    ) -> Result<String, CommandError> {
        let path = dir.join(configuration::DEFAULT);
        let shown = to.join(configuration::DEFAULT);
        let resized = self.resized(topology, roster)?;
        // The servers of a resized bank get new certificates, which must not replace the old ones.
        let may_keep_path = resized.is_none();
        let (text, keeps_path) = match resized.as_ref().or(self.configuration.as_ref()) {
            Some(old) => self.rewrite(old, cluster_id, may_keep_path).or_failure("the old configuration")?,
            None => {
                let tls = self.shows_security() || self.certificates.is_some();
                (default_configuration(cluster_id, topology, roster, tls)?, false)
            }
        };
        let text = with_moved(&text, map);
        let is_secured =
            config_file::check(&shown, &text).map_err(CommandError::failure)?.context.security().is_some();
        durable::write(&path, text).or_failure(cannot_be("written", &path))?;
        let file = shown.display();
        let bank = argument(&shown);
        let mut message = match self.configuration {
            Some(_) if resized.is_some() => format!(
                "{file} is the old configuration with this id and new servers; all clients need it.\nEach \
                 cluster has the hosts of its old servers. To move a server, edit its line.\n"
            ),
            Some(_) => format!("{file} is the old configuration with this id; all clients need it.\n"),
            None => format!(
                "The backup has no configuration, so {file} describes a bank {security} on this machine.\nTo use \
                 the old one instead, enter this id there.\n",
                security = if is_secured { "with TLS and logins" } else { "without TLS or logins" }
            ),
        };
        if !map.moved().is_empty() {
            message += "Servers and clients are refused without its table [moved].\n";
        }
        if is_secured && !keeps_path {
            self.write_certificates(&dir.join(CERTIFICATES), &path)?;
            message += &self.describe_certificates(&to.join(CERTIFICATES), &bank);
            remove_retired(&dir.join(CERTIFICATES), roster)?;
            let is_certified = |server| {
                let files = certificate::files(&dir.join(CERTIFICATES), &CertificateSubject::Server(server));
                files.iter().all(|file| file.exists())
            };
            // The certificates may be a copy from before a change of servers.
            let has_authority = dir.join(CERTIFICATES).join(AUTHORITY).with_extension("key").exists();
            let completes = has_authority && !roster.lineups().is_empty();
            let has_new_servers = resized.is_some()
                || (self.configuration.is_none() || completes) && !roster.servers().all(is_certified);
            if let Some(old) = self.certificates.as_ref().filter(|_| has_new_servers) {
                if !has_authority {
                    let what = "has no ca.key to certify the new servers; add that file, or restore with --new-authority";
                    return Err(CommandError::usage(what).about(old.display()));
                }
                certify_all_servers(&path, &dir.join(CERTIFICATES))?;
                message += "The servers have new certificates there, because their numbers have changed.\n";
            }
        }
        if is_secured {
            let known = self.certificates.as_ref().map(|dir| dir.join(users::FILE));
            message += &match known {
                Some(file) if file.exists() => format!(
                    "Users who were removed after the backup stay removed if {} knows of that. If another machine \
                     removed them,\ngive it the new configuration, and run `bank user sync` there once the bank runs.\n",
                    file.display()
                ),
                // A new authority also refuses the certificates of the machine that removed them.
                _ => "Users who were removed after the backup may be back. Once the bank runs, check `bank user list`, \
                      and remove them again.\n"
                    .into(),
            };
        }
        Ok(format!(
            "{message}Stop the servers of the old bank, or give the new ones other addresses. On several hosts, start \
             each server with its new directory,\nthis configuration and its own certificate. On one machine, type:\n  \
             bank up {bank}\n  bank audit {bank}"
        ))
    }

    /// Writes the configuration, if there is one, for a bank that takes the directory of the old
    /// one, and so keeps its certificates.
    pub(super) fn write_for_same_place(
        &self,
        dir: &Path,
        cluster_id: u128,
        map: &AccountMap,
    ) -> Result<(), CommandError> {
        let Some(mut text) = self.configuration.clone() else { return Ok(()) };
        let old: ReplacedValues = toml::from_str(&text).or_failure("the old configuration")?;
        text.replace_range(old.cluster_id.span(), &format!("\"{cluster_id:032x}\""));
        let path = dir.join(configuration::DEFAULT);
        durable::write(&path, with_moved(&text, map)).or_failure(cannot_be("written", &path))
    }

    /// The number of keys of numbered accounts that a shard may remember.
    pub(super) fn key_limit(&self) -> usize {
        let check = |text| config_file::check(Path::new(configuration::DEFAULT), text).ok();
        let config = self.configuration.as_deref().and_then(check);
        config.map(|config| config.settings.keep).unwrap_or_default().keys as usize
    }

    /// Returns the old configuration, rewritten for the cluster size of `topology`. Returns `None`
    /// if `roster` has the old servers, or there is no old configuration.
    fn resized(&self, topology: Topology, roster: &Roster) -> Result<Option<String>, CommandError> {
        let Some(text) = &self.configuration else { return Ok(None) };
        let old =
            config_file::check(Path::new(configuration::DEFAULT), text).map_err(CommandError::failure)?;
        if old.context.topology == topology && old.context.lineups.is_empty() == roster.lineups().is_empty() {
            return Ok(None);
        }
        resize(text, &old.context, topology).map(Some).or_failure("the old configuration")
    }

    /// Replaces the cluster id and the certificate directory in the configuration `old`. Returns
    /// the new text, and whether it still names the old certificates by an absolute path.
    fn rewrite(
        &self,
        old: &str,
        cluster_id: u128,
        may_keep_path: bool,
    ) -> Result<(String, bool), toml::de::Error> {
        let ReplacedValues { cluster_id: id, certificates } = toml::from_str(old)?;
        let is_kept = |path: &PathBuf| path.is_absolute() && self.certificates.as_ref() == Some(path);
        let keeps_path =
            may_keep_path && certificates.as_ref().is_some_and(|configured| is_kept(configured.get_ref()));
        let mut changes = vec![(id.span(), format!("{cluster_id:032x}"))];
        if !keeps_path && let Some(configured) = certificates {
            changes.push((configured.span(), CERTIFICATES.into()));
        }
        changes.sort_by_key(|(span, _)| std::cmp::Reverse(span.start));
        let mut text = old.to_string();
        for (span, value) in changes {
            text.replace_range(span, &format!("\"{value}\""));
        }
        Ok((text, keeps_path))
    }

    /// Fills `dir` with a copy of the old certificates, or with new ones if there are none. They
    /// are copied because their directory may be deleted with the old bank.
    fn write_certificates(&self, dir: &Path, config: &Path) -> Result<(), CommandError> {
        durable::create_new_private_dir(dir).or_failure(cannot_be("made", dir))?;
        if let Some(old) = &self.certificates {
            if !old.join(AUTHORITY).is_file() {
                let what = format!("has no {AUTHORITY}; name the directory of the old bank's certificates");
                return Err(CommandError::usage(what).about(old.display()));
            }
            copy_files(old, dir).or_failure(cannot_be("copied", old))?;
        }
        // A users file among the old certificates is at least as recent as that of a backup, so it
        // is kept.
        let path = dir.join(users::FILE);
        if let Some(users) = &self.users
            && !path.exists()
        {
            super::create(&path, |mut file| io::Write::write_all(&mut file, users.as_bytes()))?;
        }
        if self.certificates.is_none() {
            create_certificates(config)?;
        }
        Ok(())
    }

    fn describe_certificates(&self, dir: &Path, bank: &str) -> String {
        let dir = dir.display();
        match &self.certificates {
            Some(old) => {
                format!("{dir} is a copy of {}, so existing certificates stay valid.\n", old.display())
            }
            None => format!(
                "{dir} has a new authority, and certificates for the servers and the user {OPERATOR}.\nAll \
                 clients need its {AUTHORITY}. Passwords stay valid. Once the bank runs, other users get new certificates with\n  \
                 bank cert renew --config {bank} NAME\n"
            ),
        }
    }
}

/// Returns a configuration for this machine that lists the servers of `roster`. Its
/// `clusters` setting counts only the founding clusters.
fn default_configuration(
    cluster_id: u128,
    founding: Topology,
    roster: &Roster,
    tls: bool,
) -> Result<String, CommandError> {
    let clusters = roster.clusters();
    let topology = Topology { clusters, ..founding };
    let dir = PathBuf::new();
    let hosts = Vec::new();
    let locks = Locks::default();
    let access = if tls { init::Access::Secured } else { init::Access::ByHosts };
    let args = InitArgs { dir, topology, hosts, base_port: BASE_PORT, locks, access, config_only: true };
    let [all, founders] = [clusters, founding.clusters].map(|count| format!("\nclusters = {count}"));
    let text = init::config_text(&args, cluster_id)?.replacen(&all, &founders, 1);
    if roster.lineups().is_empty() {
        return Ok(text);
    }

    let mut plan = PortPlan::from_base_port(BASE_PORT);
    let mut context = Context { lineups: roster.lineups().clone(), ..Context::default() };
    for server in roster.servers() {
        context.addresses.insert(server, plan.endpoints("127.0.0.1").map_err(CommandError::failure)?);
    }
    let without_servers = without_table(&text, "servers") + "[servers]\n";
    with_servers(&without_servers, &context).map_err(CommandError::failure)
}

/// Removes the certificates and keys of retired servers from `dir`.
fn remove_retired(dir: &Path, roster: &Roster) -> Result<(), CommandError> {
    let retired = roster.lineups().iter().flat_map(|(_, lineup)| &lineup.retired);
    let files = retired.flat_map(|server| certificate::files(dir, &CertificateSubject::Server(*server)));
    for file in files.filter(|file| file.exists()) {
        fs::remove_file(&file).or_failure(cannot_be("removed", &file))?;
    }
    Ok(())
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if !entry.path().is_file() {
            continue;
        }

        let copy = to.join(entry.file_name());
        if copy.exists() {
            let name = entry.file_name();
            return Err(io::Error::other(format!(
                "{} differs only in case from another file, and the new volume ignores case; restore to another volume",
                name.display()
            )));
        }
        durable::copy(&entry.path(), &copy)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::{Lineup, Lineups};
    use crate::base::types::{NodeId, ShardId};

    #[test]
    fn only_the_id_and_the_path_of_the_certificates_change() {
        let text = |path: &str, id: u128| {
            format!("certificates = {path} # here\n# cluster_id = \"a\"\n  cluster_id=\"{id:032x}\" # ours\n")
        };
        let at = |dir: &str| OldSettings { certificates: Some(dir.into()), ..OldSettings::default() };
        let moved = Ok((text("\"certificates\"", 2), false));
        assert_eq!(at("../keys").rewrite(&text("'../keys'", 1), 2, true), moved);
        assert_eq!(at("/media/keys").rewrite(&text("'/etc/keys'", 1), 2, true), moved);
        assert_eq!(
            at("/etc/keys").rewrite(&text("'/etc/keys'", 1), 2, true),
            Ok((text("'/etc/keys'", 2), true))
        );
    }

    #[test]
    fn a_new_configuration_lists_the_members_of_a_changed_cluster() {
        let topology = Topology { clusters: 2, servers_per_cluster: 1, ..Topology::default() };
        let lineup = Lineup { version: 2, epoch: 1, ..Lineup::founding([1, 3, 4].map(NodeId)) };
        let roster = topology.roster().with_lineups(Lineups::of(ShardId(1), lineup));

        let text = default_configuration(1, topology, &roster, false).expect("free ports");
        let context = config_file::check(Path::new("cluster.toml"), &text).expect("a configuration").context;
        assert!(context.roster().servers().eq([1, 3, 4, 2].map(NodeId)), "{text}");
    }

    #[test]
    fn a_new_configuration_lists_added_clusters_and_keeps_the_founding() {
        let topology = Topology::default();
        let text = default_configuration(1, topology, &topology.roster().with_clusters(12), false)
            .expect("free ports");
        let context = config_file::check(Path::new("cluster.toml"), &text).expect("a configuration").context;
        assert_eq!((context.topology, context.roster().clusters()), (topology, 12));
        let settings = OldSettings { configuration: Some(text), ..OldSettings::default() };
        assert!(settings.check_clusters(13).is_err_and(|e| e.message.contains("lacks C13")));
    }
}

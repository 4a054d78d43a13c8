//! Decides who may see a page.

use std::sync::Arc;

use crate::net::Connection;
use crate::net::security::Security;
use crate::node::http::pages::{PageResponse, ServerPages};
use crate::protocols::api::guards::check_host;
use crate::protocols::api::head::RequestHead;
use crate::protocols::resp::command::Credentials;
use crate::transport::connections::login::{Login, LoginError};

/// The paths of the health checks. They need neither encryption nor a login, because load balancers
/// have no password.
pub(super) const HEALTH_CHECK_PATHS: [&str; 2] = ["/livez", "/readyz"];

/// The path from which the console's page fetches its data.
const CONSOLE_DATA_PATH: &str = "/console.json";

/// The decision on whether a request may see its page.
pub(super) enum PageAccess {
    Granted(Login),
    Refused(PageResponse),
    /// Access is granted if this password is right.
    CheckPassword(Credentials),
}

/// Identifies the user of a request by the connection's certificate or by the request's password.
/// Health checks are granted to everybody.
pub(super) fn authenticate(
    pages: &ServerPages,
    connection: &Connection,
    request: &RequestHead,
) -> PageAccess {
    if HEALTH_CHECK_PATHS.contains(&path_of(request)) {
        return PageAccess::Granted(Login::Missing);
    }
    let security = pages.security().map(|security| &**security);
    match Login::of(security, connection.is_encrypted(), connection.peer_certificate()) {
        Ok(Login::Missing) => {}
        // A2: check the host name only for the console, because only it shows accounts. Health
        // checks and metric scrapers may use any name.
        Ok(_)
            if path_of(request) == CONSOLE_DATA_PATH
                && !connection.is_encrypted()
                && let Err(problem) = check_host(request.host(), pages.host_names()) =>
        {
            return PageAccess::Refused(PageResponse::new(403, &problem.to_string()));
        }
        Ok(login) => return PageAccess::Granted(login),
        Err(LoginError::Unencrypted) => {
            return PageAccess::Refused(PageResponse::new(403, "this bank encrypts its pages: use https"));
        }
        Err(why) => return PageAccess::Refused(PageResponse::new(403, &why.to_string())),
    }
    match request.credentials() {
        Some(credentials) => PageAccess::CheckPassword(credentials.clone()),
        None => PageAccess::Refused(no_login()),
    }
}

fn path_of(request: &RequestHead) -> &str {
    request.target.split('?').next().unwrap_or_default()
}

/// Returns the login of the user `name`, whose password was checked against `hash`. Returns `None`
/// if the password has changed meanwhile.
pub(super) fn login_of(security: Option<&Arc<Security>>, name: &str, hash: Option<&str>) -> Option<Login> {
    let users = security?.users().ok()?;
    let user = users.by_name.get(name).filter(|user| user.password.as_deref() == hash)?;
    Some(Login::User(name.into(), user.clone().into()))
}

/// Returns the current password hash of a user.
pub(super) fn hash_of(security: Option<&Arc<Security>>, user: &str) -> Option<String> {
    security?.users().ok()?.by_name.get(user)?.password.clone()
}

/// Returns the response to a request with a wrong name or password. The console's page must get it
/// at once, but a browser would hold back the status 401 while it prompts for another password.
pub(super) fn wrong_login(request: &RequestHead) -> PageResponse {
    if path_of(request) == CONSOLE_DATA_PATH {
        PageResponse::new(403, "no user has this name and password; the user may have been removed")
    } else {
        no_login()
    }
}

/// Returns the response that makes browsers prompt for a password.
fn no_login() -> PageResponse {
    PageResponse::new(401, "log in with the name and password of a user, or with a certificate")
}

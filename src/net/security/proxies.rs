//! The proxies that a server believes when they name the address of a client.

use std::net::IpAddr;

/// Networks, each as an address of IPv6 and the length of its prefix.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Proxies(Vec<(u128, u32)>);

fn bits_of(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

fn parse_network(text: &str) -> Option<(u128, u32)> {
    let (address, prefix) =
        text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
    let address: IpAddr = address.parse().ok()?;
    let width = if address.is_ipv4() { 32 } else { 128 };
    let prefix =
        prefix.map_or(Some(width), |prefix| prefix.parse().ok().filter(|prefix| *prefix <= width))?;
    Some((bits_of(address), 128 - width + prefix))
}

impl Proxies {
    /// Parses addresses such as `10.0.0.9`, and networks such as `10.0.0.0/24`.
    ///
    /// # Errors
    ///
    /// The first text that is neither.
    pub(crate) fn parse(texts: &[String]) -> Result<Proxies, &str> {
        texts
            .iter()
            .map(|text| parse_network(text).ok_or(text.as_str()))
            .collect::<Result<_, _>>()
            .map(Proxies)
    }

    /// Returns the address of the client of a request that has arrived from `remote`. Anybody can
    /// send `forwarded_for`, so it counts only if `remote` is one of these proxies.
    pub(crate) fn client_address(&self, remote: IpAddr, forwarded_for: Option<IpAddr>) -> IpAddr {
        let is_proxy =
            self.0.iter().any(|(network, prefix)| (network ^ bits_of(remote)).leading_zeros() >= *prefix);
        forwarded_for.filter(|_| is_proxy).unwrap_or(remote)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_proxy_names_its_client() {
        let proxies =
            Proxies::parse(&["10.0.0.9".into(), "10.1.0.0/16".into(), "fd00::/8".into()]).expect("valid");
        let client: IpAddr = [192, 0, 2, 1].into();
        let is_believed =
            |remote: &str| proxies.client_address(remote.parse().expect("valid"), Some(client)) == client;
        assert_eq!(["10.0.0.9", "::ffff:10.0.0.9", "10.1.255.3", "fd12::1"].map(is_believed), [true; 4]);
        assert_eq!(["10.0.0.8", "10.2.0.0", "fe00::1", "::1"].map(is_believed), [false; 4]);
        for wrong in ["nginx", "10.0.0.0/33", "10.0.0.9:80", "10.0.0.0/", ""] {
            assert_eq!(Proxies::parse(&[wrong.into()]), Err(wrong));
        }
    }
}

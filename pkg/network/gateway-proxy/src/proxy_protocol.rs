//! HAProxy's PROXY protocol, versions 1 and 2: a proxy names its client before the first byte of HTTP or TLS.

use std::io;
use std::net::IpAddr;

use ppp::{v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::HTTPS_PORT;
use crate::origin::ClientConnection;

/// The longest line of version 1 (section 2.1 of the specification).
const LINE_MAX: usize = 107;
/// `PP2_CLIENT_SSL` in section 2.2.6.
const CLIENT_HAS_TLS: u8 = 1;

/// The client's address, and the port that it has connected to.
type Client = Option<(IpAddr, u16)>;

/// Reads the header and nothing after it, and changes `origin` to what it says.
pub async fn read(stream: &mut (impl AsyncRead + Unpin), origin: &mut ClientConnection) -> io::Result<()> {
    let mut header = vec![0; v2::PROTOCOL_PREFIX.len()];
    stream.read_exact(&mut header).await?;
    let (client, has_tls) = if header == v2::PROTOCOL_PREFIX {
        read_binary(stream, header).await?
    } else if header.starts_with(b"PROXY ") {
        (read_line(stream, header).await?, false)
    } else {
        return Err(io::Error::other("the connection does not begin with the PROXY protocol"));
    };
    origin.is_anonymous = client.is_none();
    if let Some((address, port)) = client {
        origin.client = address.to_canonical();
        origin.port = port;
        // As in ingress-nginx, the port tells that the proxy has ended TLS.
        origin.is_tls |= has_tls || port == HTTPS_PORT;
    }
    Ok(())
}

async fn read_line(stream: &mut (impl AsyncRead + Unpin), mut line: Vec<u8>) -> io::Result<Client> {
    while !line.ends_with(b"\n") && line.len() < LINE_MAX {
        line.push(stream.read_u8().await?);
    }
    Ok(match v1::Header::try_from(&line[..]).map_err(io::Error::other)?.addresses {
        v1::Addresses::Tcp4(ends) => Some((ends.source_address.into(), ends.destination_port)),
        v1::Addresses::Tcp6(ends) => Some((ends.source_address.into(), ends.destination_port)),
        v1::Addresses::Unknown => None,
    })
}

/// Also returns whether the client has used TLS.
async fn read_binary(stream: &mut (impl AsyncRead + Unpin), mut bytes: Vec<u8>) -> io::Result<(Client, bool)> {
    let fields @ [_, _, high, low] = stream.read_u32().await?.to_be_bytes();
    bytes.extend(fields);
    stream.take(u16::from_be_bytes([high, low]).into()).read_to_end(&mut bytes).await?;
    let header = v2::Header::try_from(&bytes[..]).map_err(io::Error::other)?;
    let client = match (header.command, header.addresses) {
        (v2::Command::Proxy, v2::Addresses::IPv4(ends)) => Some((ends.source_address.into(), ends.destination_port)),
        (v2::Command::Proxy, v2::Addresses::IPv6(ends)) => Some((ends.source_address.into(), ends.destination_port)),
        _ => None,
    };
    let tls = header.tlvs().map_while(Result::ok).find(|field| field.kind == u8::from(v2::Type::SSL));
    Ok((client, tls.is_some_and(|field| field.value.first().is_some_and(|flags| flags & CLIENT_HAS_TLS != 0))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::ListenerAddress;

    #[tokio::test]
    async fn a_header_names_the_client_and_leaves_the_request_unread() {
        let binary = |fields: &[u8], more: &[u8]| {
            [v2::PROTOCOL_PREFIX, fields, &[192, 0, 2, 7, 10, 0, 0, 1, 0, 9, 0, 81], more].concat()
        };
        for (header, expected) in [
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 9 443\r\n".to_vec(), "192.0.2.7 https 443"),
            (b"PROXY TCP6 ::ffff:192.0.2.7 ::1 9 80\r\n".to_vec(), "192.0.2.7 http 80"),
            (b"PROXY UNKNOWN\r\n".to_vec(), "anonymous"),
            (binary(&[0x21, 0x11, 0, 12], &[]), "192.0.2.7 http 81"),
            (binary(&[0x21, 0x11, 0, 20], &[0x20, 0, 5, 1, 0, 0, 0, 0]), "192.0.2.7 https 81"),
            (binary(&[0x20, 0x11, 0, 12], &[]), "anonymous"),
            (binary(&[0x21, 0x11, 9, 0], &[]), "refused"),
            (b"PROXY TCP4 nobody 10.0.0.1 9 80\r\n".to_vec(), "refused"),
            (b"PROXY ".repeat(30), "refused"),
            (Vec::new(), "refused"),
        ] {
            let sent = [&header[..], b"GET / HTTP/1.1"].concat();
            let mut stream = &sent[..];
            let mut origin = ClientConnection::new([10, 0, 0, 1].into(), ListenerAddress::shared(80), false);
            let found = match read(&mut stream, &mut origin).await {
                Err(_) => "refused".to_owned(),
                Ok(()) if origin.is_anonymous => "anonymous".to_owned(),
                Ok(()) => format!("{} {} {}", origin.client, origin.scheme(), origin.port),
            };
            assert_eq!(found, expected, "{}", header.escape_ascii());
            assert!(expected == "refused" || stream == b"GET / HTTP/1.1");
        }
    }
}

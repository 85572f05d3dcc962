//! Queries the DNS servers of `/etc/resolv.conf` for SRV records (RFC 2782), which the system's
//! resolver functions do not look up.

use std::cmp::Reverse;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use resolv_conf::Config;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, Question, RCODE, TYPE};

const CONFIGURATION: &str = "/etc/resolv.conf";
const PORT: u16 = 53;
/// The size of the buffer for a UDP response. Longer responses come over TCP.
const MAX_DATAGRAM_BYTES: usize = 4096;

/// An SRV record: the location of a service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Record {
    /// The target host. It contains only ASCII letters, digits, dots, dashes and underscores.
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// The DNS servers to query, and the query options.
#[derive(Clone, Debug)]
pub struct Resolver {
    servers: Vec<SocketAddr>,
    settings: Config,
}

/// The reason why a lookup returned no records.
enum Failure {
    /// The name does not exist, or has no SRV records.
    NoRecords,
    /// The server is unreachable, or could not resolve the name.
    Server(String),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Server(error.to_string())
    }
}

impl Resolver {
    /// Creates a resolver from `/etc/resolv.conf`. Fails if the file exists but cannot be read.
    pub fn from_system() -> Result<Resolver, String> {
        // Without the file, the default is a DNS server on localhost.
        let text = fs::read(CONFIGURATION).or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => Ok(Vec::new()),
            _ => Err(format!("{CONFIGURATION}: {error}")),
        })?;
        Ok(Resolver::from_configuration(&text))
    }

    /// Skips the lines and options that are unknown or invalid, as Go's resolver does.
    fn from_configuration(text: &[u8]) -> Resolver {
        let (settings, _skipped) = Config::parse_with_errors(text);
        let servers = settings.get_nameservers_or_local().into_iter();
        let servers = servers.map(|server| SocketAddr::new(IpAddr::from(server), PORT)).collect();
        Resolver { servers: tests_server().map_or(servers, |server| vec![server]), settings }
    }

    /// Looks up the SRV records of `name`. They are sorted by priority (lowest value first), and
    /// then by weight (highest first).
    pub(crate) fn look_up(&self, name: &str) -> Result<Vec<Record>, String> {
        let mut why = String::new();
        for name in self.full_names(name) {
            match self.look_up_full(&name) {
                Ok(records) => return Ok(records),
                Err(Failure::NoRecords) if why.is_empty() => {
                    why = format!("{name} has no SRV records");
                }
                Err(Failure::NoRecords) => {}
                Err(Failure::Server(error)) => why = format!("{name}: {error}"),
            }
        }
        Err(why)
    }

    /// Returns the fully qualified names to try, in order: `name` with each search domain, and
    /// `name` itself, which comes first if it has at least `ndots` dots. A name with a trailing dot
    /// is not combined with the search domains.
    fn full_names(&self, name: &str) -> Vec<String> {
        if let Some(full) = name.strip_suffix('.') {
            return vec![full.to_owned()];
        }
        let within = self.settings.get_last_search_or_domain();
        let mut names: Vec<String> = within.map(|domain| format!("{name}.{domain}")).collect();
        let is_long = name.matches('.').count() >= self.settings.ndots as usize;
        names.insert(if is_long { 0 } else { names.len() }, name.to_owned());
        names
    }

    fn look_up_full(&self, name: &str) -> Result<Vec<Record>, Failure> {
        let mut failure = Failure::Server("no DNS server is known".to_owned());
        for _ in 0..self.settings.attempts.max(1) {
            for server in &self.servers {
                match self.ask(*server, name) {
                    Err(Failure::Server(why)) => {
                        failure = Failure::Server(format!("{server}: {why}"));
                    }
                    answer => return answer,
                }
            }
        }
        Err(failure)
    }

    /// Queries one server over UDP, and again over TCP if the response is truncated.
    fn ask(&self, server: SocketAddr, name: &str) -> Result<Vec<Record>, Failure> {
        let query = Query::new(name)?;
        let timeout = Duration::from_secs(u64::from(self.settings.timeout.max(1)));
        let answer = by_datagram(server, &query, timeout)?;
        match query.read(&answer) {
            Some(packet) if packet.has_flags(PacketFlag::TRUNCATION) => {
                let answer = over_tcp(server, &query, timeout)?;
                let packet = query
                    .read(&answer)
                    .ok_or_else(|| Failure::Server("an invalid response".to_owned()))?;
                records(&packet)
            }
            Some(packet) => records(&packet),
            None => Err(Failure::Server("an invalid response".to_owned())),
        }
    }
}

/// An encoded DNS query, with the id and the name that its response must repeat.
struct Query {
    id: u16,
    name: String,
    bytes: Vec<u8>,
}

impl Query {
    fn new(name: &str) -> Result<Query, Failure> {
        let invalid = |error: simple_dns::SimpleDnsError| Failure::Server(error.to_string());
        // The id is random, so that an off-path attacker cannot easily forge a response.
        let mut id = [0; 2];
        SystemRandom::new()
            .fill(&mut id)
            .map_err(|_| Failure::Server("no random bytes".to_owned()))?;
        let id = u16::from_ne_bytes(id);
        let mut packet = Packet::new_query(id);
        packet.set_flags(PacketFlag::RECURSION_DESIRED);
        let qname = Name::new(name).map_err(invalid)?;
        packet.questions.push(Question::new(
            qname,
            QTYPE::TYPE(TYPE::SRV),
            QCLASS::CLASS(CLASS::IN),
            false,
        ));
        let bytes = packet.build_bytes_vec().map_err(invalid)?;
        Ok(Query { id, name: name.to_owned(), bytes })
    }

    /// Parses `bytes`, and returns the packet if it is a response to this query.
    fn read<'a>(&self, bytes: &'a [u8]) -> Option<Packet<'a>> {
        let packet = Packet::parse(bytes).ok()?;
        let [question] = &packet.questions[..] else { return None };
        let is_response = packet.id() == self.id && packet.has_flags(PacketFlag::RESPONSE);
        let is_same = question.qname.to_string().eq_ignore_ascii_case(&self.name);
        (is_response && is_same && question.qtype == QTYPE::TYPE(TYPE::SRV)).then_some(packet)
    }
}

fn by_datagram(server: SocketAddr, query: &Query, timeout: Duration) -> Result<Vec<u8>, Failure> {
    let any = if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(any)?;
    socket.connect(server)?;
    socket.send(&query.bytes)?;
    let end = Instant::now() + timeout;
    let mut answer = vec![0; MAX_DATAGRAM_BYTES];
    loop {
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(Failure::Server("no response in time".to_owned()));
        }
        socket.set_read_timeout(Some(left))?;
        match socket.recv(&mut answer) {
            // Datagrams that do not match the query are ignored, since they may be spoofed.
            Ok(length) if query.read(&answer[..length]).is_some() => {
                answer.truncate(length);
                return Ok(answer);
            }
            Ok(_) => {}
            Err(error)
                if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

fn over_tcp(server: SocketAddr, query: &Query, timeout: Duration) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect_timeout(&server, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    let length = u16::try_from(query.bytes.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), &query.bytes[..]].concat())?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut answer = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut answer)?;
    Ok(answer)
}

fn records(packet: &Packet<'_>) -> Result<Vec<Record>, Failure> {
    match packet.rcode() {
        RCODE::NoError => {}
        RCODE::NameError => return Err(Failure::NoRecords),
        other => return Err(Failure::Server(format!("response code {other:?}"))),
    }
    let mut records: Vec<_> = packet
        .answers
        .iter()
        .filter_map(|answer| match &answer.rdata {
            RData::SRV(srv) => Some((
                srv.priority,
                Reverse(srv.weight),
                Record { host: host(&srv.target)?, port: srv.port },
            )),
            _ => None,
        })
        .collect();
    records.sort_by_key(|(priority, weight, _)| (*priority, *weight));
    if records.is_empty() {
        return Err(Failure::NoRecords);
    }
    Ok(records.into_iter().map(|(_, _, record)| record).collect())
}

/// Returns `name` as a string if it is a plain host name. Other characters are rejected, because
/// they could be syntax in a URL or in a list of members.
fn host(name: &Name<'_>) -> Option<String> {
    let name = name.to_string();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (!name.is_empty() && name.bytes().all(is_plain)).then_some(name)
}

/// Returns the DNS server that end-to-end tests set in `TENURE_TEST_DNS`. Release builds ignore the
/// variable.
fn tests_server() -> Option<SocketAddr> {
    if !cfg!(debug_assertions) {
        return None;
    }
    let server = std::env::var("TENURE_TEST_DNS").ok()?;
    Some(server.parse().expect("a test names an address"))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::TcpListener;
    use std::thread;

    use simple_dns::ResourceRecord;
    use simple_dns::rdata::SRV;

    use super::*;

    /// The response of the test's DNS server to a query.
    pub(crate) enum Answer {
        /// SRV records, each as (priority, weight, port, host).
        Records(Vec<(u16, u16, u16, &'static str)>),
        /// Records that are sent only over TCP; the UDP response is marked as truncated.
        TooLong(Vec<(u16, u16, u16, &'static str)>),
        Nothing,
        Failure,
    }

    /// Starts a DNS server for the rest of the test, and returns a resolver that uses it. `answer`
    /// maps each queried name to the response.
    pub(crate) fn serve(answer: fn(&str) -> Answer) -> Resolver {
        let (datagrams, connections) = loop {
            let datagrams = UdpSocket::bind("127.0.0.1:0").expect("a port");
            // The TCP port with the same number may be in use. If so, try another port.
            if let Ok(connections) = TcpListener::bind(datagrams.local_addr().expect("an address"))
            {
                break (datagrams, connections);
            }
        };
        let server = datagrams.local_addr().expect("an address");
        thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((length, client)) = datagrams.recv_from(&mut query) {
                let said = reply(&query[..length], answer, false);
                // Send a response with the wrong id first, which the resolver must ignore.
                let mut forged = said.clone();
                forged[0] ^= 1;
                datagrams.send_to(&forged, client).expect("it was open");
                datagrams.send_to(&said, client).expect("it was open");
            }
        });
        thread::spawn(move || {
            while let Ok((mut stream, _)) = connections.accept() {
                let mut length = [0; 2];
                stream.read_exact(&mut length).expect("a length");
                let mut query = vec![0; usize::from(u16::from_be_bytes(length))];
                stream.read_exact(&mut query).expect("a question");
                let said = reply(&query, answer, true);
                let length = u16::try_from(said.len()).expect("it is short").to_be_bytes();
                stream.write_all(&[&length, &said[..]].concat()).expect("it listens");
            }
        });
        let settings =
            Config::parse("search a.test b.test\noptions timeout:5 attempts:1").expect("valid");
        Resolver { servers: vec![server], settings }
    }

    fn reply(query: &[u8], answer: fn(&str) -> Answer, is_tcp: bool) -> Vec<u8> {
        let query = Packet::parse(query).expect("a question");
        let name = query.questions[0].qname.to_string();
        let mut reply = Packet::new_reply(query.id());
        reply.questions.clone_from(&query.questions);
        let records = match answer(&name) {
            Answer::Records(records) => records,
            Answer::TooLong(records) if is_tcp => records,
            Answer::TooLong(_) => {
                reply.set_flags(PacketFlag::TRUNCATION);
                Vec::new()
            }
            Answer::Nothing => {
                *reply.rcode_mut() = RCODE::NameError;
                Vec::new()
            }
            Answer::Failure => {
                *reply.rcode_mut() = RCODE::ServerFailure;
                Vec::new()
            }
        };
        for (priority, weight, port, host) in records {
            let srv = SRV { priority, weight, port, target: Name::new_unchecked(host) };
            reply.answers.push(ResourceRecord::new(
                Name::new_unchecked(&name).into_owned(),
                CLASS::IN,
                60,
                RData::SRV(srv),
            ));
        }
        reply.build_bytes_vec().expect("a packet")
    }

    fn ports(resolver: &Resolver, name: &str) -> Result<Vec<u16>, String> {
        Ok(resolver.look_up(name)?.into_iter().map(|record| record.port).collect())
    }

    #[test]
    fn records_come_in_the_order_of_their_priorities_and_weights() {
        let resolver = serve(|name| match name {
            "x.test" => Answer::Records(vec![(2, 9, 1, "a"), (1, 1, 2, "a"), (1, 5, 3, "a")]),
            _ => Answer::Nothing,
        });
        assert_eq!(ports(&resolver, "x.test"), Ok(vec![3, 2, 1]));
    }

    #[test]
    fn unknown_lines_and_options_of_the_configuration_are_skipped() {
        let resolver = Resolver::from_configuration(
            b"hostresorder local bind\nnameserver dns.test\nnameserver 127.0.0.53\n\
              options insecure1 ndots:2\nsearch a.test\n",
        );
        assert_eq!(resolver.servers, [SocketAddr::from(([127, 0, 0, 53], PORT))]);
        assert_eq!(resolver.full_names("x.y"), ["x.y.a.test", "x.y"]);
    }

    #[test]
    fn a_long_answer_comes_over_tcp() {
        let resolver = serve(|_| Answer::TooLong(vec![(0, 0, 7, "a")]));
        assert_eq!(ports(&resolver, "x.test"), Ok(vec![7]));
    }

    #[test]
    fn a_name_is_searched_in_the_domains_of_the_system() {
        let resolver = serve(|name| match name {
            "x.y.b.test" => Answer::Records(vec![(0, 0, 7, "a")]),
            _ => Answer::Nothing,
        });
        assert_eq!(ports(&resolver, "x.y"), Ok(vec![7]));
        assert_eq!(ports(&resolver, "x.y."), Err("x.y has no SRV records".to_owned()));
        assert_eq!(ports(&resolver, "x.z"), Err("x.z has no SRV records".to_owned()));
    }

    #[test]
    fn invalid_hosts_are_skipped_and_failures_are_reported() {
        let resolver = serve(|name| match name {
            "x.test" => Answer::Records(vec![(0, 0, 1, "a,b=http://c"), (0, 0, 2, "a")]),
            _ => Answer::Failure,
        });
        assert_eq!(ports(&resolver, "x.test"), Ok(vec![2]));
        let why = ports(&resolver, "y.test").expect_err("it fails");
        assert!(why.contains("ServerFailure"), "{why}");
    }
}

//! Turns the bytes of a query into those of its response.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{CNAME, SOA, SRV};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};
use kenger_types::Revision;

use super::directory::{Directory, Target};
use super::source::Source;
use super::zone::{Subject, Zone};

/// Nothing may be cached, not even that a name is unknown: a drained node must get no more requests.
const TTL_SECONDS: u32 = 0;
/// The largest datagram that is not fragmented (DNS Flag Day 2020).
pub(super) const DATAGRAM_MAX_BYTES: u16 = 1_232;
/// So many records fit into a message over TCP, with their addresses. Larger namespaces are sampled by weight.
const RECORDS_MAX: usize = 500;
/// The size of the smallest record.
const RECORD_MIN_BYTES: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

pub(super) struct Responder {
    zones: Vec<Zone>,
    directory: Directory,
}

impl Responder {
    pub(super) fn new(mut zones: Vec<Zone>, source: Arc<dyn Source>) -> Self {
        zones.sort_by_key(|zone| std::cmp::Reverse(zone.0.num_labels()));
        Self { zones, directory: Directory::new(source) }
    }

    /// Returns `None` for a message that deserves no response.
    pub(super) fn respond(&mut self, request: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let request =
            Message::from_vec(request).ok().filter(|it| it.metadata.message_type == MessageType::Query)?;
        let max_bytes = match transport {
            Transport::Udp => request.max_payload().min(DATAGRAM_MAX_BYTES),
            Transport::Tcp => u16::MAX,
        };

        let mut response = Message::response(request.metadata.id, request.metadata.op_code);
        response.metadata.recursion_desired = request.metadata.recursion_desired;
        if request.edns.is_some() {
            response.edns.insert(Edns::new()).set_max_payload(DATAGRAM_MAX_BYTES);
        }
        response.metadata.response_code = match &request.queries[..] {
            _ if request.metadata.op_code != OpCode::Query => ResponseCode::NotImp,
            _ if request.version() > 0 => ResponseCode::BADVERS,
            [query] => self.resolve(query, max_bytes, &mut response),
            _ => ResponseCode::FormErr,
        };
        response.queries.extend(request.queries.into_iter().take(1));
        encode(response, max_bytes)
    }

    fn resolve(&mut self, query: &Query, max_bytes: u16, response: &mut Message) -> ResponseCode {
        let found = self.zones.iter().find_map(|zone| Some((zone, zone.subject(&query.name)?)));
        let is_transfer = matches!(query.query_type, RecordType::AXFR | RecordType::IXFR);
        let Some((zone, subject)) = found.filter(|_| query.query_class == DNSClass::IN && !is_transfer)
        else {
            return ResponseCode::Refused;
        };
        // An empty response would remove all nodes from a proxy.
        let Some(revision) = self.directory.refresh() else { return ResponseCode::ServFail };

        let mut code = ResponseCode::NoError;
        let mut answer = Answer { query, zone, response };
        match subject {
            Subject::Apex if query.query_type == RecordType::SOA => answer.add(soa(zone, revision)),
            Subject::Apex | Subject::Branch => {}
            Subject::Address(address) => answer.add_addresses([address]),
            Subject::Service(name) => match self.directory.find(&name) {
                // One more than can fit, so that the response is marked as truncated.
                Some(targets) => answer
                    .add_service(&targets, RECORDS_MAX.min(usize::from(max_bytes) / RECORD_MIN_BYTES + 1)),
                None => code = ResponseCode::NXDomain,
            },
            Subject::Unknown => code = ResponseCode::NXDomain,
        }

        response.metadata.authoritative = true;
        if response.answers.is_empty() {
            // RFC 2308, section 3.
            response.authorities.push(Record::from_rdata(zone.0.clone(), TTL_SECONDS, soa(zone, revision)));
        }
        code
    }
}

struct Answer<'a> {
    query: &'a Query,
    zone: &'a Zone,
    response: &'a mut Message,
}

impl Answer<'_> {
    fn add(&mut self, data: RData) {
        self.response.answers.push(Record::from_rdata(self.query.name.clone(), TTL_SECONDS, data));
    }

    fn wants(&self, address: IpAddr) -> bool {
        match self.query.query_type {
            RecordType::A => address.is_ipv4(),
            RecordType::AAAA => address.is_ipv6(),
            other => other == RecordType::ANY,
        }
    }

    fn add_addresses(&mut self, addresses: impl IntoIterator<Item = IpAddr>) {
        for address in addresses {
            if self.wants(address) {
                self.add(address.into());
            }
        }
    }

    fn add_service(&mut self, targets: &[Target], records_max: usize) {
        if self.query.query_type == RecordType::SRV {
            return self.add_srv(targets, records_max);
        }

        // Most clients use the first address, so the order carries the weights.
        let mut weights: BTreeMap<IpAddr, f64> = BTreeMap::new();
        for (address, target) in targets.iter().filter_map(|target| Some((target.host.address()?, target))) {
            *weights.entry(address).or_default() += f64::from(target.weight);
        }
        if weights.is_empty() {
            // A name can have only one CNAME.
            let alias = shuffled(targets.iter().map(|it| (it, it.weight.into())))
                .next()
                .and_then(|it| self.zone.name_of(&it.host));
            return alias.into_iter().for_each(|alias| self.add(RData::CNAME(CNAME(alias))));
        }
        weights.retain(|address, _| self.wants(*address));
        self.add_addresses(shuffled(weights).take(records_max));
    }

    fn add_srv(&mut self, targets: &[Target], records_max: usize) {
        let mut listed: Vec<_> = targets.iter().collect();
        if listed.len() > RECORDS_MAX {
            listed = shuffled(targets.iter().map(|target| (target, target.weight.into()))).collect();
        }

        // HAProxy merges the nodes of one host unless their address is in the additional section.
        let mut addresses = BTreeMap::new();
        for target in listed.into_iter().take(records_max) {
            let Some(name) = self.zone.name_of(&target.host) else { continue };
            addresses.extend(target.host.address().map(|address| (address, name.clone())));
            self.add(RData::SRV(SRV::new(1, target.weight, target.port.get(), name)));
        }
        let records = addresses
            .into_iter()
            .map(|(address, name)| Record::from_rdata(name, TTL_SECONDS, address.into()));
        self.response.additionals.extend(records);
    }
}

/// Shuffles so that each item comes first with a probability in proportion to its weight.
fn shuffled<T>(weighted: impl IntoIterator<Item = (T, f64)>) -> impl Iterator<Item = T> {
    let mut keyed: Vec<_> =
        weighted.into_iter().map(|(item, weight)| (-fastrand::f64().ln() / weight, item)).collect();
    keyed.sort_unstable_by(|(a, _), (b, _)| a.total_cmp(b));
    keyed.into_iter().map(|(_, item)| item)
}

fn soa(Zone(zone): &Zone, revision: Revision) -> RData {
    const HOUR: i32 = 3_600;

    let mailbox: Name = zone.prepend_label("hostmaster").unwrap_or_else(|_| zone.clone());
    // Serial numbers wrap around (RFC 1982).
    RData::SOA(SOA::new(zone.clone(), mailbox, revision.0 as u32, HOUR, HOUR / 6, 24 * HOUR, TTL_SECONDS))
}

/// Drops the additional records first, because their absence is no truncation (RFC 2181, section 9).
fn encode(mut response: Message, max_bytes: u16) -> Option<Vec<u8>> {
    if !response.additionals.is_empty() {
        let whole = response.to_vec().ok()?;
        if whole.len() <= max_bytes.into() {
            return Some(whole);
        }
        response.additionals.clear();
    }

    let mut bytes = Vec::with_capacity(512);
    let mut encoder = BinEncoder::new(&mut bytes);
    encoder.set_max_size(max_bytes);
    response.emit(&mut encoder).ok()?;
    // A record that did not fit may have left a part of itself behind.
    let length = encoder.offset();
    bytes.truncate(length);
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use kenger_types::{NamespaceName, Node, NodeId, Timestamp};

    use super::super::Pool;
    use super::*;

    /// The namespace `Web`, or nothing known.
    struct Fixed(Option<Pool>);

    impl Source for Fixed {
        fn revision(&self) -> Option<Revision> {
            self.0.as_ref().map(|_| Revision(7))
        }

        fn names(&self) -> Vec<NamespaceName> {
            vec!["Web".parse().unwrap()]
        }

        fn pool(&self, name: &NamespaceName) -> Option<Pool> {
            self.0.clone().filter(|_| name.as_str() == "Web")
        }
    }

    fn responder(nodes: impl IntoIterator<Item = (String, i64)>) -> Responder {
        let node = |(id, (host, weight)): (u64, (String, i64))| {
            let port = 80.try_into().unwrap();
            let mut node = Node::new(
                NodeId(id),
                "Web".parse().unwrap(),
                host.parse().unwrap(),
                port,
                Timestamp::from_unix_ms(0),
                Revision(1),
            );
            node.weight = weight.try_into().unwrap();
            Arc::new(node)
        };
        let pool = Pool { split: None, nodes: (0..).zip(nodes).map(node).collect() };
        Responder::new(vec!["kenger".parse().unwrap()], Arc::new(Fixed(Some(pool))))
    }

    fn many(count: u32) -> Responder {
        responder((0..count).map(|index| (format!("127.1.{}.{}", index / 250, index % 250), 100)))
    }

    fn query(record_type: RecordType) -> Vec<u8> {
        let mut query = Message::new(1, MessageType::Query, OpCode::Query);
        query.add_query(Query::query(Name::from_ascii("web.service.kenger.").unwrap(), record_type));
        query.to_vec().unwrap()
    }

    fn ask(responder: &mut Responder, record_type: RecordType, transport: Transport) -> Message {
        let bytes = responder.respond(&query(record_type), transport).unwrap();
        let response = Message::from_vec(&bytes).unwrap();
        assert!(transport == Transport::Tcp || bytes.len() <= 512);
        assert_eq!(response.to_vec().unwrap().len(), bytes.len(), "no trailing bytes");
        response
    }

    #[test]
    fn addresses_are_dropped_before_a_response_is_truncated() {
        let shape = |count, transport| {
            let response = ask(&mut many(count), RecordType::SRV, transport);
            (response.answers.len(), response.additionals.len(), response.metadata.truncation)
        };
        assert_eq!(shape(5, Transport::Udp), (5, 5, false));
        assert_eq!(shape(11, Transport::Udp), (11, 0, false));
        assert_eq!(shape(12, Transport::Udp), (11, 0, true));
        assert_eq!(shape(2_000, Transport::Udp), (11, 0, true));
        assert_eq!(shape(2_000, Transport::Tcp), (RECORDS_MAX, RECORDS_MAX, false));
        assert!(ask(&mut many(100), RecordType::A, Transport::Udp).metadata.truncation);
    }

    #[test]
    fn the_first_address_follows_the_weights() {
        fastrand::seed(1);
        let mut responder = responder([
            ("127.0.0.1".to_owned(), 90),
            ("127.0.0.2".to_owned(), 10),
            ("127.0.0.3".to_owned(), 0),
        ]);
        let canary = RData::from(IpAddr::from([127, 0, 0, 2]));

        let responses: Vec<_> =
            (0..2_000).map(|_| ask(&mut responder, RecordType::A, Transport::Udp).answers).collect();
        assert!(responses.iter().all(|answers| answers.len() == 2));
        let first = responses.iter().filter(|answers| answers[0].data == canary).count();
        assert!((150..250).contains(&first), "{first}");
    }

    #[test]
    fn a_host_name_is_an_alias() {
        let response = ask(&mut responder([("db.example".to_owned(), 100)]), RecordType::A, Transport::Udp);
        assert_eq!(response.answers[0].data, RData::CNAME(CNAME(Name::from_ascii("db.example.").unwrap())));
    }

    #[test]
    fn an_unknown_state_is_a_failure_and_not_an_empty_namespace() {
        let mut responder = Responder::new(vec!["kenger".parse().unwrap()], Arc::new(Fixed(None)));
        assert_eq!(
            ask(&mut responder, RecordType::A, Transport::Udp).metadata.response_code,
            ResponseCode::ServFail
        );
    }

    #[test]
    fn corrupt_queries_get_a_bounded_response_or_none() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut responder = many(40);
        for _ in 0..20_000 {
            let mut bytes = query(RecordType::SRV);
            for _ in 0..random.usize(1..4) {
                let position = random.usize(..bytes.len());
                bytes[position] = random.u8(..);
            }
            assert!(responder.respond(&bytes, Transport::Udp).is_none_or(|response| response.len() <= 512));
        }
    }
}

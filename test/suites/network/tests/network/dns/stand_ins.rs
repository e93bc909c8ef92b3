//! The table in a real kernel: three nodes and another machine on one link. Each node answers with its number.

use std::net::{IpAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use dns::PORT;
use dns::table::{NftTable, StandIns};
use netns::Space;

const LIMIT: Duration = Duration::from_secs(10);

struct Node {
    space: Space,
    table: NftTable,
    server: UdpSocket,
}

impl Node {
    fn nft(&self, script: &str) {
        self.space.within(|| netns::run("nft", &["-f", "-"], script));
    }

    fn beat(&self) {
        self.server.send_to(&[], (self.table.address, PORT)).unwrap();
    }
}

fn serve(space: &Space, address: IpAddr, number: u8) -> UdpSocket {
    let socket = space.within(|| UdpSocket::bind((address, PORT)).unwrap());
    let serving = socket.try_clone().unwrap();
    std::thread::spawn(move || {
        while let Ok((size, client)) = serving.recv_from(&mut [0]) {
            if size > 0 {
                serving.send_to(&[number], client).unwrap();
            }
        }
    });
    socket
}

fn client(space: &Space, address: IpAddr, port: u16) -> impl Fn() -> u8 + use<> {
    let socket = space.within(|| UdpSocket::bind("[::]:0").unwrap());
    socket.connect((address, port)).unwrap();
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    move || {
        let mut answer = [0];
        socket.send(b"?").and_then(|_| socket.recv(&mut answer)).unwrap();
        answer[0]
    }
}

#[test]
fn queries_go_to_the_next_node_that_is_alive() {
    if netns::privileged_with_nftables() {
        play("10.43.0.10".parse().unwrap(), "192.0.2.", "/24");
        play("fd43::a".parse().unwrap(), "fd00::", "/64 nodad");
    }
}

fn play(dns: IpAddr, network: &str, length: &str) {
    let address = |number: u8| format!("{network}{number}").parse::<IpAddr>().unwrap();
    let outside = Space::new("outside");
    outside.ip_lines(&format!("link add name hub up type bridge\naddr add {}{length} dev hub", address(9)));
    let [one, two, three] = [1, 2, 3].map(|number| {
        let space = Space::new(&format!("node{number}"));
        let own = address(number);
        outside.ip(&format!("link add name to{number} up master hub type veth peer name eth0 netns {}", space.0));
        space.ip_lines(&format!("link set eth0 up\naddr add {own}{length} dev eth0\naddr add {dns}{length} dev lo"));
        space.forward();
        serve(&space, own, number);
        let others = vec![address(number % 3 + 1)];
        let clients = [1, 2, 3].map(|n| address(n).into()).to_vec();
        let table = NftTable {
            address: dns,
            stand_ins: Some(StandIns { own, others, clients }),
            pods: Default::default(),
            is_replaced: false,
        };
        let node = Node { server: serve(&space, dns, number), space, table };
        node.nft(&node.table.to_script(false));
        // Heartbeats last for the whole test, however slow the machine is.
        node.nft(&node.table.to_script(true).replace("ms }", "s }"));
        node.beat();
        node
    });
    let _of_the_host = one.space.within(|| UdpSocket::bind("[::]:53").unwrap());
    let ask = client(&one.space, dns, 53);
    assert_eq!(ask(), 1);
    one.nft(&one.table.hand_over().unwrap());
    assert_eq!(ask(), 2, "a client that keeps its port follows");
    two.nft(&two.table.hand_over().unwrap());
    assert_eq!(ask(), 3, "a stand-in that is away passes queries on");
    assert_eq!(client(&outside, address(2), PORT)(), 2, "but not those of other machines");
    let _listener = three.space.within(|| TcpListener::bind((address(3), PORT)).unwrap());
    one.space.within(|| TcpStream::connect_timeout(&(dns, 53).into(), LIMIT).unwrap());
    one.beat();
    one.nft(&one.table.to_script(true));
    assert_eq!(ask(), 1, "the heartbeat outlives new rules");
}

//! Decides which processes a start of a local cluster needs, and at which addresses.

use anyhow::{Context, bail};
use hypertide_client::{
    endpoints::{Node, Role},
    ports::Ports,
};

use super::local::Launch;

/// Sizes of a new cluster.
const ACCESS_DEFAULT: u16 = 3;
const DATA_DEFAULT: u16 = 3;

/// Size and ports that a start asks for; `None` keeps what the cluster has.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Wanted {
    /// Number of access nodes.
    pub(super) access: Option<u16>,
    /// Number of data nodes.
    pub(super) data: Option<u16>,
    /// Base port; 0 keeps the ports of known nodes, and lets the system choose those of new ones.
    pub(super) base_port: Option<u16>,
}

/// The nodes that run after a start.
#[derive(Debug)]
pub(super) struct Plan {
    /// Access nodes.
    pub(super) access: Vec<Launch>,
    /// Data nodes. The addresses of the access nodes are known only when those run.
    pub(super) data: Vec<Launch>,
}

impl Plan {
    /// Plans the start of a cluster that has the nodes `known`.
    pub(super) fn new(wanted: Wanted, known: &[Node]) -> anyhow::Result<Self> {
        let count = |role| known.iter().filter(|node| node.role == role).count();
        let (access, data) = (count(Role::Access), count(Role::Data));
        // Data nodes are started last, so one of them proves that the group of access nodes is complete.
        if let Some(number) = wanted.access
            && data > 0
            && usize::from(number) != access
        {
            bail!(
                "this cluster has {access} access nodes, and a start cannot change this to {number}; use \
                 hypertide cluster add-access or hypertide node remove"
            );
        }
        let known = match wanted.base_port {
            Some(base) if base > 0 => moved(known, Ports { base })?,
            _ => known.to_vec(),
        };
        let ports = match (known.is_empty(), wanted.base_port) {
            (true, base) => Ports { base: base.unwrap_or(Ports::BASE_DEFAULT) },
            (false, _) => ports_of(&known),
        };
        let access_wanted = wanted.access.filter(|_| data == 0);
        let access_wanted = access_wanted.unwrap_or(if data == 0 { ACCESS_DEFAULT } else { 0 });
        let data_wanted = wanted.data.unwrap_or(if data == 0 { DATA_DEFAULT } else { 0 });
        let mut free = u16::try_from(known.len()).context("too many nodes")?..;
        let mut launches = |role, number| launches(role, number, &known, (ports, &mut free));
        Ok(Self {
            access: launches(Role::Access, access_wanted)?,
            data: launches(Role::Data, data_wanted)?,
        })
    }
}

/// Returns the nodes with the addresses that follow from these ports.
fn moved(nodes: &[Node], ports: Ports) -> anyhow::Result<Vec<Node>> {
    let moved = nodes.iter().zip(0..).map(|(node, offset)| {
        Ok(Node {
            pg: node.pg.as_ref().map(|_| ports.pg(offset)).transpose()?,
            flight: node.flight.as_ref().map(|_| ports.flight(offset)).transpose()?,
            rpc: ports.rpc(offset)?,
            http: ports.http(offset)?,
            ..node.clone()
        })
    });
    moved.collect()
}

/// Returns the known nodes of a role under their names, and as many new ones as are needed for `wanted` nodes. New
/// nodes take the next offsets from the base port.
fn launches(
    role: Role,
    wanted: u16,
    known: &[Node],
    (ports, offsets): (Ports, &mut impl Iterator<Item = u16>),
) -> anyhow::Result<Vec<Launch>> {
    let access: Vec<Node> =
        known.iter().filter(|node| node.role == Role::Access).cloned().collect();
    let known: Vec<&Node> = known.iter().filter(|node| node.role == role).collect();
    let mut launches: Vec<Launch> =
        known.iter().map(|node| Launch::again(node, access.clone())).collect();
    let names = (1..=u16::MAX).map(|number| role.node(number));
    let free = names.filter(|name| known.iter().all(|node| node.name != *name));
    let missing = usize::from(wanted).saturating_sub(known.len());
    for (name, offset) in free.zip(offsets).take(missing) {
        launches.push(Launch::new(name, offset, ports)?);
    }
    Ok(launches)
}

/// Returns the ports that the addresses of these nodes follow from, or free ones if they follow no pattern.
pub(super) fn ports_of(nodes: &[Node]) -> Ports {
    let first = nodes.iter().find_map(|node| node.pg.as_deref());
    let port = first
        .and_then(|address| hypertide_client::listen::split(address).ok())
        .map(|(_, port)| port);
    let ports = Ports { base: port.unwrap_or(0) };
    let follows = |(node, offset): (&Node, u16)| {
        ports.rpc(offset).is_ok_and(|rpc| rpc == node.rpc)
            && ports.http(offset).is_ok_and(|http| http == node.http)
    };
    if nodes.iter().zip(0..).all(follows) { ports } else { Ports { base: 0 } }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    fn wanted(access: Option<u16>, data: Option<u16>) -> Wanted {
        Wanted { access, data, base_port: None }
    }

    fn node(name: &str, offset: u16, base: u16) -> Node {
        let role = if name.starts_with('a') { Role::Access } else { Role::Data };
        let ports = Ports { base };
        Node {
            name: name.to_owned(),
            role,
            pid: 1,
            pg: (role == Role::Access).then(|| ports.pg(offset).expect("it fits")),
            flight: (role == Role::Access).then(|| ports.flight(offset).expect("it fits")),
            rpc: ports.rpc(offset).expect("it fits"),
            http: ports.http(offset).expect("it fits"),
            dir: PathBuf::new(),
        }
    }

    fn names(launches: &[Launch]) -> Vec<&str> {
        launches.iter().map(|launch| launch.name.as_str()).collect()
    }

    fn rpcs(launches: &[Launch]) -> Vec<&str> {
        launches.iter().map(|launch| launch.rpc.as_str()).collect()
    }

    #[test]
    fn a_new_cluster_has_three_of_each() {
        let plan = Plan::new(wanted(None, None), &[]).expect("it is possible");
        assert_eq!(names(&plan.access), ["a1", "a2", "a3"]);
        assert_eq!(names(&plan.data), ["d1", "d2", "d3"]);
        assert_eq!(rpcs(&plan.data), ["127.0.0.1:5463", "127.0.0.1:5464", "127.0.0.1:5465"]);
    }

    #[test]
    fn a_cluster_with_replaced_access_nodes_keeps_its_names() {
        let known = [node("a1", 0, 7000), node("a4", 4, 7000), node("d1", 1, 7000)];
        let plan = Plan::new(wanted(None, Some(3)), &known).expect("it is possible");
        assert_eq!(names(&plan.access), ["a1", "a4"]);
        assert_eq!(names(&plan.data), ["d1", "d2", "d3"]);
    }

    #[test]
    fn a_known_cluster_keeps_its_size_and_ports() {
        let known = [node("a1", 0, 7000), node("d1", 1, 7000), node("d2", 2, 7000)];
        let plan = Plan::new(wanted(None, Some(1)), &known).expect("it is possible");
        assert_eq!((names(&plan.access), names(&plan.data)), (vec!["a1"], vec!["d1", "d2"]));
        assert_eq!(rpcs(&plan.data), ["127.0.0.1:7021", "127.0.0.1:7022"]);
    }

    #[test]
    fn a_known_cluster_moves_to_another_base_port() {
        let known = [node("a1", 0, 7000), node("a2", 1, 7000), node("d2", 5, 7000)];
        let moved = Wanted { base_port: Some(8000), data: Some(2), ..Wanted::default() };
        let plan = Plan::new(moved, &known).expect("it is possible");
        assert_eq!(rpcs(&plan.access), ["127.0.0.1:8020", "127.0.0.1:8021"]);
        assert_eq!(
            (names(&plan.data), rpcs(&plan.data)),
            (vec!["d2", "d1"], vec!["127.0.0.1:8022", "127.0.0.1:8023"])
        );
        let other = plan.access.first().and_then(|launch| launch.access.last());
        assert_eq!(other.map(|node| node.rpc.as_str()), Some("127.0.0.1:8021"));
        let kept = Plan::new(Wanted { base_port: Some(0), ..Wanted::default() }, &known);
        assert_eq!(rpcs(&kept.expect("it is possible").data), ["127.0.0.1:7025"]);
    }

    #[test]
    fn another_number_of_access_nodes_is_refused() {
        let known = [node("a1", 0, 7000), node("d1", 1, 7000)];
        assert!(Plan::new(wanted(Some(3), None), &known).is_err());
    }

    #[test]
    fn a_start_that_stopped_half_way_goes_on() {
        let plan = Plan::new(wanted(Some(3), Some(3)), &[node("a1", 0, 7000)]);
        let plan = plan.expect("it is possible");
        assert_eq!(names(&plan.access), ["a1", "a2", "a3"]);
        assert_eq!(rpcs(&plan.access), ["127.0.0.1:7020", "127.0.0.1:7021", "127.0.0.1:7022"]);
    }

    #[test]
    fn a_further_node_follows_the_ports_of_the_others() {
        let known = [node("a1", 0, 7000), node("d1", 1, 7000)];
        assert_eq!(ports_of(&known), Ports { base: 7000 });
        let other = [node("a1", 0, 7000), node("d1", 1, 8000)];
        assert_eq!(ports_of(&other), Ports { base: 0 });
    }
}

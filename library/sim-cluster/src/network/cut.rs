//! The shapes of network partitions.

use tenure_raft::NodeId;

/// A set of cut links, each from one machine to another, with a name for traces.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Cut {
    pub(crate) name: String,
    pub(crate) links: Vec<(usize, usize)>,
}

impl Cut {
    /// Creates a cut of exactly these links.
    pub(crate) fn from_links(links: Vec<(usize, usize)>) -> Cut {
        let shown =
            links.iter().map(|&(from, to)| format!("{} ⇥ {}", names(&[from]), names(&[to])));
        Cut { name: shown.collect::<Vec<_>>().join(", "), links }
    }

    /// Creates a cut of both directions between the machines in `side` and all other machines.
    pub(crate) fn split(members: usize, side: &[usize]) -> Cut {
        let others: Vec<usize> = (0..members).filter(|member| !side.contains(member)).collect();
        let mut links = one_way(side, &others);
        links.extend(one_way(&others, side));
        Cut { name: format!("{} | {}", names(side), names(&others)), links }
    }

    /// Creates a one-way cut: the machines in `side` can receive from the other machines, but not
    /// send to them.
    pub(crate) fn muted(members: usize, side: &[usize]) -> Cut {
        let others: Vec<usize> = (0..members).filter(|member| !side.contains(member)).collect();
        Cut {
            name: format!("{} ⇥ {}", names(side), names(&others)), links: one_way(side, &others)
        }
    }

    /// Creates a one-way cut: the machines in `side` can send to the other machines, but not
    /// receive from them.
    pub(crate) fn deafened(members: usize, side: &[usize]) -> Cut {
        let others: Vec<usize> = (0..members).filter(|member| !side.contains(member)).collect();
        Cut {
            name: format!("{} ⇥ {}", names(&others), names(side)), links: one_way(&others, side)
        }
    }

    /// Creates a cut of all links between `machines`, except those of `hub`.
    pub(crate) fn star(machines: &[usize], hub: usize) -> Cut {
        let mut links = one_way(machines, machines);
        links.retain(|&(from, to)| from != to && from != hub && to != hub);
        Cut { name: format!("{} only through {}", names(machines), names(&[hub])), links }
    }

    /// Creates a cut between `side` and the other machines, except for the machine `bridge`, which
    /// stays connected to both groups.
    pub(crate) fn bridge(members: usize, bridge: usize, side: &[usize]) -> Cut {
        let others: Vec<usize> =
            (0..members).filter(|member| *member != bridge && !side.contains(member)).collect();
        let mut links = one_way(side, &others);
        links.extend(one_way(&others, side));
        let bridge = NodeId::new(bridge as u64 + 1).expect("members count from one");
        Cut { name: format!("{} | {bridge} | {}", names(side), names(&others)), links }
    }
}

fn one_way(from: &[usize], to: &[usize]) -> Vec<(usize, usize)> {
    from.iter().flat_map(|&from| to.iter().map(move |&to| (from, to))).collect()
}

fn names(members: &[usize]) -> String {
    members.iter().map(|member| format!("n{}", member + 1)).collect::<Vec<_>>().join(" ")
}

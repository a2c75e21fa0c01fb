//! Links that silently drop all traffic, one pair of nodes at a time.

use std::collections::BTreeSet;

use mainstay_consensus::ElectionCause;
use mainstay_world::{Listener, Net, NetFuture, RealNet, Stream, spawn};
use tokio::{
    io::{copy_bidirectional, duplex},
    sync::watch,
};

use crate::node::{Cluster, wait_for};

/// The peer addresses that a node cannot reach; shared by a test and the node's network.
#[derive(Clone)]
pub(crate) struct Cuts(watch::Sender<BTreeSet<String>>);

impl Default for Cuts {
    fn default() -> Self {
        Self(watch::Sender::new(BTreeSet::new()))
    }
}

impl Cuts {
    /// Cuts the link to `address`. Nothing is closed: what is sent there is lost.
    pub(crate) fn cut(&self, address: &str) {
        self.0.send_modify(|cuts| {
            cuts.insert(address.to_owned());
        });
    }
}

impl Net for Cuts {
    fn connect<'a>(&'a self, address: &'a str) -> NetFuture<'a, Stream> {
        let mut cuts = self.0.subscribe();
        Box::pin(async move {
            // A dial into a cut network hangs.
            drop(cuts.wait_for(|cuts| !cuts.contains(address)).await);
            let mut far = RealNet.connect(address).await?;
            let (near, mut middle) = duplex(64 * 1024);
            let address = address.to_owned();
            spawn(async move {
                let is_cut = async {
                    drop(cuts.wait_for(|cuts| cuts.contains(&address)).await);
                };
                tokio::select! {
                    _ended = copy_bidirectional(&mut middle, &mut far) => return,
                    () = is_cut => {}
                }
                // Both ends stay open and receive nothing.
                drop(cuts.wait_for(|cuts| !cuts.contains(&address)).await);
            });
            Ok(Box::new(near) as Stream)
        })
    }

    fn bind<'a>(&'a self, address: &'a str) -> NetFuture<'a, Box<dyn Listener>> {
        RealNet.bind(address)
    }
}

#[test]
fn a_voter_that_the_leader_alone_cannot_reach_gets_a_leader_that_reaches_it() {
    let cluster = Cluster::three();
    let (old, lost) = (cluster.leader(), cluster.follower());
    let between = (0..3).find(|at| ![old, lost].contains(at)).expect("the third");
    cluster.cut(old, lost);
    let cause = wait_for("a leader that reaches everybody", || {
        let status = cluster.node(between).status();
        let newest = cluster.node(between).elections(1).pop()?;
        // The election is recorded after the status has changed.
        (newest.leader == status.node_id && status.leader == Some(newest.leader))
            .then_some(newest.cause)
    });
    assert_eq!(cause, ElectionCause::Unheard { voters: 1 });
    for at in 0..3 {
        let key = format!("through {at}");
        cluster.put(at, &key, "v").expect("every node takes writes");
        assert_eq!(cluster.get(lost, &key).as_deref(), Some("v"), "and has them");
    }
}

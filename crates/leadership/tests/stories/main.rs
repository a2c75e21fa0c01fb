//! One rule in each test: facts and times go in, and steps come out.

mod elections;
mod resignations;
mod transfers;

use std::time::Duration;

use mainstay_leadership::{
    Defect, Defects, ElectionCause, Facts, Following, LastEntry, Leading, Liveness, Memory, Role,
    Step, Times, Voter, next,
};

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// One node of a cluster on a local network. Node 1 leads from time 0 on.
struct Node {
    facts: Facts,
    memory: Memory,
    now: Duration,
}

impl Node {
    fn new(id: u64, voters: u64, role: Role) -> Self {
        let voter = |id| Voter {
            last_entry: LastEntry { term: 1, index: 10 },
            has_known_options: true,
            ..Voter::new(id, Defects::default())
        };
        let facts = Facts {
            term: 1,
            leader: Some(1),
            is_leader_in_zone: None,
            role,
            own: voter(id),
            others: (1..=voters).filter(|other| *other != id).map(voter).collect(),
            times: Times {
                lease: ms(300),
                candidacy: ms(150),
                rank_delay: ms(50),
                leader_progress: ms(600),
                noticing: ms(400),
            },
        };
        let mut node = Self { facts, memory: Memory::default(), now: Duration::ZERO };
        assert_eq!(node.until(0), "");
        node
    }

    fn follower(id: u64, voters: u64) -> Self {
        let role = Following {
            is_candidate: false,
            leader: Liveness::Alive,
            last_append: None,
            denied_at: None,
            voted_for: None,
        };
        Self::new(id, voters, Role::Follower(role))
    }

    fn leader(voters: u64, elected_for: ElectionCause) -> Self {
        let role = Leading {
            elected_for,
            faults: Vec::new(),
            voter_sets: vec![(1..=voters).collect()],
            silent_lossy_links: 0,
            is_transferring: false,
        };
        Self::new(1, voters, Role::Leader(role))
    }

    fn following(&mut self) -> &mut Following {
        let Role::Follower(following) = &mut self.facts.role else { panic!("it does not follow") };
        following
    }

    fn leading(&mut self) -> &mut Leading {
        let Role::Leader(leading) = &mut self.facts.role else { panic!("it does not lead") };
        leading
    }

    fn voter(&mut self, id: u64) -> &mut Voter {
        let mut all = self.facts.others.iter_mut().chain([&mut self.facts.own]);
        all.find(|voter| voter.id == id).expect("it is a voter")
    }

    /// Gives a voter these defects, and no others. A defect that is listed twice counts twice.
    fn set(&mut self, id: u64, defects: &[Defect]) {
        let add = |all: Defects, one: &Defect| all.with(*one, all[*one] + 1);
        self.voter(id).defects = defects.iter().fold(Defects::default(), add);
    }

    /// Lets time pass until `end_ms`, and lists the steps as `TIME_MS: STEP`. None of them succeeds.
    fn until(&mut self, end_ms: u64) -> String {
        let mut steps = Vec::new();
        loop {
            let step = match next(&self.facts, &mut self.memory, self.now) {
                Step::Wait(until) if until > ms(end_ms) => break,
                Step::Wait(until) => {
                    self.now = until;
                    continue;
                }
                Step::EndLease => "end the lease".to_owned(),
                Step::PreVote { .. } => "pre-vote".to_owned(),
                Step::Transfer(transfer) => {
                    format!("{} to {:?}", transfer.cause.as_str(), transfer.to)
                }
            };
            steps.push(format!("{}: {step}", self.now.as_millis()));
        }
        self.now = ms(end_ms);
        steps.join(", ")
    }
}

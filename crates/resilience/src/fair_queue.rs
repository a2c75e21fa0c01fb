//! A fair queue: a bulkhead whose permits are shared out between clients.
//!
//! In a single queue, a client that sends a thousand requests makes everybody wait behind a
//! thousand. Here each client has a queue of its own, and free permits go to the clients in turn
//! (round robin), so a request waits behind at most one request of each other client. No client
//! holds more than a *share* of the permits.
//!
//! A request takes as many permits as it costs. It starts as long as one permit is free, so an
//! expensive request never starves, and a limit is exceeded by less than one request.
//!
//! The queue only decides. Its owner wakes the requests that [`FairQueue::start_next`] returns,
//! and bounds how many wait and for how long.

use std::collections::{
    BTreeMap, VecDeque,
    btree_map::{Entry, OccupiedEntry},
};

/// Running and waiting requests by client. `T` is what the owner needs to wake a request.
#[derive(Debug)]
pub struct FairQueue<T> {
    places: u32,
    share: u32,
    used: u64,
    waiting: usize,
    tickets: u64,
    clients: BTreeMap<u64, ClientQueue<T>>,
    /// The clients that wait and were below their share when they were added.
    round_robin: VecDeque<u64>,
}

#[derive(Debug)]
struct ClientQueue<T> {
    used: u64,
    /// Cost and waker by ticket, which is the order of arrival.
    waiting: BTreeMap<u64, (u32, T)>,
    is_scheduled: bool,
}

/// The claim of one request, whether it runs or waits. It goes back to [`FairQueue::leave`].
#[derive(Debug)]
#[must_use = "the permits stay taken until the ticket is given back"]
pub struct Ticket {
    client: u64,
    number: u64,
    cost: u32,
}

impl<T> FairQueue<T> {
    /// An empty queue with `permits`, of which one client may hold `share`.
    #[must_use]
    pub fn new(places: u32, share: u32) -> Self {
        let (clients, round_robin) = (BTreeMap::new(), VecDeque::new());
        Self { places, share, used: 0, waiting: 0, tickets: 0, clients, round_robin }
    }

    /// Starts a request if it need not wait.
    #[inline]
    pub fn enter(&mut self, client: u64, cost: u32) -> Option<Ticket> {
        if self.is_full() {
            return None;
        }
        let own = self.clients.entry(client).or_insert_with(ClientQueue::new);
        if !own.is_below(self.share) || !own.waiting.is_empty() {
            return None;
        }
        own.used += u64::from(cost);
        self.used += u64::from(cost);
        Some(self.ticket(client, cost))
    }

    /// Queues a request that [`Self::enter`] did not start.
    pub fn wait(&mut self, client: u64, cost: u32, waker: T) -> Ticket {
        let ticket = self.ticket(client, cost);
        let own = self.clients.entry(client).or_insert_with(ClientQueue::new);
        own.waiting.insert(ticket.number, (cost, waker));
        self.waiting += 1;
        self.round_robin.extend(own.schedule(self.share).then_some(client));
        ticket
    }

    /// Ends a request that runs, or withdraws one that still waits.
    #[inline]
    pub fn leave(&mut self, ticket: Ticket) {
        let Entry::Occupied(mut client) = self.clients.entry(ticket.client) else { return };
        let own = client.get_mut();
        if own.waiting.remove(&ticket.number).is_some() {
            self.waiting -= 1;
        } else {
            own.used -= u64::from(ticket.cost);
            self.used -= u64::from(ticket.cost);
        }
        self.round_robin.extend(Self::settle(client, self.share));
    }

    /// Starts the request whose turn it is, if there is room. Call it until it returns `None` after
    /// [`Self::leave`] and [`Self::resize`].
    #[inline]
    pub fn start_next(&mut self) -> Option<T> {
        while !self.is_full() {
            let client = self.round_robin.pop_front()?;
            let Entry::Occupied(mut client) = self.clients.entry(client) else { continue };
            let own = client.get_mut();
            own.is_scheduled = false;
            let next = if own.is_below(self.share) { own.waiting.pop_first() } else { None };
            let waker = next.map(|(_number, (cost, waker))| {
                own.used += u64::from(cost);
                self.used += u64::from(cost);
                self.waiting -= 1;
                waker
            });
            self.round_robin.extend(Self::settle(client, self.share));
            if waker.is_some() {
                return waker;
            }
        }
        None
    }

    /// Changes the limits. Running requests keep their permits.
    pub fn resize(&mut self, places: u32, share: u32) {
        self.places = places;
        if std::mem::replace(&mut self.share, share) < share {
            for (client, own) in &mut self.clients {
                self.round_robin.extend(own.schedule(share).then_some(*client));
            }
        }
    }

    /// Whether all permits are taken.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.used >= u64::from(self.places)
    }

    /// Whether requests of `client` wait.
    #[must_use]
    pub fn has_backlog(&self, client: u64) -> bool {
        self.clients.get(&client).is_some_and(|own| !own.waiting.is_empty())
    }

    /// The number of permits.
    #[must_use]
    pub const fn places(&self) -> u32 {
        self.places
    }

    /// The number of permits in use.
    #[must_use]
    pub const fn used(&self) -> u64 {
        self.used
    }

    /// The number of requests that wait.
    #[must_use]
    pub const fn waiting(&self) -> usize {
        self.waiting
    }

    /// The number of clients that the queue keeps track of.
    #[must_use]
    pub fn clients(&self) -> usize {
        self.clients.len()
    }

    const fn ticket(&mut self, client: u64, cost: u32) -> Ticket {
        self.tickets += 1;
        Ticket { client, number: self.tickets, cost }
    }

    /// Returns a client if it needs a turn, and forgets it if it is idle.
    fn settle(mut client: OccupiedEntry<'_, u64, ClientQueue<T>>, share: u32) -> Option<u64> {
        let own = client.get_mut();
        if own.used == 0 && own.waiting.is_empty() && !own.is_scheduled {
            client.remove();
            return None;
        }
        own.schedule(share).then(|| *client.key())
    }
}

impl<T> ClientQueue<T> {
    const fn new() -> Self {
        Self { used: 0, waiting: BTreeMap::new(), is_scheduled: false }
    }

    fn is_below(&self, share: u32) -> bool {
        self.used < u64::from(share.max(1))
    }

    /// Whether the client has to be added to the turns now.
    fn schedule(&mut self, share: u32) -> bool {
        let takes = !self.is_scheduled && !self.waiting.is_empty() && self.is_below(share);
        self.is_scheduled |= takes;
        takes
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

    use super::*;

    #[test]
    fn a_request_waits_behind_one_request_of_a_greedy_client() {
        let mut queue = FairQueue::new(1, 1);
        let first = queue.enter(0, 1).expect("a place is free");
        let mut greedy: VecDeque<_> = (0..100).map(|_| queue.wait(1, 1, "greedy")).collect();
        let _modest = queue.wait(2, 1, "modest");
        queue.leave(first);
        assert_eq!((queue.start_next(), queue.start_next()), (Some("greedy"), None));
        queue.leave(greedy.pop_front().expect("runs"));
        assert_eq!(queue.start_next(), Some("modest"));
    }

    #[test]
    fn a_client_at_its_share_leaves_the_other_places_free() {
        let mut queue = FairQueue::new(10, 2);
        let _large = queue.enter(1, 3).expect("even above the share");
        assert!(queue.enter(1, 1).is_none());
        let _waiting = queue.wait(1, 1, ());
        assert!(queue.start_next().is_none() && queue.enter(2, 1).is_some());
        queue.resize(10, 4);
        assert!(queue.start_next().is_some());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn no_request_waits_while_there_is_room_and_no_state_leaks(
            steps in vec((0..6_u8, 0..4_u64, 1..5_u32, any::<usize>()), 0..200),
        ) {
            let (mut queue, mut tickets) = (FairQueue::new(6, 3), Vec::new());
            for (kind, client, cost, which) in steps {
                match kind {
                    0 => queue.resize(2 * cost, cost),
                    1 | 2 if !tickets.is_empty() => {
                        queue.leave(tickets.swap_remove(which % tickets.len()));
                    }
                    _ => {
                        let ticket = queue.enter(client, cost);
                        tickets.push(ticket.unwrap_or_else(|| queue.wait(client, cost, ())));
                    }
                }
                while queue.start_next().is_some() {}
                prop_assert!(queue.used < 8 + 4);
                for own in queue.clients.values() {
                    prop_assert!(own.used < 4 + 4);
                    let could_start = own.is_below(queue.share) && !queue.is_full();
                    prop_assert!(own.waiting.is_empty() || !could_start);
                }
            }
            tickets.into_iter().for_each(|ticket| queue.leave(ticket));
            prop_assert!(queue.start_next().is_none());
            prop_assert_eq!((queue.used(), queue.waiting(), queue.clients()), (0, 0, 0));
        }
    }
}

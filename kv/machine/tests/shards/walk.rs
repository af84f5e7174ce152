//! A random walk. Configurations change, groups leave and are shut down, members restart, messages
//! are lost, repeated and delayed, and clients pipeline writes.
//!
//! No write is lost or executed twice, no shard has two owners, and all migrations can be
//! completed.

use super::client::Client;
use super::world::{Msg, World};
use ctrler_client::config::GroupId;
use kv_machine::command::{Command, Enter};
use kv_wire::api::{Request, Response};
use world::rng::Rng;

const GROUPS: u64 = 3;
const SHARDS: usize = 3;
const CONFIGS: u64 = 9;
const STEPS: usize = 1500;
/// If more messages are waiting, some are lost.
const FLYING: usize = 150;

struct Walk {
    world: World,
    clients: Vec<Client>,
}

impl Walk {
    fn new(seed: u64) -> Walk {
        let mut world = World::new(seed, GROUPS, SHARDS);
        // In every second walk, shards move in copy passes of a few rows.
        if seed % 2 == 1 {
            let chunk_bytes = if seed.is_multiple_of(5) { 100_000 } else { 150 };
            let groups = world.groups.values_mut();
            groups.for_each(|group| group.set(3, chunk_bytes));
        }
        // In every fifth walk, shards are larger than a chunk.
        let padding = if seed.is_multiple_of(5) { 60_000 } else { 0 };
        let clients = (0..2 * SHARDS)
            .map(|n| Client::new(n, (n % SHARDS) as u32, SHARDS as u32, padding))
            .collect();
        Walk { world, clients }
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.world.rng
    }

    /// Draws owners among the running groups. Unless `owned`, the shards may get no owner.
    fn configure(&mut self, owned: bool) {
        let up: Vec<GroupId> = self
            .world
            .groups
            .values()
            .filter(|g| !g.down)
            .map(|g| g.id)
            .collect();
        if !owned && self.rng().percent(12) {
            return self.world.configure(&[None; SHARDS], &[]);
        }
        let some = 1 + self.rng().index(up.len());
        let mut members = up;
        while members.len() > some {
            let out = self.rng().index(members.len());
            members.remove(out);
        }
        let owners: Vec<_> = (0..SHARDS)
            .map(|_| Some(members[self.rng().index(members.len())]))
            .collect();
        self.world.configure(&owners, &members);
    }

    fn deliver(&mut self, msg: Msg) -> Result<(), String> {
        let installs = match &msg {
            Msg::Command(id, Command::Install { .. } | Command::Update { .. }) => Some(*id),
            _ => None,
        };
        self.handle(msg)?;
        // The member may restart between two chunks.
        if let Some(id) = installs
            && self.rng().percent(40)
        {
            self.world.group(id).restart(0);
        }
        Ok(())
    }

    fn handle(&mut self, msg: Msg) -> Result<(), String> {
        if let Some(Msg::Reply(number, request, response, known)) = self.world.deliver(msg) {
            let client = &mut self.clients[number];
            client.take(&request, response, known, &mut self.world.rng, GROUPS)?;
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), String> {
        match self.rng().index(100) {
            0..=1 if self.world.latest() < CONFIGS => self.configure(false),
            2 => self.shut_down(),
            3 => self.stray_enter(),
            4 => {
                let (id, member) = (self.any_group(), self.rng().index(2));
                self.world.group(id).restart(member);
            }
            5..=7 => {
                let id = self.any_group();
                self.world.group(id).catch_up(1);
            }
            8..=35 => {
                let id = self.any_group();
                let tasks = self.world.tasks(id);
                if !tasks.is_empty() {
                    let which = self.rng().index(tasks.len());
                    self.world.task(id, &tasks[which]);
                }
            }
            36..=55 => {
                let clients = self.clients.len();
                let which = self.rng().index(clients);
                let msgs = self.clients[which].act(&mut self.world.rng);
                self.world.flying.extend(msgs);
            }
            _ if self.world.flying.is_empty() => {}
            _ => {
                let flying = self.world.flying.len();
                let which = self.rng().index(flying);
                let lost = self.rng().percent(10);
                let again = self.rng().percent(20);
                let msg = match again {
                    true => self.world.flying[which].clone(),
                    false => self.world.flying.swap_remove(which),
                };
                if !lost {
                    self.deliver(msg)?;
                }
            }
        }
        while self.world.flying.len() > FLYING {
            let which = self.rng().index(FLYING);
            self.world.flying.swap_remove(which);
        }
        self.world.check_owners()
    }

    fn any_group(&mut self) -> GroupId {
        1 + self.rng().next_u64() % GROUPS
    }

    /// Shuts down a group that may be, unless it is the last one.
    fn shut_down(&mut self) {
        let id = self.any_group();
        let up = self.world.groups.values().filter(|g| !g.down).count();
        if up > 1 && self.world.may_shut_down(id) {
            self.world.note(format!("group {id} is shut down"));
            self.world.group(id).down = true;
        }
    }

    /// A leader proposes to enter any configuration.
    fn stray_enter(&mut self) {
        let id = self.any_group();
        let configs = self.world.configs.len();
        let num = self.rng().index(configs);
        if self.world.records.contains_key(&id) && num > 0 {
            let enter = Enter::new(&self.world.configs[num]);
            self.world
                .flying
                .push(Msg::Command(id, Command::Enter(enter)));
        }
    }

    /// From here on no message is lost. All migrations and writes must be completed.
    fn finish(&mut self) -> Result<(), String> {
        self.configure(true);
        let groups: Vec<GroupId> = (1..=GROUPS).collect();
        for _ in 0..800 {
            for msg in std::mem::take(&mut self.world.flying) {
                self.deliver(msg)?;
                self.world.check_owners()?;
            }
            if self.world.settled() && self.clients.iter().all(|c| c.acked == c.made) {
                return self.check_end();
            }
            self.world.run_tasks(&groups);
            // A client whose group is down asks the controllers for the owner.
            let newest = self.world.configs.last().expect("never empty");
            for client in &mut self.clients {
                if self.world.groups[&client.target].down {
                    let owner = newest.shards[client.shard as usize];
                    client.target = owner.unwrap_or(client.target);
                }
            }
            let msgs: Vec<Msg> = self.clients.iter().flat_map(Client::resend).collect();
            self.world.flying.extend(msgs);
        }
        let stuck: Vec<_> = self
            .world
            .groups
            .values()
            .map(|g| (g.id, g.down, g.pending_work()))
            .collect();
        let clients: Vec<_> = self
            .clients
            .iter()
            .map(|c| (c.number, c.session, c.acked, c.made, c.target))
            .collect();
        let records = &self.world.records;
        Err(format!(
            "not completed: {stuck:?}, {records:?}, {clients:?}"
        ))
    }

    /// Checks the values of all clients, and that the members of each group have the same rows.
    fn check_end(&mut self) -> Result<(), String> {
        for client in &mut self.clients {
            let owner = self
                .world
                .configs
                .last()
                .and_then(|c| c.shards[client.shard as usize]);
            let owner = owner.ok_or("the last configuration has owners")?;
            let get = Request::Get {
                shard: client.shard,
                key: client.key.clone(),
            };
            match self.world.group(owner).serve(get, 0) {
                Response::Value(value) => {
                    let found = client.length(value.as_deref())?;
                    if found != client.made {
                        let made = client.made;
                        return Err(format!(
                            "{found} writes at the end, {made} were acknowledged"
                        ));
                    }
                }
                other => return Err(format!("the owner says {other:?}")),
            }
        }
        for id in 1..=GROUPS {
            let group = self.world.group(id);
            if group.down {
                continue;
            }
            group.catch_up(1);
            let [one, two] = &group.members[..] else {
                unreachable!("two members")
            };
            if (one.rows.digest(), one.rows.len()) != (two.rows.digest(), two.rows.len()) {
                return Err(format!("the members of group {id} differ"));
            }
            let before = group.page();
            group.restart(0);
            if group.page() != before {
                return Err(format!("group {id} has another state after a restart"));
            }
            let stray = self.world.stray_rows(id);
            if stray > 0 {
                return Err(format!(
                    "group {id} still has {stray} rows of shards that it handed off"
                ));
            }
        }
        Ok(())
    }
}

fn walk(seed: u64) -> Result<(), String> {
    let mut walk = Walk::new(seed);
    let mut go = || {
        for _ in 0..STEPS {
            walk.step()?;
        }
        walk.finish()
    };
    go().map_err(|reason| {
        let events = walk.world.events.join("\n  ");
        format!("seed {seed}: {reason}\n(replay: KV_WALK_SEED={seed})\n  {events}\nseed {seed}: {reason}")
    })
}

#[test]
fn nothing_lost_nothing_twice_never_two_owners() {
    let seed = std::env::var("KV_WALK_SEED")
        .ok()
        .and_then(|s| s.parse().ok());
    let walks: u64 = std::env::var("KV_WALKS")
        .ok()
        .and_then(|s| s.parse().ok())
        .unwrap_or(150);
    let seeds = seed.map_or(0..walks, |seed: u64| seed..seed + 1);
    for seed in seeds {
        if let Err(reason) = walk(seed) {
            panic!("{reason}");
        }
    }
}

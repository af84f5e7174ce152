//! A user of what the clients of 970c62b newly offered.
use ctrler_client::level::{self, Build};
use ctrler_client::users::{self, Grant, Right, User, Users};
use kv_client::tls::{Files, Mode, Tls};
use kv_client::{Client, Cursor, Event, ShardSize, Transaction, TransactionId, Watch, WatchError, Watched, WriteError};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

type Failure = Box<dyn Error + Send + Sync>;

async fn publish(client: &Client) -> Result<Option<u64>, WriteError> {
    client.put(b"post:draft", b"text").await?;
    client.transaction(|tx: Transaction| async move {
        let version = tx.version(b"post:draft").await?;
        let Some(draft) = tx.get(b"post:draft").await? else { return Ok(None) };
        tx.put(b"post:published", &draft);
        tx.delete(b"post:draft");
        Ok(version)
    }).await
}

fn describe(event: Event) -> String {
    let id = |TransactionId { shard, version }| -> (u32, u64) { (shard, version) };
    match event {
        Event::Put { key, value, version, transaction } => format!("put {key:?} {value:?} {version} {:?}", transaction.map(id)),
        Event::Delete { key, version, transaction } => format!("delete {key:?} {version} {:?}", transaction.map(id)),
        Event::Expire { key, version } => format!("expire {key:?} {version}"),
        Event::Flush { slots, version } => format!("flush {} {} {version}", slots.start(), slots.end()),
        _ => "another event".to_owned(),
    }
}

async fn watch(client: &Client) -> Result<(), Failure> {
    let mut one: Watch = client.watch(Watched::key(b"post:published")).await?;
    let saved = client.watch(Watched::prefix(b"post:")).await?.cursor().to_string();
    assert!(publish(client).await?.is_some());
    assert!(describe(one.next().await?).starts_with("put"));
    let cursor: Cursor = saved.parse()?;
    let mut all = client.watch(Watched::prefix(b"post:").after(cursor.clone())).await?;
    match all.next().await {
        Ok(_) => assert_ne!(*all.cursor(), cursor),
        Err(WatchError::Compacted) => panic!("the cursor is new"),
        Err(WatchError::Invalid(why) | WatchError::Unavailable(why)) => panic!("{why}"),
        Err(other) => return Err(other.into()),
    }
    Ok(())
}

async fn flush_if_empty(client: &Client) -> Result<(), Failure> {
    for ShardSize { shard, keys, expiring, .. } in client.sizes(&[0]).await? {
        assert!(expiring <= keys);
        if keys == 0 {
            client.flush_shard(shard).await?;
        }
    }
    Ok(())
}

async fn levels(ctrlers: &ctrler_client::Client, address: &str, deadline: Duration) -> Result<(), Failure> {
    let now: u32 = ctrlers.level(deadline).await?.ok_or("no level")?;
    assert_eq!(ctrlers.raise_level(now, deadline).await?, now);
    let (_, Build { version, reads, level, .. }) = level::build(address, Arc::new(world::net::Hello::client), deadline).await?;
    assert!(version.is_some() && level <= Some(reads));
    for (server, status) in ctrlers.status_at(vec![address.to_owned()], deadline).await {
        assert!(status.is_ok(), "{server}");
    }
    Ok(())
}

async fn rights(ctrlers: &ctrler_client::Client, deadline: Duration) -> Result<(), Failure> {
    let grant = Grant::new(Right::Write, "cart:");
    assert_eq!((grant.right, &grant.prefix[..]), (Right::Write, &b"cart:"[..]));
    let shop = User::new(None, [grant, "read=price:".parse()?]);
    assert!(shop.may(Right::Read, b"cart:7") && !shop.may(Right::Admin, b""));
    assert!(shop.hash.is_none() && shop.grants.len() <= users::MAX_GRANTS);
    assert_eq!(shop.rights(), "read=price: write=cart:");
    users::check_name(users::DEFAULT)?;
    assert!(users::check_name(&"x".repeat(users::MAX_NAME + 1)).is_err());
    let remove = |users: &mut Users| {
        users.by_name.remove("no-such-user");
        users.check()
    };
    let changed = ctrlers.change_users(remove, deadline).await?;
    assert!(changed.by_name.len() <= users::MAX_USERS);
    assert_eq!(ctrlers.users(deadline).await?.change, changed.change);
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let ctrler = std::env::args().nth(1).unwrap_or("127.0.0.1:7000".into());
    let mut builder = Client::builder([ctrler.clone()]);
    if let Ok(authority) = std::env::var("KV_TLS_CA") {
        builder = builder.tls(Tls::load(Files { authority: authority.into(), own: None }, Mode::Require)?);
    }
    if let Ok(user) = std::env::var("KV_USER") {
        builder = builder.login(user, std::env::var("KV_PASSWORD")?);
    }
    let client = builder.build()?;
    // In a task, so all these futures are `Send`.
    tokio::spawn(async move {
        watch(&client).await?;
        flush_if_empty(&client).await?;
        levels(client.ctrlers(), &ctrler, client.timeout()).await?;
        rights(client.ctrlers(), client.timeout()).await?;
        client.close(Duration::from_secs(1)).await;
        Ok(())
    }).await?
}

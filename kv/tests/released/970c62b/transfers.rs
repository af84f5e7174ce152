//! Eight tasks move money between ten accounts in any shards, and the total stays the same. Start a
//! cluster first: `cargo run --release --bin kvctl -- up`.

use futures_util::future::try_join_all;
use kv_client::{Client, Transaction, WriteError};
use std::error::Error;

const ACCOUNTS: u64 = 10;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let controllers = ["127.0.0.1:7000", "127.0.0.1:7001", "127.0.0.1:7002"];
    let client = Client::builder(controllers).build()?;
    let tellers = (1..=8).map(|teller| {
        let client = client.clone();
        tokio::spawn(async move {
            for from in 0..ACCOUNTS {
                transfer(&client, from, (from + teller) % ACCOUNTS, 5 * from).await?;
            }
            Ok::<_, WriteError>(())
        })
    });
    for teller in tellers.collect::<Vec<_>>() {
        teller.await??;
    }
    println!("total: {}", total(&client, ACCOUNTS).await?);
    Ok(())
}

/// Moves an amount between accounts. False: the first one has too little.
pub async fn transfer(
    client: &Client,
    from: u64,
    to: u64,
    amount: u64,
) -> Result<bool, WriteError> {
    let transaction = client.transaction(|tx| async move {
        let Some(left) = balance(&tx, from).await?.checked_sub(amount) else {
            return Ok(false);
        };
        tx.put(&key(from), left.to_string().as_bytes());
        let sum = balance(&tx, to).await? + amount;
        tx.put(&key(to), sum.to_string().as_bytes());
        Ok(true)
    });
    transaction.await
}

/// What the first accounts have together, at one moment.
pub async fn total(client: &Client, accounts: u64) -> Result<u64, WriteError> {
    let transaction = client.transaction(|tx| async move {
        // All at once: one after the other, each read would wait for the locks of its key in turn.
        let balances = try_join_all((0..accounts).map(|account| balance(&tx, account))).await?;
        Ok(balances.iter().sum())
    });
    transaction.await
}

/// A new account has 100.
async fn balance(tx: &Transaction, account: u64) -> Result<u64, WriteError> {
    let digits = tx.get(&key(account)).await?.unwrap_or("100".into());
    let balance = String::from_utf8_lossy(&digits).parse();
    balance.map_err(|error| WriteError::Invalid(format!("account {account}: {error}")))
}

fn key(account: u64) -> Vec<u8> {
    format!("account:{account}").into_bytes()
}

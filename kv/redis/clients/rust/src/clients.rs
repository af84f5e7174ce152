//! The same few tasks for each client.

use fred::prelude::{
    Builder, ClientLike, Config, KeysInterface, ReconnectPolicy, TransactionInterface, Value,
};
use futures_util::TryStreamExt;
use redis::cluster::{ClusterClient, ClusterConnection, cluster_pipe};
use redis::{Commands, FromRedisValue, cmd, pipe};
use std::collections::HashSet;
use std::time::Duration;
use tokio::runtime::Runtime;

/// Longer than a command may take while a leader dies. The default of redis-rs is half a second.
const TIMEOUT: Duration = Duration::from_secs(60);

pub type Answer<T> = Result<T, String>;

/// How a client is set up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Settings {
    /// As its library has it.
    Default,
    /// It waits long, and connects again if it can.
    Patient,
}

pub trait Client: Send {
    fn incr(&mut self, key: &str) -> Answer<i64>;
    fn get(&mut self, key: &str) -> Answer<Option<String>>;
    fn set(&mut self, key: &str, value: &str) -> Answer<()>;
    /// Sends INCR `count` times in a pipeline.
    fn pipeline(&mut self, key: &str, count: usize) -> Answer<Vec<i64>>;
    /// Increments a key under WATCH; whether it took effect.
    fn watched(&mut self, key: &str) -> Answer<bool>;
    /// All keys of a pattern. `None`: the client cannot do it.
    fn scan(&mut self, pattern: &str) -> Answer<Option<HashSet<String>>>;
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// redis-rs, blocking.
pub enum Redis {
    Proxy(redis::Connection),
    Cluster(Box<ClusterConnection>),
}

impl Redis {
    pub fn proxy(address: &str) -> Answer<Redis> {
        let client = redis::Client::open(format!("redis://{address}")).expect("an address");
        Ok(Redis::Proxy(client.get_connection().map_err(text)?))
    }

    pub fn cluster(address: &str) -> Answer<Redis> {
        let client = ClusterClient::new(vec![format!("redis://{address}")]).expect("an address");
        Ok(Redis::Cluster(Box::new(
            client.get_connection().map_err(text)?,
        )))
    }

    fn ask<T: FromRedisValue>(&mut self, command: &redis::Cmd) -> Answer<T> {
        match self {
            Redis::Proxy(connection) => command.query(connection),
            Redis::Cluster(connection) => command.query(&mut **connection),
        }
        .map_err(text)
    }
}

impl Client for Redis {
    fn incr(&mut self, key: &str) -> Answer<i64> {
        self.ask(cmd("INCR").arg(key))
    }

    fn get(&mut self, key: &str) -> Answer<Option<String>> {
        self.ask(cmd("GET").arg(key))
    }

    fn set(&mut self, key: &str, value: &str) -> Answer<()> {
        self.ask(cmd("SET").arg(key).arg(value))
    }

    fn pipeline(&mut self, key: &str, count: usize) -> Answer<Vec<i64>> {
        match self {
            Redis::Proxy(connection) => {
                let mut pipeline = pipe();
                for _ in 0..count {
                    pipeline.incr(key, 1);
                }
                pipeline.query(connection)
            }
            Redis::Cluster(connection) => {
                let mut pipeline = cluster_pipe();
                for _ in 0..count {
                    pipeline.incr(key, 1);
                }
                pipeline.query(connection)
            }
        }
        .map_err(text)
    }

    fn watched(&mut self, key: &str) -> Answer<bool> {
        let Redis::Proxy(connection) = self else {
            // Its cluster client has no transactions.
            return self.incr(key).map(|_| true);
        };
        let change = |connection: &mut redis::Connection, pipeline: &mut redis::Pipeline| {
            let value: Option<i64> = connection.get(key)?;
            pipeline
                .set(key, value.unwrap_or(0) + 1)
                .ignore()
                .query::<Option<()>>(connection)
        };
        redis::transaction(connection, &[key], change).map_err(text)?;
        Ok(true)
    }

    fn scan(&mut self, pattern: &str) -> Answer<Option<HashSet<String>>> {
        let Redis::Proxy(connection) = self else {
            return Ok(None);
        };
        let keys = connection.scan_match::<_, String>(pattern).map_err(text)?;
        keys.collect::<Result<_, _>>().map(Some).map_err(text)
    }
}

/// redis-rs, asynchronous.
pub struct RedisAsync {
    runtime: Runtime,
    connection: redis::aio::MultiplexedConnection,
}

impl RedisAsync {
    pub fn proxy(address: &str, settings: Settings) -> Answer<RedisAsync> {
        let runtime = Runtime::new().expect("a runtime");
        let client = redis::Client::open(format!("redis://{address}")).expect("an address");
        let mut config = redis::AsyncConnectionConfig::new();
        if settings == Settings::Patient {
            config = config.set_response_timeout(Some(TIMEOUT));
        }
        let connection = client.get_multiplexed_async_connection_with_config(&config);
        Ok(RedisAsync {
            connection: runtime.block_on(connection).map_err(text)?,
            runtime,
        })
    }

    fn ask<T: FromRedisValue>(&mut self, command: &redis::Cmd) -> Answer<T> {
        let answer = command.query_async(&mut self.connection);
        self.runtime.block_on(answer).map_err(text)
    }
}

impl Client for RedisAsync {
    fn incr(&mut self, key: &str) -> Answer<i64> {
        self.ask(cmd("INCR").arg(key))
    }

    fn get(&mut self, key: &str) -> Answer<Option<String>> {
        self.ask(cmd("GET").arg(key))
    }

    fn set(&mut self, key: &str, value: &str) -> Answer<()> {
        self.ask(cmd("SET").arg(key).arg(value))
    }

    fn pipeline(&mut self, key: &str, count: usize) -> Answer<Vec<i64>> {
        let mut pipeline = pipe();
        for _ in 0..count {
            pipeline.incr(key, 1);
        }
        let answer = pipeline.query_async(&mut self.connection);
        self.runtime.block_on(answer).map_err(text)
    }

    fn watched(&mut self, key: &str) -> Answer<bool> {
        self.ask::<()>(cmd("WATCH").arg(key))?;
        let value: Option<i64> = self.ask(cmd("GET").arg(key))?;
        let mut pipeline = pipe();
        pipeline.atomic().set(key, value.unwrap_or(0) + 1);
        let answer = pipeline.query_async::<Option<Vec<String>>>(&mut self.connection);
        let answer = self.runtime.block_on(answer).map_err(text)?;
        Ok(answer.is_some())
    }

    fn scan(&mut self, pattern: &str) -> Answer<Option<HashSet<String>>> {
        let (mut found, mut cursor) = (HashSet::new(), 0_u64);
        loop {
            let mut scan = cmd("SCAN");
            scan.arg(cursor)
                .arg("MATCH")
                .arg(pattern)
                .arg("COUNT")
                .arg(50);
            let (next, keys): (u64, Vec<String>) = self.ask(&scan)?;
            found.extend(keys);
            if next == 0 {
                return Ok(Some(found));
            }
            cursor = next;
        }
    }
}

/// fred.
pub struct Fred {
    runtime: Runtime,
    client: fred::clients::Client,
    cluster: bool,
}

impl Fred {
    pub fn new(url: &str, settings: Settings) -> Answer<Fred> {
        let runtime = Runtime::new().expect("a runtime");
        let config = Config::from_url(url).expect("an address");
        let cluster = config.server.is_clustered();
        let mut builder = Builder::from_config(config);
        // Without a policy it gives up when a connection ends, and without a timeout the next
        // command waits without end. So the timeout is the one setting that it always gets.
        let timeout = match settings {
            Settings::Default => Duration::from_secs(6),
            Settings::Patient => {
                builder.set_policy(ReconnectPolicy::new_constant(0, 100));
                TIMEOUT
            }
        };
        builder.with_performance_config(|config| config.default_command_timeout = timeout);
        let client = builder.build().expect("a client");
        runtime.block_on(client.init()).map_err(text)?;
        Ok(Fred {
            runtime,
            client,
            cluster,
        })
    }
}

impl Client for Fred {
    fn incr(&mut self, key: &str) -> Answer<i64> {
        self.runtime.block_on(self.client.incr(key)).map_err(text)
    }

    fn get(&mut self, key: &str) -> Answer<Option<String>> {
        self.runtime.block_on(self.client.get(key)).map_err(text)
    }

    fn set(&mut self, key: &str, value: &str) -> Answer<()> {
        let set = self.client.set(key, value, None, None, false);
        self.runtime.block_on(set).map_err(text)
    }

    fn pipeline(&mut self, key: &str, count: usize) -> Answer<Vec<i64>> {
        let answer = async {
            let pipeline = self.client.pipeline();
            for _ in 0..count {
                pipeline.incr::<(), _>(key).await?;
            }
            pipeline.all().await
        };
        self.runtime
            .block_on(answer)
            .map_err(|error: fred::error::Error| text(error))
    }

    fn watched(&mut self, key: &str) -> Answer<bool> {
        let answer = async {
            self.client.watch(key).await?;
            let value: Option<i64> = self.client.get(key).await?;
            let transaction = self.client.multi();
            let value = value.unwrap_or(0) + 1;
            transaction
                .set::<(), _, _>(key, value, None, None, false)
                .await?;
            let answer: Value = transaction.exec(true).await?;
            Ok(!answer.is_null())
        };
        self.runtime
            .block_on(answer)
            .map_err(|error: fred::error::Error| text(error))
    }

    fn scan(&mut self, pattern: &str) -> Answer<Option<HashSet<String>>> {
        let key = |key: fred::types::Key| key.as_str_lossy().into_owned();
        let answer = async {
            let count = Some(50);
            match self.cluster {
                true => {
                    let keys = self.client.scan_cluster_buffered(pattern, count, None);
                    keys.map_ok(key).try_collect().await
                }
                false => {
                    let keys = self.client.scan_buffered(pattern, count, None);
                    keys.map_ok(key).try_collect().await
                }
            }
        };
        let answer: Result<_, fred::error::Error> = self.runtime.block_on(answer);
        answer.map(Some).map_err(text)
    }
}

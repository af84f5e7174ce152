//! Fires the [fault sites](crate::campaign::sites) that a plan has turned on.

use crate::campaign::plan::Options;
use crate::campaign::sites::{ALL, TIMEOUT};
use crate::sim::conditions;
use crate::sim::nodes::Nodes;
use world::observe::sink;
use world::random::random_u64;

struct On;

impl Drop for On {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            sink::at_sites(None);
        }
    }
}

/// Keeps them on until the future is dropped.
///
/// # Panics
/// When there is no such site.
pub(super) async fn fire(nodes: Nodes, options: Options) {
    for name in options.sites.keys() {
        assert!(
            ALL.iter().any(|(one, _)| one == name),
            "there is no site {name}"
        );
    }
    sink::at_sites(Some(Box::new(move |name| {
        let Some(per_mille) = options.sites.get(name) else {
            return false;
        };
        random_u64() % 1000 < *per_mille
            && (name != TIMEOUT || nodes.current().map(conditions::touch).is_some())
    })));
    let _on = On;
    std::future::pending().await
}

//! The arguments of `FT.CREATE` and of a search, and a document that is judged by them.
#![no_main]

use bytes::Bytes;
use fuzz::{SEPARATOR, pieces};
use kv_search::messages::{Counts, PassResult, ResultVersion};
use kv_search::{
    Command, Definition, Document, Entry, Matches, Request, ScatterGather, Verdict, posting,
};
use std::convert::Infallible;
use std::sync::Arc;

fuzz::target!(seeds, read);

/// Its lines are the arguments.
fn args(text: &[u8]) -> Vec<Bytes> {
    let lines = text.split(|byte| *byte == b'\n');
    lines.map(Bytes::copy_from_slice).collect()
}

fn read(input: &[u8]) -> bool {
    let [schema, search, text] = pieces(input)[..] else {
        return false;
    };
    let Ok(definition) = Definition::parse(&args(schema)).map(Arc::new) else {
        return false;
    };
    assert_eq!(
        Definition::from_bytes(&definition.to_bytes()).as_ref(),
        Some(&*definition)
    );
    let document = match definition.kind {
        kv_redis::Kind::Json => Document::Json(Bytes::copy_from_slice(text)),
        _ => Document::Hash(definition.paths().cloned().zip(args(text)).collect()),
    };
    let entry = definition.entry(&document).unwrap_or_default();
    // Members take the postings of whatever a leader calls an entry.
    Entry(text).postings(b"k");
    let each = [Command::Search, Command::Aggregate].map(|command| {
        let (args, counts) = (args(search), Counts::default());
        let request = Arc::new(Request::parse(definition.clone(), command, &args).ok()?);
        let verdict = request.judge(b"k", 1, Entry(&entry), Some(&document), &counts);
        let mut matches = Matches::new(request.clone(), Default::default(), 0);
        if let Ok(Verdict::Hit(hit)) = verdict {
            assert!(is_proposed(&request, &Entry(&entry).postings(b"k")));
            matches.put(b"k", Some((hit, None)));
        }
        let seen = PassResult {
            version: ResultVersion {
                written: 0,
                expired: 0,
            },
            summary: Some(matches.summary(usize::MAX).ok()?),
            is_settled: true,
            loaded: vec![("k".into(), 1, request.load(&document).ok()?)],
        };
        let mut search = ScatterGather::new(request, command, &args, counts, 0);
        assert!(search.add_pass(vec![seen], true));
        Some(search.reply(Default::default()))
    });
    each.iter().any(Option::is_some)
}

/// Whether the plan of a request leads to one of these postings.
fn is_proposed(request: &Request, postings: &[Vec<u8>]) -> bool {
    let within = |range: &posting::Range| {
        postings
            .iter()
            .filter(|own| (&range.0..&range.1).contains(own))
            .count()
    };
    request.plan().is_none_or(|plan| {
        let Ok(ranges) = plan.choose(true, &mut |range, _| Ok::<_, Infallible>(within(range)));
        ranges.iter().any(|range| within(range) > 0)
    })
}

fn seeds() -> Vec<Vec<u8>> {
    let vector = "VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC COSINE";
    let hash =
        format!("STOPWORDS 1 a SCHEMA w TEXT SORTABLE t TAG INDEXMISSING n NUMERIC v {vector}");
    let json = format!(
        "ON JSON SCHEMA $..w AS w TEXT $.t AS t TAG INDEXMISSING $.n AS n NUMERIC $.v AS v {vector}"
    );
    let indexes = [
        (hash, "Dogs run\\-s\na b,c\n2.5\nAAAA"),
        (
            json,
            r#"{"w":["dogs","run"],"t":["a b",true],"n":[2.5,1],"v":[[1],[2]]}"#,
        ),
    ];
    let searches = [
        "@w:(dog|\"run\" ~ru*)=>{$weight:2} -@t:{x|y*}\nWITHSCORES\nSORTBY\nn\nDESC\nRETURN\n3\n$.w\nAS\nw",
        "(@t:{a b|\"c\"|*b} @n:[(1 +inf] | ismissing(@t) | @n!=2)=>[KNN $k @v $v AS d]\nPARAMS\n4\nk\n2\nv\nBBBB\nDIALECT\n3",
        "@v:[VECTOR_RANGE 1 $v]=>{$yield_distance_as:d}\nPARAMS\n2\nv\nAAAA\nDIALECT\n2\nLOAD\n*\nFILTER\n!(@d>1)&&@t!='x'||exists(@n)\nGROUPBY\n1\n@t\nREDUCE\nAVG\n1\n@n\nAS\na\nSORTBY\n2\n@a\nASC\nMAX\n3\nLIMIT\n0\n2",
    ];
    let all = indexes.iter().flat_map(|(schema, document)| {
        let schema = schema.replace(' ', "\n");
        searches.map(|search| {
            [&schema, search, document]
                .map(str::as_bytes)
                .join(SEPARATOR)
        })
    });
    all.collect()
}

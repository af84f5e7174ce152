//! The expressions and the steps of `FT.AGGREGATE`.

use super::*;

fn aggregate(line: &str) -> String {
    search(Command::Aggregate, line)
}

#[test]
fn expressions_have_the_values_that_redis_gives_them() {
    for (expression, value) in [
        ("1+2*3-4/8", "6.5"),
        ("2^3^2", "512"),
        ("@n-1e+1·%·4", "5"),
        ("(@n<1000)+(@n==7)", "2"),
        ("!@n==8", "1"),
        ("0||'a'&&!0", "1"),
        ("!!@n", "7"),
        (r"'a\b\'c'", r"a\b'c"),
        ("('a'==1)+('a'!=1)*2+(null<0)*4", "6"),
        ("(0/0==1)+(0/0>=1)*2+(0/0>1)*4", "3"),
        ("floor(log2(@n))+ABS(-2)+sqrt(16)", "8"),
        ("upper(substr('abcdef',-4,-1))", "CDE"),
        ("lower(7)", "nil"),
        ("format('%s%%·%s',@n,null)", "7% (null)"),
        (
            "contains('aaa','aa')+startswith('abc','ab')+strlen('ü')",
            "5",
        ),
        ("split('·a,·b·,,c')", "(a b c)"),
        ("to_number('2')*to_str(3)", "6"),
        ("case(exists(@t),@t,'none')", "none"),
        ("month(1709251199)", "1706745600"),
        (
            "format('%s·%s·%s',year(0),dayofweek(0),dayofyear(86400))",
            "1970 4 1",
        ),
        ("hour(-1)", "nil"),
        ("timefmt(1709251199)", "2024-02-29T23:59:59Z"),
        ("timefmt(86400,'%d.%m.%Y')", "02.01.1970"),
        ("parsetime('2024-02-29·23:59:59','%F·%T')", "1709251199"),
        ("parsetime('02.01.1970','%d.%m.%Y')", "86400"),
        ("parsetime('soon','%F')", "nil"),
        (
            "geodistance('13.361389,38.115556',15.087269,37.502669)",
            "166274.26",
        ),
    ] {
        let reply = aggregate(&format!(
            "@n:[7·7] APPLY {expression} AS x GROUPBY 0 REDUCE TOLIST 1 x AS x"
        ));
        let listed = match value {
            "nil" => "()".to_owned(),
            list if list.starts_with('(') => list.to_owned(),
            _ => format!("({value})"),
        };
        assert_eq!(reply, format!("(1 (x {listed}))"), "{expression}");
    }
}

#[test]
fn steps_see_what_earlier_ones_have_made() {
    for (line, reply) in [
        (
            "@n>0 APPLY @n*2 AS n SORTBY 2 @n DESC APPLY @n+1 AS m LIMIT 0 1 DIALECT 2",
            "(2 (n 14 m 15))",
        ),
        (
            "* APPLY 'k' AS g GROUPBY 1 @g REDUCE TOLIST 1 @__key AS all",
            "(1 (g k all (a b c d)))",
        ),
        (
            "* GROUPBY 0 REDUCE COUNT_DISTINCT 1 @u AS k APPLY @k/4 AS s",
            "(1 (k 2 s 0.5))",
        ),
        (
            "* APPLY split('x,y') AS g GROUPBY 1 @g REDUCE COUNT 0 AS k",
            "(2 (g x k 4) (g y k 4))",
        ),
        (
            "* FILTER @t*2>5",
            "ERR Could not convert a value to a number",
        ),
        ("@n>0 SORTBY 2 @n ASC MAX 0 DIALECT 2", "(2 (n 2.5) (n 7))"),
    ] {
        assert_eq!(aggregate(line), reply, "{line}");
    }
    assert!(aggregate("* APPLY upper(@u) AS x").ends_with("if applicable for u"));
    assert!(aggregate("* GROUPBY 1 @t APPLY @n AS x").contains("No such property `n`"));
    let doubling = " APPLY format('%s%s',@x,@x) AS x".repeat(30);
    assert!(aggregate(&format!("* APPLY 'a' AS x{doubling}")).contains("more than"));
}

#[test]
fn reducers_give_what_redis_gives_for_no_numbers_and_for_lists() {
    for (reducer, value) in [
        ("SUM", "nan"),
        ("AVG", "nan"),
        ("MIN", "inf"),
        ("MAX", "-inf"),
        ("COUNT_DISTINCT", "1"),
    ] {
        let line = format!("* APPLY split('x,y') AS l GROUPBY 0 REDUCE {reducer} 1 @l AS r");
        assert_eq!(aggregate(&line), format!("(1 (r {value}))"));
    }
}

#[test]
fn max_replaces_an_earlier_limit_unless_that_is_0() {
    let sorted = |limit, max| aggregate(&format!("@n:[1·9] LIMIT 0 {limit} SORTBY 1 @n MAX {max}"));
    assert_eq!(sorted(1, 0), "(2 (n 2.5) (n 7))");
    assert_eq!(sorted(0, 1), "(2)");
}

#[test]
fn withcount_leaves_out_what_filters_drop() {
    for (steps, reply) in [
        ("FILTER @n>0 SORTBY 2 @n DESC MAX 1", "(2 (n 7))"),
        ("FILTER @n>=0 LIMIT 0 0", "(3)"),
        (
            "GROUPBY 1 @u REDUCE COUNT 0 AS k FILTER @k>1",
            "(1 (u nil k 2))",
        ),
    ] {
        assert_eq!(aggregate(&format!("* WITHCOUNT {steps}")), reply, "{steps}");
    }
}

#[test]
fn ambiguous_steps_are_refused() {
    for (line, words) in [
        ("* FILTER 'a'>1", "to a number"),
        ("* FILTER split('a')==split('a')", "lists"),
        ("* SORTBY 1 @n SORTBY 1 @t", "second SORTBY"),
        ("* GROUPBY 1 @t REDUCE COUNT 0 AS t", "more than once"),
    ] {
        assert!(aggregate(line).contains(words), "{line}");
    }
}

#[test]
fn added_scores_are_those_of_a_search() {
    let searched = search(Command::Search, "cat WITHSCORES NOCONTENT LIMIT 0 1");
    let score = searched.trim_end_matches(')').rsplit(' ').next().unwrap();
    let reply = aggregate("cat ADDSCORES SORTBY 2 @__score DESC MAX 1");
    assert_eq!(reply, format!("(2 (__score {score}))"));
    assert!(score.parse::<f64>().unwrap() != 1.0);
}

const ORDERS: &str = "ON JSON SCHEMA $.price AS price NUMERIC $.tags AS tags TAG";
const PLACED: [(&str, &str); 3] = [
    ("a", r#"{"price":9,"tags":["x","y"]}"#),
    ("b", r#"{"price":10,"tags":["x","z"]}"#),
    ("c", r#"{"price":100,"tags":["x","z"]}"#),
];

#[test]
fn dialect_3_shows_arrays_and_computes_with_their_first_elements() {
    for (steps, reply) in [
        ("GROUPBY 0 REDUCE SUM 1 @price AS sum", "(1 (sum 119))"),
        (
            "SORTBY 2 @price ASC",
            "(3 (price [9]) (price [10]) (price [100]))",
        ),
        ("FILTER @price>9", "(3 (price [10]) (price [100]))"),
    ] {
        let line = format!("* LOAD 1 @price {steps} DIALECT 3");
        assert_eq!(search_in(ORDERS, &PLACED, Command::Aggregate, &line), reply);
    }
}

#[test]
fn dialect_3_shows_what_it_groups_by_as_an_array() {
    let line = "* FILTER @price>9 GROUPBY 1 @price SORTBY 2 @price DESC DIALECT 3";
    let reply = search_in(ORDERS, &PLACED, Command::Aggregate, line);
    assert_eq!(reply, "(2 (price [100]) (price [10]))");
}

#[test]
fn different_arrays_are_different_groups() {
    let line = "* GROUPBY 1 @tags REDUCE COUNT 0 AS k";
    let reply = search_in(ORDERS, &PLACED, Command::Aggregate, line);
    assert_eq!(reply, r#"(2 (tags ["x","y"] k 1) (tags ["x","z"] k 2))"#);
}

#[test]
fn what_a_leader_makes_of_its_matches_counts_towards_the_limit_of_a_search() {
    let definition = index("SCHEMA n NUMERIC");
    let fits = |command, line| {
        let request = Request::parse(definition.clone(), command, &args(line)).expect("valid");
        let mut matches = Matches::new(request.into(), Now::default(), 1);
        for number in 0..100 {
            let key = Bytes::from(number.to_string());
            let document = Document::Hash(vec![("n".into(), key.clone())]);
            let (entry, counts) = (
                definition.entry(&document).expect("sound"),
                Counts::default(),
            );
            let verdict = (matches.request).judge(&key, 1, Entry(&entry), Some(&document), &counts);
            let Ok(Verdict::Hit(hit)) = verdict else {
                panic!("all match");
            };
            matches.put(&key, Some((hit, None)));
        }
        matches.summary(matches.size() + 1000).is_ok()
    };
    assert!(fits(Command::Aggregate, "* GROUPBY 0 REDUCE SUM 1 @n"));
    assert!(!fits(Command::Aggregate, "* GROUPBY 1 @n"));
    assert!(!fits(Command::Aggregate, "* LOAD 1 @n"));
    assert!(!fits(Command::Search, "* LIMIT 90 10"));
}

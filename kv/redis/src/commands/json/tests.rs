use crate::memory::Memory;
use crate::testing::{run, run_words};
use crate::{Protocol, Reply};
use bytes::Bytes;

/// Like [`crate::testing::check`], with `'` for `"`, and without the beginning `json.`.
#[track_caller]
fn check(db: &mut Memory, lines: &str) {
    for line in lines.split(';') {
        let (line, reply) = line.trim().split_once(" => ").expect("a reply");
        let line = line.replace('\'', "\"");
        let line = line
            .strip_prefix('!')
            .map_or(format!("json.{line}"), String::from);
        crate::testing::check(db, &format!("{line} => {}", reply.replace('\'', "\\\"")));
    }
}

#[test]
fn a_value_is_set_where_the_path_matches_or_names_a_new_member() {
    check(
        &mut Memory::default(),
        "set j $.a 1 => ERR; set j $ 1 xx => nil; set j $ {'a':1,'b':{'a':[2]}} nx => OK;
         set j . 1 nx => nil; set j $..a 3 => OK; set j b.c 'x' => OK; set j $.d 1 xx => nil;
         set j $.a 4 nx => nil; set j $.x.y 1 => nil; set j $..y 1 => ERR; set j $.a[0] 1 => ERR;
         set j $ { => ERR; set j $ 1 nx xx => ERR; get j => {'a':3,'b':{'a':3,'c':'x'}};
         !type j => ReJSON-RL; !get j => WRONGTYPE; !set s 1 => OK; set s $ 1 => WRONGTYPE;
         !expire j 100 => 1; set j $ [] => OK; !ttl j => 100; get j $ => [[]]",
    );
}

#[test]
fn the_dialects_shape_replies_differently() {
    check(
        &mut Memory::default(),
        "set j $ {'a':'ë','b':{'a':[1,2.0]},'t':true} => OK; get j ..a => '\\xc3\\xab';
         get j $.b.a[*] => [1,2.0]; get j $.x => []; get j x => ERR; get j t t => {'t':true};
         get j t b.a => {'t':true,'b.a':[1,2.0]}; get j t $.x => {'t':[true],'$.x':[]};
         get j indent - newline / b => {/-'a':[/--1,/--2.0/-]/}; get none $ => nil;
         type j $..a => [string array]; type j => object; type j x => nil; type none $ => nil;
         strlen j $..a => [2 nil]; strlen j t => WRONGTYPE; strlen none => nil; strlen none $ => ERR;
         arrlen j $..a => [nil 2]; arrlen j ..a => ERR; objlen j $.* => [nil 1 nil];
         objkeys j => [a b t]; objkeys j x => nil; resp j b => [{ a [[ 1 2]];
         debug memory j b => 13; !set s 1 => OK; mget j s none $.t => [[true] nil nil];
         toggle j t => false; toggle j $.* => [nil nil 1]; toggle j a => ERR;
         strappend j $..a 'x' => [3 nil]; strappend j a 1 => WRONGTYPE; strappend j 'x' => ERR",
    );
}

#[test]
fn numbers_stay_exact_and_a_failure_changes_none() {
    let db = &mut Memory::default();
    check(
        db,
        "set j $ [9007199254740992,'x',9223372036854775806] => OK;
         numincrby j $[*] 1 => [9007199254740993,null,9223372036854775807];
         numincrby j $[*] 1 => ERR; nummultby j [0] 1e308 => ERR; numincrby j [1] 1 => ERR;
         get j [0] => 9007199254740993; set j $ 2 => OK; nummultby j . 1.5 => 3.0",
    );
    let request = ["json.numincrby", "j", ".", "0.1"].map(Bytes::from);
    let expected = Reply::Array(vec![Reply::Double("3.1".into())]);
    assert_eq!(db.run(&request, Protocol::V3), expected);
}

#[test]
fn arrays_within_each_other_change_from_the_inside() {
    check(
        &mut Memory::default(),
        "set j $ {'a':[[1],2]} => OK; arrinsert j $..* 0 0 => [3 2 nil nil]; get j a => [0,[0,1],2];
         arrinsert j $..* 3 9 => ERR; arrappend j a 1.0 {} => 5; arrindex j a 1 => -1;
         arrindex j a 1.0 => 3; arrindex j $.a [0,1] 0 1 => [-1]; arrindex j a {} 99 => 4;
         arrpop j a => {}; arrpop j $.a -99 => [0]; arrtrim j a 1 -1 => 2; get j a => [2,1.0];
         arrtrim j a 2 9 => 0; arrpop j $.a => [nil]; arrpop j => ERR; arrappend none $ 1 => ERR",
    );
}

#[test]
fn values_are_merged_cleared_and_deleted() {
    check(
        &mut Memory::default(),
        "merge j $ {'a':{'b':1,'c':[1]},'n':5} => OK; merge j $.a {'b':null,'d':2} => OK;
         merge j $.z 1 => OK; merge j $.z null => OK; type j z => null; merge j $ {'z':null} => OK;
         get j => {'a':{'c':[1],'d':2},'n':5};
         clear j $..* => 2; get j => {'a':{},'n':0}; clear j $.* => 0; del j $.x => 0;
         del j a => 1; forget j $.n => 1; !exists j => 0; del j => 0;
         mset j $ {} j $.a 1 k $ 2 => OK; mset j $.a 5 k $ { => ERR; mget j k . => [{'a':1} 2];
         mset j $ 1 k => ERR; del k $ => 1",
    );
}

#[test]
fn a_long_document_is_copied_dumped_and_restored() {
    let db = &mut Memory::default();
    let text = format!("[\"{}\",1]", "x".repeat(100_000));
    assert_eq!(run(db, &format!("json.set j $ {text}")), Reply::ok());
    check(db, "!copy j k => 1; numincrby j [1] 1 => 2; get k [1] => 1");
    let Reply::Bulk(payload) = run(db, "dump k") else {
        panic!("no payload");
    };
    let request = ["restore".into(), "r".into(), "0".into(), payload];
    assert_eq!(run_words(db, &request), Reply::ok());
    assert_eq!(run(db, "json.get r"), Reply::bulk(text));
}

#[test]
fn a_document_does_not_pass_its_limits() {
    let db = &mut Memory::default();
    let (long, deep) = ("x".repeat(100_000), "[".repeat(127) + &"]".repeat(127));
    let many = format!("[{}[]]", "[],".repeat(999));
    check(
        db,
        &format!(
            "set j $ {many} => OK; set j $.* '{long}' => ERR; arrappend j $.* '{long}' => ERR;
             set j $[:90] '{long}' => ERR; arrappend j $ {deep} => ERR; get j => {many};
             set j $ {deep} => OK"
        ),
    );
}
